package checker

import (
	"bytes"
	"encoding/xml"
	"errors"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// TestJUnit checks that a violation fails only its own workload, and that a failed run is an error.
func TestJUnit(t *testing.T) {
	r := Check(&history.History{Ops: []*history.Op{
		{Kind: history.Put, Subject: "files-overwrite-1", Path: "a", Value: "1", Result: history.OK},
		{Kind: history.ReadFile, Subject: "files-overwrite-1", Path: "a", Found: "1", Result: history.OK},
		{Kind: history.ReadFile, Subject: "files-swap-2", Path: "a", Found: "<\x00>", Result: history.OK},
	}}, Config{})

	var text bytes.Buffer
	if err := r.JUnit(&text, nil, errors.New("no leader")); err != nil {
		t.Fatal(err)
	}

	var s junitSuite
	if err := xml.Unmarshal(text.Bytes(), &s); err != nil {
		t.Fatal(err)
	}
	if s.Tests != 3 || s.Failures != 1 || s.Errors != 1 || s.Cases[1].Name != "swap" ||
		!strings.Contains(s.Cases[1].Failure.Text, "read /a") ||
		!strings.HasSuffix(s.Cases[2].Error.Message, "no leader") {
		t.Errorf("%s", &text)
	}
}
