//go:build e2e

package linearizability

import (
	"bytes"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/testenv"
)

// TestShortRun checks a short history of three real masters with at least one fault.
func TestShortRun(t *testing.T) {
	var file bytes.Buffer
	cfg := Config{
		Binary: testenv.Forebay(t), Masters: 3, Groups: 2, Clients: 3, Duration: 3500 * time.Millisecond, Seed: 5,
	}
	if err := Run(t.Context(), cfg, &file); err != nil {
		t.Fatal(err)
	}

	h, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}

	r := checker.Check(h, checker.Config{})
	if r.Verdict != checker.Linearizable || r.Trees.OK == 0 || r.Keys.OK == 0 || r.CLI.All == r.CLI.Unknown ||
		len(h.Faults) == 0 {
		t.Errorf("%+v", r)
	}
}
