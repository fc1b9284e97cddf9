//go:build e2e

package fidelity

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
)

// TestManyLargeColdReadsFinish checks that the wait for a core stays bounded when goroutines
// alternate between disk writes and computation. These reads need about 0.5 s of CPU time, and took
// 14 s or timed out when such goroutines reserved cores for a future time.
func TestManyLargeColdReadsFinish(t *testing.T) {
	w := Workload{Op: opCold, Callers: 13, Bytes: 4 * mib, Ops: 26, Workers: 1}
	p, err := predict(model.Default(), w, 0, 829)
	if err != nil {
		t.Fatal(err)
	}
	if p.Wall > 2*time.Second {
		t.Errorf("%s took %v of virtual time, want at most 2s", w.Name(), p.Wall)
	}
}
