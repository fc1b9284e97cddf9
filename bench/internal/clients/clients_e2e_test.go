//go:build e2e

package clients

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestRun checks, with shared and with dedicated connections, that every client works in every
// phase and that resource usage and profiles are collected.
func TestRun(t *testing.T) {
	binary := testenv.Forebay(t)
	for _, connections := range []int{3, 0} {
		dir := t.TempDir()
		r, err := Run(t.Context(),
			Config{Binary: binary, Clients: 40, Connections: connections, ThinkTime: 50 * time.Millisecond,
				Duration: 400 * time.Millisecond, Profiles: dir})
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Phases) != 3 || r.Phases[0].Operations != 40 {
			t.Errorf("%+v", r)
		}

		for _, p := range r.Phases {
			if p.MinOps < 1 || p.MaxOps < p.MinOps || p.Median <= 0 || p.Max < p.P99 || p.Slowest < p.Fastest ||
				p.Metrics["operations_per_s"] <= 0 {
				t.Errorf("%+v", p)
			}
			for _, u := range []Usage{p.Master, p.Worker} {
				if u.MemoryBytes < 10<<20 || u.Descriptors < 5 || u.Goroutines < 5 {
					t.Errorf("%s: %+v", p.Name, u)
				}
			}
		}

		shared, own := r.Phases[2].Master.Descriptors < 60, r.Phases[2].Master.Descriptors > 60
		if (connections == 3 && !shared) || (connections == 0 && !own) {
			t.Errorf("%d connections: the master has %d descriptors", connections, r.Phases[2].Master.Descriptors)
		}

		if info, err := os.Stat(filepath.Join(dir, "master-heap.pprof")); err != nil || info.Size() == 0 {
			t.Errorf("no profile: %v", err)
		}
	}
}
