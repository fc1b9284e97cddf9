//go:build e2e

package bench

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/internal/clients"
	"github.com/forebay/forebay/system/testenv"
)

// TestRun checks, with shared and with dedicated connections, that every client works in every
// phase and that resource usage and profiles are collected.
func TestRun(t *testing.T) {
	binary := testenv.Forebay(t)
	for _, connections := range []int{3, 0} {
		dir := t.TempDir()
		r, err := clients.Run(t.Context(),
			clients.Config{Binary: binary, Clients: 40, Connections: connections, ThinkTime: 50 * time.Millisecond,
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
			for _, u := range []clients.Usage{p.Master, p.Worker} {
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

// TestStragglers checks that the servers keep the streams of slow and dead clients open, and still
// serve every other client.
func TestStragglers(t *testing.T) {
	const subscribed, stragglers = 6, 3
	r, err := clients.Run(t.Context(), clients.Config{
		Binary: testenv.Forebay(t), Clients: 10, Connections: 2, CachingClients: subscribed, Stragglers: stragglers,
		ThinkTime: 50 * time.Millisecond, Duration: 400 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}

	before, beside := r.Phases[2], r.Phases[3]
	if before.Master.CallbackStreams < subscribed || beside.Master.CallbackStreams < subscribed+stragglers {
		t.Errorf("%d callback streams, then %d", before.Master.CallbackStreams, beside.Master.CallbackStreams)
	}
	if beside.Name != "with slow and dead clients" || beside.MinOps < 1 {
		t.Errorf("%s: a client had %d operations", beside.Name, beside.MinOps)
	}
	if more := beside.Worker.Goroutines - before.Worker.Goroutines; more < 4*stragglers {
		t.Errorf("the worker has %d more goroutines, want a read and a write per straggler", more)
	}
}
