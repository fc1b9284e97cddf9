//go:build e2e

package nemesis

import (
	"bytes"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// TestCommand checks that each run of the script is recorded, and that a failure ends them.
func TestCommand(t *testing.T) {
	var text bytes.Buffer
	c := &Command{
		Script: `test "$FAULT_NUMBER" = 1`, Record: history.NewWriter(&text, history.Header{}),
		Now: func() int64 { return 0 },
	}
	if err := c.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "run 2 of the fault command") {
		t.Errorf("Run: %v", err)
	}
	if err := c.Record.Close(); err != nil {
		t.Fatal(err)
	}

	h, err := history.Read(&text)
	if err != nil || len(h.Faults) != 2 || h.Faults[0].Error != "" || h.Faults[1].Error == "" {
		t.Errorf("history: %v\n%+v", err, h)
	}
}
