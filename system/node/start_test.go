//go:build e2e

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/worker"
)

var quiet = slog.New(slog.DiscardHandler)

// usedAddress returns an address on which the test listens until it ends.
func usedAddress(t *testing.T) string {
	t.Helper()
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// regularFile returns the path of a regular file, for use where a directory is expected.
func regularFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// checkPortFree fails the test if address is still in use.
func checkPortFree(t *testing.T, address string) {
	t.Helper()
	l, err := sockets.Listen(address)
	if err != nil {
		t.Errorf("the port was not released: %v", err)
		return
	}
	_ = l.Close()
}

// newUnstartedCluster returns a cluster of one master and one worker that has not been started.
func newUnstartedCluster(t *testing.T) *Cluster {
	t.Helper()
	l := layout{Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"}
	c := &Cluster{Dir: t.TempDir(), h: host.NewReal(), layout: l}
	if err := pki.CreateSecretsKey(filepath.Join(c.Dir, pki.SecretsKeyFile)); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(c.Dir, "under"), 0o700); err != nil {
		t.Fatal(err)
	}
	return c
}

func stopNow(t *testing.T, s stoppable) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := s.Stop(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
}

// TestMasterHalfStarted checks that a failed start names the configuration key to fix and releases
// all resources, so that a corrected start succeeds.
func TestMasterHalfStarted(t *testing.T) {
	for name, tt := range map[string]struct {
		breakConfig func(t *testing.T, m *config.Master)
		kind        dfs.Kind
		wantText    string
	}{
		"its port is taken": {func(t *testing.T, m *config.Master) {
			m.Address = usedAddress(t)
		}, dfs.Unavailable, "in use"},
		"its http port is taken": {func(t *testing.T, m *config.Master) {
			m.HTTP.Address = usedAddress(t)
		}, dfs.Unavailable, "http.address"},
		"its journal's port is taken": {func(t *testing.T, m *config.Master) {
			m.Journal.Address = usedAddress(t)
		}, dfs.Unknown, ""},
		"its metadata directory is a file": {func(t *testing.T, m *config.Master) {
			m.Metadata.Dir = regularFile(t)
		}, dfs.Unavailable, "master.metadata.dir"},
		"its journal directory is a file": {func(t *testing.T, m *config.Master) {
			m.Journal.Dir = regularFile(t)
		}, dfs.Unknown, ""},
		"it is not among its peers": {func(_ *testing.T, m *config.Master) {
			m.Peers = []string{"other=h:1/h:2"}
		}, dfs.InvalidArgument, "master.id"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c := newUnstartedCluster(t)
			cfg := c.masterConfig(0)
			good := cfg.Master
			tt.breakConfig(t, &cfg.Master)
			m, err := StartMaster(c.h, cfg, quiet, drivers.Drivers{})
			if err == nil || m != nil {
				t.Fatalf("it started: %v", err)
			}
			if tt.wantText != "" && (!dfs.IsKind(err, tt.kind) || !strings.Contains(err.Error(), tt.wantText)) {
				t.Errorf("got %v, want %v with %q", err, tt.kind, tt.wantText)
			}

			for _, address := range []string{good.Address, good.HTTP.Address, good.Journal.Address} {
				checkPortFree(t, address)
			}

			cfg.Master = good
			m, err = StartMaster(c.h, cfg, quiet, drivers.Drivers{})
			if err != nil {
				t.Fatalf("with the fault removed: %v", err)
			}

			c.masters = []*Master{m}
			if err := c.awaitLeader(); err != nil {
				t.Error(err)
			}
			stopNow(t, m)
		})
	}
}

// TestWorkerHalfStarted is like TestMasterHalfStarted, for a worker.
func TestWorkerHalfStarted(t *testing.T) {
	for name, tt := range map[string]struct {
		breakConfig func(t *testing.T, w *config.Worker)
		kind        dfs.Kind
		wantText    string
	}{
		"its port is taken": {func(t *testing.T, w *config.Worker) {
			w.Address = usedAddress(t)
		}, dfs.Unavailable, "in use"},
		"its http port is taken": {func(t *testing.T, w *config.Worker) {
			w.HTTP.Address = usedAddress(t)
		}, dfs.Unavailable, "http.address"},
		"its directory is a file": {func(t *testing.T, w *config.Worker) {
			w.Dir = regularFile(t)
		}, dfs.Unavailable, "worker.dir"},
		"its tier is a file": {func(t *testing.T, w *config.Worker) {
			w.Tiers[0].Dir = regularFile(t)
		}, dfs.Unknown, ""},
		"it has no masters": {func(_ *testing.T, w *config.Worker) {
			w.Masters = nil
		}, dfs.InvalidArgument, "master"},
		"it has no tier": {func(_ *testing.T, w *config.Worker) {
			w.Tiers = nil
		}, dfs.InvalidArgument, "tier"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c := newUnstartedCluster(t)
			cfg, err := c.workerConfig(0)
			if err != nil {
				t.Fatal(err)
			}

			good := cfg.Worker
			good.Tiers = append([]config.Tier(nil), cfg.Worker.Tiers...)
			tt.breakConfig(t, &cfg.Worker)
			w, err := StartWorker(c.h, cfg, quiet, drivers.Drivers{})
			if err == nil || w != nil {
				t.Fatalf("it started: %v", err)
			}
			if tt.wantText != "" && (!dfs.IsKind(err, tt.kind) || !strings.Contains(err.Error(), tt.wantText)) {
				t.Errorf("got %v, want %v with %q", err, tt.kind, tt.wantText)
			}

			checkPortFree(t, good.Address)
			checkPortFree(t, good.HTTP.Address)
			cfg.Worker = good
			w, err = StartWorker(c.h, cfg, quiet, drivers.Drivers{})
			if err != nil {
				t.Fatalf("with the fault removed: %v", err)
			}
			stopNow(t, w)
		})
	}
}

// TestOneWorkerPerDirectory checks that a second worker cannot use a directory that is in use, and
// that a worker started there later has the same ID.
func TestOneWorkerPerDirectory(t *testing.T) { testenv.Virtual(t, testOneWorkerPerDirectory) }

func testOneWorkerPerDirectory(t *testing.T) {
	c := newUnstartedCluster(t)
	cfg, err := c.workerConfig(0)
	if err != nil {
		t.Fatal(err)
	}

	first, err := StartWorker(c.h, cfg, quiet, drivers.Drivers{})
	if err != nil {
		t.Fatal(err)
	}

	id := first.worker.ID()
	second := *cfg
	second.Worker.Address, second.Worker.HTTP.Address = "127.0.0.1:0", ""
	if _, err := StartWorker(c.h, &second, quiet, drivers.Drivers{}); err == nil {
		t.Error("two workers share one directory")
	}

	stopNow(t, first)
	again, err := StartWorker(c.h, &second, quiet, drivers.Drivers{})
	if err != nil {
		t.Fatal(err)
	}
	if again.worker.ID() != id {
		t.Errorf("it is %s now and was %s", again.worker.ID(), id)
	}
	stopNow(t, again)
}

// TestStopTwice checks that Stop of a master, a worker and a cluster may be called repeatedly and
// concurrently.
func TestStopTwice(t *testing.T) { testenv.Virtual(t, testStopTwice) }

func testStopTwice(t *testing.T) {
	h := host.NewReal()
	c, err := StartCluster(h, UpConfig{Dir: t.TempDir(), Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"})
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Ready(context.Background()); err != nil {
		t.Error(err)
	}

	ports := []string{
		c.masters[0].Address(), c.workers[0].Address(),
		c.masters[0].monitor.http.Addr(), c.workers[0].monitor.http.Addr(),
	}
	var wg sync.WaitGroup
	for range 4 {
		for _, s := range []stoppable{c, c.masters[0], c.workers[0]} {
			wg.Go(func() { stopNow(t, s) })
		}
	}

	wg.Wait()
	stopNow(t, c)

	for _, p := range ports {
		checkPortFree(t, p)
	}

	if c.masters[0].Serving() {
		t.Error("a stopped master serves")
	}
}

// TestOnce checks that once runs its function one time, and that other callers wait for the result
// or for their own context.
func TestOnce(t *testing.T) {
	body := func(t *testing.T, h host.Host) {
		ctx := context.Background()
		var o once
		var runs atomic.Int32
		boom := errors.New("boom")
		gate := h.NewEvent()
		stop := func() error {
			runs.Add(1)
			_ = gate.Wait(ctx)
			return boom
		}

		began := h.NewEvent()
		g := host.NewGroup(h, 0)
		_ = g.Go(ctx, "first", func() error { began.Set(); return o.do(ctx, h, stop) })
		_ = began.Wait(ctx)

		for runs.Load() == 0 {
			_ = h.Sleep(ctx, time.Millisecond)
		}

		short, cancel := h.WithTimeout(ctx, 5*time.Millisecond)
		defer cancel()

		if err := o.do(short, h, stop); !dfs.IsKind(err, dfs.DeadlineExceeded) {
			t.Errorf("a caller with a short timeout got %v", err)
		}

		for range 5 {
			_ = g.Go(ctx, "another", func() error {
				if err := o.do(ctx, h, stop); !errors.Is(err, boom) {
					t.Errorf("another caller got %v", err)
				}
				return nil
			})
		}

		gate.Set()
		if err := g.Wait(ctx); !errors.Is(err, boom) {
			t.Errorf("the first caller got %v", err)
		}
		if err := o.do(ctx, h, stop); !errors.Is(err, boom) || runs.Load() != 1 {
			t.Errorf("later: %v, %d runs", err, runs.Load())
		}
	}

	testenv.RunVirtual(t, "real", func(t *testing.T) { body(t, host.NewReal()) })
	testenv.RunVirtual(t, "virtual", func(t *testing.T) {
		v := hosttest.NewVirtual(1)
		if err := v.Run(func() { body(t, v) }); err != nil {
			t.Error(err)
		}
	})
}

// stopProbe records the context passed to Stop.
type stopProbe struct {
	live     bool
	deadline time.Duration
	err      error
}

func (s *stopProbe) Stop(ctx context.Context) error {
	deadline, _ := ctx.Deadline()
	s.live = ctx.Err() == nil
	s.deadline = time.Until(deadline)
	return s.err
}

// TestRunStopsInTime checks that run stops a process with a fresh deadline when its context ends,
// and returns the errors of start and stop.
func TestRunStopsInTime(t *testing.T) { testenv.Virtual(t, testRunStopsInTime) }

func testRunStopsInTime(t *testing.T) {
	h := host.NewReal()
	boom := errors.New("boom")
	ctx, cancel := context.WithCancel(context.Background())
	if err := run(ctx, h, quiet, "test", func() (stoppable, error) { return nil, boom }); !errors.Is(err, boom) {
		t.Errorf("a start that fails: %v", err)
	}

	probe := &stopProbe{err: boom}
	err := run(ctx, h, quiet, "test", func() (stoppable, error) { cancel(); return probe, nil })
	if !errors.Is(err, boom) || !probe.live || probe.deadline <= 0 || probe.deadline > stopTimeout {
		t.Errorf("got %v, %+v", err, probe)
	}
}

// TestHTTPServer checks that a nil or disabled HTTP server is safe to use, and that close releases
// the port.
func TestHTTPServer(t *testing.T) { testenv.Virtual(t, testHTTPServer) }

func testHTTPServer(t *testing.T) {
	var none *httpServer
	none.close()
	if none.Addr() != "" {
		t.Error("a nil server has an address")
	}

	d, err := startHTTP(config.HTTP{}, nil, metrics.New(), nil, nil)
	if err != nil || d.Addr() != "" {
		t.Errorf("without an address: %v", err)
	}

	d.close()
	if _, err := startHTTP(config.HTTP{Address: usedAddress(t)}, new(transport.Transport),
		metrics.New(), nil, nil); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("a port in use: %v", err)
	}

	d, err = startHTTP(config.HTTP{Address: "127.0.0.1:0"}, new(transport.Transport), metrics.New(), nil, nil)
	if err != nil {
		t.Fatal(err)
	}

	address := d.Addr()
	d.close()
	d.close()
	checkPortFree(t, address)
}

// TestParsePeers checks the bootstrap membership for valid and invalid peer lists.
func TestParsePeers(t *testing.T) {
	for name, tt := range map[string]struct {
		join  bool
		peers []string
		want  string // list of id@address, or "error"
	}{
		"alone":      {false, nil, "[me@own:1]"},
		"joins":      {true, []string{"me=a:1/b:1"}, "[]"},
		"three":      {false, []string{"me=a:1/x:1", "p=b:2/x:2", "q=c:3/x:3"}, "[me@a:1 p@b:2 q@c:3]"},
		"not named":  {false, []string{"p=b:2/x:2"}, "error"},
		"no id":      {false, []string{"=a:1/x:1"}, "error"},
		"no address": {false, []string{"me=/x:1"}, "error"},
		"no port":    {false, []string{"me=a/x:1"}, "error"},
		"no equals":  {false, []string{"me"}, "error"},
	} {
		c := &config.Master{ID: "me", Join: tt.join, Peers: tt.peers, Journal: config.Journal{Address: "own:1"}}
		members, err := parsePeers(c)
		var got []string
		for _, m := range members {
			if !m.Voter {
				t.Errorf("%s: %s has no vote", name, m.ID)
			}
			got = append(got, m.ID+"@"+m.Address)
		}

		if tt.want == "error" != (err != nil) || (err == nil && fmt.Sprint(got) != tt.want) {
			t.Errorf("%s: %v, %v; want %s", name, got, err, tt.want)
		}
		if err != nil && !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestLayout checks that the configuration overrides the saved layout, which overrides the
// defaults, and that invalid layouts are not saved.
func TestLayout(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "cluster.json")
	standard := layout{Masters: 1, Workers: 1, Port: DefaultPort, Capacity: "4GiB"}
	for i, step := range []struct {
		ask  UpConfig
		want layout
		kind dfs.Kind // the expected error kind, or 0 for success
	}{
		{UpConfig{Masters: 4}, layout{}, dfs.InvalidArgument},
		{UpConfig{}, standard, 0},
		{UpConfig{Workers: 3}, layout{1, 3, DefaultPort, "4GiB"}, 0},
		{UpConfig{Masters: 1, Port: 7000}, layout{1, 3, 7000, "4GiB"}, 0},
		{UpConfig{Masters: 3}, layout{}, dfs.InvalidArgument}, // the number of masters cannot change
		{UpConfig{Workers: maxUpWorkers + 1}, layout{}, dfs.InvalidArgument},
		{UpConfig{Workers: -1}, layout{}, dfs.InvalidArgument},
		{UpConfig{Port: -1}, layout{}, dfs.InvalidArgument},
		{UpConfig{Port: 65500}, layout{}, dfs.InvalidArgument},
		{UpConfig{Capacity: "1 apple"}, layout{}, dfs.InvalidArgument},
		{UpConfig{Capacity: "1GiB", Workers: maxUpWorkers}, layout{1, maxUpWorkers, 7000, "1GiB"}, 0},
		{UpConfig{}, layout{1, maxUpWorkers, 7000, "1GiB"}, 0},
	} {
		got, err := resolveLayout(dir, step.ask)
		if step.kind != 0 {
			if !dfs.IsKind(err, step.kind) {
				t.Errorf("step %d: got %v", i, err)
			}
			continue
		}
		if err != nil || got != step.want {
			t.Errorf("step %d: %+v, %v; want %+v", i, got, err, step.want)
		}
	}

	if left, _ := filepath.Glob(path + "?*"); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}

	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Chmod(dir, 0o500); err != nil { // An unchanged layout must not be rewritten.
		t.Fatal(err)
	}
	defer func() { _ = os.Chmod(dir, 0o700) }()

	if _, err := resolveLayout(dir, UpConfig{}); err != nil {
		t.Errorf("an unchanged layout: %v", err)
	}
	if after, err := os.Stat(path); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("an unchanged layout was written: %v", err)
	}
}

// TestPortsAreDistinct checks that all ports and directories of the largest cluster are distinct.
func TestPortsAreDistinct(t *testing.T) {
	c := &Cluster{Dir: "/x", layout: layout{Masters: 5, Workers: maxUpWorkers, Port: 1000, Capacity: "1GiB"}}
	seen := map[string]string{}
	claim := func(what, address string) {
		if seen[address] != "" {
			t.Errorf("%s and %s are both at %s", what, seen[address], address)
		}
		seen[address] = what
	}

	dirs := map[string]bool{}
	for i := range c.layout.Masters {
		m := c.masterConfig(i).Master
		claim(m.ID, m.Address)
		claim(m.ID+" journal", m.Journal.Address)
		claim(m.ID+" http", m.HTTP.Address)
		dirs[m.Journal.Dir], dirs[m.Metadata.Dir] = true, true
		if len(m.Peers) != 5 || !strings.Contains(m.Peers[i], m.ID+"="+m.Journal.Address+"/"+m.Address) {
			t.Errorf("%s has the peers %v", m.ID, m.Peers)
		}
	}

	for i := range c.layout.Workers {
		cfg, err := c.workerConfig(i)
		if err != nil {
			t.Fatal(err)
		}

		w := cfg.Worker
		claim(w.Dir, w.Address)
		claim(w.Dir+" http", w.HTTP.Address)
		dirs[w.Dir], dirs[w.Tiers[0].Dir] = true, true
		if len(w.Masters) != 5 || w.Tiers[0].Capacity != 1<<30 {
			t.Errorf("worker %d: %v, %v", i, w.Masters, w.Tiers)
		}
	}

	if len(dirs) != 2*5+2*maxUpWorkers {
		t.Errorf("%d directories for %d stores", len(dirs), 2*5+2*maxUpWorkers)
	}
}

// TestWorkerSettings checks that a rate of 0 disables a background activity and that the watermarks
// apply to every tier.
func TestWorkerSettings(t *testing.T) {
	c := config.Default().Worker
	c.Scrub.Rate, c.Promote.Rate, c.Demote.Rate = 0, 0, 0
	s := wiring.ConfigureWorker(&c, worker.Config{}).Store
	if max(s.ScrubBytesPerSecond, s.PromoteBytesPerSecond, s.DemoteBytesPerSecond) >= 0 {
		t.Errorf("rates of 0 are %+v", s)
	}

	c.Scrub.Rate, c.Promote.Rate, c.Demote.Rate = 7, 8, 9
	s = wiring.ConfigureWorker(&c, worker.Config{}).Store
	if s.ScrubBytesPerSecond != 7 || s.PromoteBytesPerSecond != 8 || s.DemoteBytesPerSecond != 9 {
		t.Errorf("the rates are %+v", s)
	}

	c.Tiers = []config.Tier{{Name: "MEM", Dir: "/m", Capacity: 1 << 20}, {Name: "HDD", Dir: "/h", Capacity: 2 << 20}}
	got := wiring.ConfigureWorker(&c, worker.Config{}).Tiers
	if len(got) != 2 || got[1].Name != "HDD" || got[1].Dir != "/h" || got[1].CapacityBytes != 2<<20 ||
		got[1].High != c.Watermark.High || got[0].Low != c.Watermark.Low {
		t.Errorf("tiers %+v", got)
	}
}
