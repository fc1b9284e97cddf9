package cluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// testCluster is a cluster with one client. Tests run client code with step and crash nodes between
// steps.
type testCluster struct {
	t      *testing.T
	w      *world.World
	c      *Cluster
	n      *world.Node
	client *client.Client
}

func newTestCluster(t *testing.T, seed uint64, cfg Config) *testCluster {
	b := &testCluster{t: t, w: world.New(seed)}
	t.Cleanup(b.w.Close)
	b.c = New(b.w, cfg)
	b.n = b.w.NewNode("c1", world.NodeConfig{Rack: "r0", Zone: "z0"})
	b.advance(3 * time.Second)
	b.step("client", func(context.Context) (err error) {
		b.client, err = b.c.Client(b.n)
		return err
	})
	return b
}

// neverSyncing returns the default settings, but with a root mount that never syncs.
func neverSyncing() *config.Config {
	c := DefaultSettings()
	c.Master.Root.Sync = "never"
	return c
}

// advance runs the simulation for d.
func (b *testCluster) advance(d time.Duration) {
	b.t.Helper()
	if err := b.w.Sched.Run(b.w.Sched.Elapsed() + d); err != nil {
		b.t.Fatal(err)
	}
}

// step runs do on the client's node and fails the test unless it succeeds within a minute.
func (b *testCluster) step(what string, do func(ctx context.Context) error) {
	b.t.Helper()
	err, ended := error(nil), false
	b.n.Go(what, func() {
		ctx, cancel := b.n.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		err = do(ctx)
		ended = true
	})

	for range 700 {
		if ended {
			break
		}
		b.advance(100 * time.Millisecond)
	}

	if !ended || err != nil {
		b.t.Fatalf("%s at %v: finished = %v, error = %v", what, b.w.Sched.Elapsed(), ended, err)
	}
}

func data(i int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, 50_000) }

func name(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/f%d", i)) }

func (b *testCluster) write(from, to int) {
	b.t.Helper()
	b.step("write", func(ctx context.Context) error {
		for i := from; i < to; i++ {
			if err := b.client.WriteFile(ctx, string(name(i)), data(i)); err != nil {
				return fmt.Errorf("%s: %w", name(i), err)
			}
		}
		return nil
	})
}

// read reads files 0 to to-1 and verifies their contents.
func (b *testCluster) read(to int) {
	b.t.Helper()
	b.step("read", func(ctx context.Context) error {
		for i := range to {
			if got, err := b.client.ReadFile(ctx, string(name(i))); err != nil || !bytes.Equal(got, data(i)) {
				return fmt.Errorf("%s: %d bytes, %w", name(i), len(got), err)
			}
		}
		return nil
	})
}

// TestSingleMasterRestart checks that a single master keeps all files across repeated crashes.
func TestSingleMasterRestart(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 2})
	for round := range 4 {
		b.write(round*3, round*3+3)
		b.c.CrashMaster(0)
		if b.c.Leader() != -1 {
			t.Errorf("master %d is serving after it crashed", b.c.Leader())
		}
		b.advance(time.Second)
		b.c.Masters[0].Restart()
		b.c.StartMaster(0)
		b.read(round*3 + 3)
	}
}

// TestThreeMastersFailOver checks that no acknowledged write is lost when each leader crashes and
// rejoins as a follower, or when all three masters crash at once.
func TestThreeMastersFailOver(t *testing.T) {
	for seed := range uint64(5) {
		b := newTestCluster(t, seed, Config{Masters: 3, Workers: 2, Racks: 3})
		led := map[int]bool{}
		for round := range 4 {
			b.write(round*2, round*2+2)
			l := b.c.Leader()
			if l < 0 {
				t.Fatalf("seed %d: no leader", seed)
			}

			led[l] = true
			b.c.CrashMaster(l)
			b.read(round*2 + 2)
			if now := b.c.Leader(); now < 0 || now == l {
				t.Errorf("seed %d: leader is %d after master %d crashed", seed, now, l)
			}

			b.c.Masters[l].Restart()
			b.c.StartMaster(l)
			b.advance(2 * time.Second)
		}

		if len(led) < 2 {
			t.Errorf("seed %d: only %v were ever the leader", seed, led)
		}

		for i := range b.c.Masters {
			b.c.CrashMaster(i)
		}

		b.advance(time.Second)
		for i := range b.c.Masters {
			b.c.Masters[i].Restart()
			b.c.StartMaster(i)
		}
		b.read(8)
	}
}

// TestWorkerDies checks that reads succeed while each worker in turn is down, and after it restarts
// on its disk.
func TestWorkerDies(t *testing.T) {
	b := newTestCluster(t, 2, Config{Workers: 3, Racks: 3})
	b.write(0, 12)

	for i, n := range b.c.Workers {
		n.Crash()
		b.read(12)
		n.Restart()
		b.c.StartWorker(i)
		b.advance(time.Second)
		b.read(12)
	}

	b.write(12, 14)
	b.read(14)
}

// TestAllWorkersDie checks that a read never returns wrong data while all workers are down, and
// succeeds once they restart.
func TestAllWorkersDie(t *testing.T) {
	b := newTestCluster(t, 3, Config{Workers: 2})
	b.write(0, 3)

	for _, n := range b.c.Workers {
		n.Crash()
	}

	b.step("read without workers", func(ctx context.Context) error {
		short, cancel := b.n.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		if got, err := b.client.ReadFile(short, string(name(0))); err == nil && !bytes.Equal(got, data(0)) {
			return fmt.Errorf("%d wrong bytes", len(got))
		}
		return nil
	})

	for i, n := range b.c.Workers {
		n.Restart()
		b.c.StartWorker(i)
	}

	b.advance(2 * time.Second)
	b.read(3)
}

// TestNodePlacement checks the assignment of nodes to racks and zones, and the configuration
// defaults.
func TestNodePlacement(t *testing.T) {
	w := world.New(1)
	defer w.Close()

	c := New(w, Config{Masters: 3, Workers: 7, Racks: 6})
	zones := map[string]int{}
	for i, n := range c.Workers {
		zones[n.Zone()]++
		if want := fmt.Sprint("w", i+1); n.Name() != want {
			t.Errorf("worker %d is %s", i, n.Name())
		}
	}

	if zones["z0"] != 3 || zones["z1"] != 2 || zones["z2"] != 2 || c.NodeConfig(0) != c.NodeConfig(6) {
		t.Errorf("zones %v", zones)
	}
	if got := strings.Join(c.Addresses(), " "); got != "m1:19998 m2:19998 m3:19998" {
		t.Errorf("addresses %s", got)
	}
	if d := (Config{}).withDefaults(); d.Masters != 1 || d.Workers != 1 || d.Racks != 1 ||
		d.Settings.Worker.Tiers[0].Capacity != 1<<30 || d.Log == nil {
		t.Errorf("defaults %+v", d)
	}
}
