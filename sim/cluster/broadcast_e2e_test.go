//go:build e2e

package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestBroadcast checks that the time and the traffic of a load hardly depend on the number of
// clients.
func TestBroadcast(t *testing.T) {
	for name, tc := range map[string]struct {
		cfg       Config
		colocated bool
		size      int64
		slowdown  float64
	}{
		"chain":       {Config{Workers: 8}, true, 64 << 20, 1.5},
		"many blocks": {Config{Workers: 8}, true, 136 << 20, 2},
		"tree":        {Config{Workers: 40, Racks: 6}, true, 24 << 20, 3},
		"slow links":  {Config{Workers: 20, Hardware: Hardware{NICBytes: 1e6}}, true, 16 << 20, 3.5},
		"own nodes":   {Config{Workers: 20, Racks: 3}, false, 24 << 20, 4},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAudience(t, tc.cfg, tc.colocated)
			one := a.alone(tc.size)
			r := a.load(tc.cfg.Workers, nil)
			if r.slowest.Seconds() > tc.slowdown*one.Seconds() || r.store != 1 || r.busiestPeer > 2.2 {
				t.Errorf("want at most %v times %v, 1 copy from the store, and about 2 from a worker", tc.slowdown, one)
			}

			if again := a.load(tc.cfg.Workers, nil); again.store+again.fromPeers > 0 {
				t.Error("the first load has left incomplete copies")
			}
		})
	}
}

// TestBroadcastSurvivesFaults breaks the root or a relay in the middle of a load. The clients on
// all other machines must finish soon, and the store must not be overrun.
func TestBroadcastSurvivesFaults(t *testing.T) {
	pause := func(a *audience, n *world.Node) {
		n.Pause()
		a.advance(12 * time.Second)
		n.Resume()
	}
	crash := func(_ *audience, n *world.Node) { n.Crash() }

	for name, tc := range map[string]struct {
		root, ownNodes bool
		fault          func(*audience, *world.Node)
		within         time.Duration
	}{
		"dead relay":        {fault: crash, within: 2 * time.Second},
		"dead remote relay": {fault: crash, ownNodes: true, within: 2 * time.Second},
		"hung relay":        {fault: pause, within: 2 * time.Second},
		"slow relay":        {fault: func(_ *audience, n *world.Node) { n.SetNICRate(1e6) }, within: 2 * time.Second},
		"dead root":         {root: true, fault: crash, within: 2 * time.Second},
		"hung root":         {root: true, fault: pause, within: 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAudience(t, Config{Workers: 12}, !tc.ownNodes)
			a.publish(24 << 20)

			var victim int
			r := a.load(12, func() {
				a.advance(150 * time.Millisecond)
				victim = a.senders(tc.root)[0]
				tc.fault(a, a.c.Workers[victim])
			})

			if !tc.ownNodes {
				r.times[victim] = 0
			}
			if slices.Max(r.times) > tc.within || r.store > 2 || (!tc.root && r.store > 1) {
				t.Errorf("the clients took %v, want at most %v and one copy for each root", r.times, tc.within)
			}
		})
	}
}

// TestBroadcastOfReplacedObject checks that readers learn of a replaced object through the tree,
// and that no relay counts as failed for it.
func TestBroadcastOfReplacedObject(t *testing.T) {
	a := newAudience(t, Config{Workers: 12}, true)
	a.publish(60 << 20)
	a.read = func(_ context.Context, _ int, f *client.File) error {
		if err := verifyModel(f, 0, a.size); !dfs.IsKind(err, dfs.Stale) {
			return fmt.Errorf("got %v, want Stale", err)
		}
		return nil
	}

	r := a.load(12, func() {
		a.advance(80 * time.Millisecond)
		if err := a.c.Store.Put(a.path[1:], modelContent+1, a.size); err != nil {
			t.Fatal(err)
		}
	})
	if r.fromPeers == 0 || r.peerFailures > 0 {
		t.Error("want a broadcast without failures of peers")
	}
}

// TestWorkersBehindFirewalls checks that reads work if workers cannot reach each other, and that
// the workers report it.
func TestWorkersBehindFirewalls(t *testing.T) {
	a := newAudience(t, Config{Workers: 4}, false)
	for _, from := range a.c.Workers {
		for _, to := range a.c.Workers {
			if from != to {
				a.w.Net.Cut(from.Name(), to.Name())
			}
		}
	}

	for range 6 {
		a.publish(8 << 20)
		a.load(4, nil)
		a.advance(45 * time.Second)
	}

	var problems []string
	for i := range a.c.Workers {
		problems = append(problems, a.c.Worker(i).Problems()...)
	}
	if !strings.Contains(strings.Join(problems, "\n"), "let the workers reach each other") {
		t.Errorf("the problems are %q", problems)
	}
}

// TestBroadcastAfterRelaysVanish has workers join a chain whose relays have all stopped responding,
// before and after the leader has declared them lost.
func TestBroadcastAfterRelaysVanish(t *testing.T) {
	const early = 11
	for delay, within := range map[time.Duration]time.Duration{0: 10 * time.Second, 45 * time.Second: time.Second} {
		a := newAudience(t, Config{Workers: early + 3}, true)
		a.publish(128 << 20)
		a.size = 6 << 20

		var root int
		a.load(early, func() {
			a.advance(time.Second)
			root = a.senders(true)[0]
		})
		for i, n := range a.c.Workers[:early] {
			if i != root {
				n.Pause()
			}
		}

		a.advance(delay)
		a.nodes, a.clients = a.nodes[early:], a.clients[early:]
		if r := a.load(3, nil); r.slowest > within || r.fromPeers == 0 {
			t.Errorf("after %v: want a broadcast within %v", delay, within)
		}
	}
}

// TestBroadcastInFullCaches checks that a model gets into caches full of idle data, and that its
// extra copies leave first once it is no longer read.
func TestBroadcastInFullCaches(t *testing.T) {
	const workers = 4
	a := newAudience(t, Config{Workers: workers, WorkerBytes: 32 << 20}, true)
	fill := func(files int) {
		for range files {
			a.publish(2 << 20)
			a.step("fill", func(ctx context.Context) error {
				_, err := a.client.ReadFile(ctx, a.path)
				return err
			})
		}
	}

	fill(90)
	a.advance(2 * time.Minute)
	a.dir = "models/"
	a.publish(10 << 20)
	first, second := a.load(workers, nil), a.load(workers, nil)
	if first.store != 1 || second.store+second.fromPeers > 0 {
		t.Error("want one copy from the store, which all workers keep")
	}

	a.advance(time.Minute)
	fill(30)
	for i := range workers {
		if extra := a.c.Worker(i).Store().Counters.ExtraBytes.Load(); extra > 0 {
			t.Errorf("worker %d still has %d bytes of extra copies", i, extra)
		}
	}
}
