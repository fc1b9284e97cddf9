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
		{Kind: history.Put, Subject: "files-create-1", Path: "a", Value: "1", Result: history.OK},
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
		!strings.Contains(s.Cases[1].Failure.Text, "read /a") || s.Cases[2].Error.Message != "no leader" {
		t.Errorf("%s", &text)
	}
}

// TestUntested checks that a target that refuses every compare-and-swap does not pass.
func TestUntested(t *testing.T) {
	h := &history.History{}
	for i := range int64(minAttempts) {
		h.Ops = append(h.Ops, &history.Op{
			Kind: history.Swap, Target: "s3-1", Subject: "files-swap-1", Path: "a", Call: 2 * i, Return: 2*i + 1,
			Result: "stale", Error: "refused",
		})
	}

	r := Check(h, Config{})
	if r.Verdict != Undecided || len(r.Untested()) != 1 || !strings.Contains(r.Untested()[0], "s3-1") {
		t.Errorf("%s: %v", r.Verdict, r.Untested())
	}
}
