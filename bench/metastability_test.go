//go:build e2e

package bench

import (
	"io"
	"runtime"
	"testing"

	"github.com/forebay/forebay/bench/metastability"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestClusterRecovers runs two cells of the map in which the cluster once stayed down for good.
func TestClusterRecovers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	base, err := spec.Load("metastability")
	if err != nil {
		t.Fatal(err)
	}

	m, err := metastability.Search(t.Context(), metastability.Options{
		Base: base, Loads: []int{70}, Triggers: []string{"kill-masters:20s", "kill-all:3s"},
		Within: metastability.DefaultWithin, Seeds: 1, Jobs: runtime.GOMAXPROCS(0), Progress: io.Discard,
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range m.Failures() {
		t.Error(r.String())
	}
}
