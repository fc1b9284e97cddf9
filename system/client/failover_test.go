package client_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// quorum is three real masters and one real worker, connected over loopback.
type quorum struct {
	t       *testing.T
	masters []*node.Master
	clients []string // the masters' client addresses
}

func startQuorum(t *testing.T) *quorum {
	t.Helper()
	const masters, ports = 3, 12
	h := host.NewReal()
	base, err := hosttest.FreePorts(ports)
	if err != nil {
		t.Fatal(err)
	}

	at := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", base+i) }
	q := &quorum{t: t}
	var peers []string
	for i := range masters {
		q.clients = append(q.clients, at(2*i))
		peers = append(peers, fmt.Sprintf("m%d=%s/%s", i, at(2*i+1), at(2*i)))
	}

	dir := t.TempDir()
	under := t.TempDir()
	log := slog.New(slog.DiscardHandler)
	for i := range masters {
		cfg := config.Default()
		own := filepath.Join(dir, fmt.Sprint("m", i))
		cfg.Master.ID, cfg.Master.Address, cfg.Master.Journal.Address = fmt.Sprint("m", i), at(2*i), at(2*i+1)
		cfg.Master.HTTP.Address = ""
		cfg.Master.Peers = peers
		cfg.Master.Root.URI = under
		cfg.Master.Journal.Dir, cfg.Master.Metadata.Dir = filepath.Join(own, "journal"), filepath.Join(own, "metadata")
		m, err := node.StartMaster(h, cfg, log, drivers.Drivers{})
		if err != nil {
			t.Fatal(err)
		}
		q.masters = append(q.masters, m)
	}
	t.Cleanup(func() {
		for _, m := range q.masters {
			q.stop(m)
		}
	})

	q.leader()
	cfg := config.Default()
	cfg.Worker.Address, cfg.Worker.HTTP.Address, cfg.Worker.Masters = at(2*masters), "", q.clients
	cfg.Worker.Dir = filepath.Join(dir, "w")
	cfg.Worker.Tiers = []config.Tier{{Name: "SSD", Dir: filepath.Join(dir, "w", "ssd"), Capacity: 64 << 20}}
	w, err := node.StartWorker(h, cfg, log, drivers.Drivers{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = w.Stop(ctx)
	})
	return q
}

// stop stops a master abruptly.
func (q *quorum) stop(m *node.Master) {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = m.Stop(now)
}

// leader waits for a master to serve.
func (q *quorum) leader() *node.Master {
	for range 3000 {
		for _, m := range q.masters {
			if m.Serving() {
				return m
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	q.t.Fatal("no master became the leader")
	return nil
}

// killLeader stops the leader abruptly.
func (q *quorum) killLeader() {
	m := q.leader()
	for i, other := range q.masters {
		if other == m {
			q.masters = append(q.masters[:i], q.masters[i+1:]...)
			break
		}
	}
	q.stop(m)
}

// failoverRounds is the number of rounds of each writer.
const failoverRounds = 12

// failoverWriter loops over mutations that fail if one of them is applied twice or not at all. It
// calls stepped after each.
func failoverWriter(ctx context.Context, fs *client.Client, id int, stepped func()) (rounds int, err error) {
	for ; rounds < failoverRounds; rounds++ {
		dir := dfs.MustPath(fmt.Sprintf("/w%d-%d", id, rounds))
		steps := []func() error{
			// A duplicate would fail with AlreadyExists.
			func() error { return fs.Mkdir(ctx, string(dir)) },
			func() error {
				return fs.WriteFile(ctx, string(dir.Join("f")), nil, client.WithWriteType(dfs.WriteMustCache))
			},
			func() error {
				return fs.Rename(ctx, string(dir.Join("f")), string(dir.Join("g")), client.WithNoReplace())
			}, // A duplicate would fail with NotFound.
			func() error {
				return fs.SetXattr(ctx, string(dir.Join("g")), "user.k", []byte("v"), client.XattrCreate)
			},
			// A duplicate would fail with NotFound.
			func() error { return fs.Remove(ctx, string(dir.Join("g")), client.RemoveOptions{}) },
		}

		for k, step := range steps {
			if err := step(); err != nil {
				return rounds, fmt.Errorf("%s, step %d: %w", dir, k, err)
			}
			stepped()
		}
	}
	return rounds, nil
}

// TestLeaderKilled checks that mutations apply exactly once and stay durable across a failover, and
// that readers of open files are unaffected.
func TestLeaderKilled(t *testing.T) { testenv.Virtual(t, testLeaderKilled) }

func testLeaderKilled(t *testing.T) {
	q := startQuorum(t)
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()

	fs, err := hostclient.On(host.NewReal(), client.Config{Masters: q.clients, Identity: dfs.Identity{User: "root"}})
	if err != nil {
		t.Fatal(err)
	}
	defer fs.Close()

	want := content(1, 3<<20)
	testenv.Eventually(t, "the worker has registered", func() error { return fs.WriteFile(ctx, "/data", want) })

	f, err := fs.Open(ctx, "/data")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	// The writers never pause, so the kill finds their calls at all stages.
	const writers = 8
	var steps atomic.Int64
	busy := make(chan struct{})
	stepped := func() {
		if steps.Add(1) == 2*writers*failoverRounds {
			close(busy)
		}
	}

	var stop atomic.Bool
	var rounds [writers]int
	var wg sync.WaitGroup
	for i := range writers {
		wg.Go(func() {
			var err error
			rounds[i], err = failoverWriter(ctx, fs, i, stepped)
			if err != nil {
				t.Error(err)
			}
		})
	}

	wg.Go(func() {
		for !stop.Load() {
			got := make([]byte, len(want))
			if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
				t.Errorf("a reader during the failover: %v, equal %v", err, bytes.Equal(got, want))
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
	})

	select {
	case <-busy:
	case <-ctx.Done(): // The writers have failed.
	}

	q.killLeader()
	killed := time.Now()
	if err := fs.Mkdir(ctx, "/after"); err != nil {
		t.Errorf("the first mutation after the kill: %v", err)
	}

	t.Logf("a mutation was served %v after the kill", time.Since(killed))
	time.Sleep(500 * time.Millisecond)
	stop.Store(true)
	wg.Wait()

	for i, n := range rounds {
		if n == 0 {
			t.Errorf("writer %d completed no iterations", i)
		}
		for k := range n {
			if ok, err := fs.Exists(ctx, fmt.Sprintf("/w%d-%d", i, k)); !ok || err != nil {
				t.Errorf("acknowledged directory /w%d-%d: exists %v, %v", i, k, ok, err)
			}
		}
	}
}
