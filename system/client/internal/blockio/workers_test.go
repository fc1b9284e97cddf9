package blockio

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"google.golang.org/protobuf/proto"
)

// workersResponse returns a worker list with one worker per letter of names. A capital letter
// stands for a live worker, and a small letter for a lost one.
func workersResponse(names string) (*pb.ResultBatch, error) {
	r, p := &pb.Result{WorkersVersion: 1}, &pb.Placement{}
	for _, n := range names {
		r.WorkersVersion = r.WorkersVersion*131 + uint64(n)
		if n >= 'A' && n <= 'Z' {
			p.Workers = append(p.Workers,
				&pb.PlacedWorker{Id: string(n), Address: string(n) + ":1", CapacityBytes: 100})
		}

		r.Workers = append(r.Workers, &pb.WorkerInfo{
			Id: string(n), Address: string(n) + ":1", Live: n >= 'A' && n <= 'Z', Registered: true,
			Tiers: []*pb.TierInfo{
				{Name: "MEM", CapacityBytes: 100, UsedBytes: 10}, {Name: "HDD", CapacityBytes: 1000, Failed: true},
			},
		})
	}

	r.Placement, _ = proto.Marshal(p)
	return clienttest.Respond(r, nil)
}

func names(workers []Worker) (all string) {
	for _, w := range workers {
		all += string(w.ID)
	}
	return all
}

func isListWorkers(op *pb.Operation) bool { return op.GetListWorkers() != nil }

// TestWorkerListAge checks that the worker list is refreshed after WorkerListAge. It must be
// refreshed sooner if a worker has failed, if the list is empty, or if the clock was set back.
func TestWorkerListAge(t *testing.T) {
	list := "ABc"
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) { return workersResponse(list) }
	inVirtualTime(t, session.Config{WorkerListAge: 2 * time.Second}, clienttest.Scripts{script}, func(
		h host.Host, c *Client, masters []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		w := c.core.workers
		asked := 0
		for i, step := range []struct {
			wait   time.Duration
			before func()
			asks   bool
		}{
			{0, nil, true},
			{time.Second, nil, false},
			{999 * time.Millisecond, nil, false},
			{time.Millisecond, nil, true},
			// Each refresh that brings nothing new doubles the least age of a stale list.
			{100 * time.Millisecond, func() { w.suspect("A:1") }, false},
			{300 * time.Millisecond, nil, true},
			{900 * time.Millisecond, nil, false}, // After the refresh, the list is no longer stale.
			{0, w.invalidate, true},
			{1599 * time.Millisecond, w.invalidate, false},
			{time.Millisecond, func() { list = "c" }, true},
			// An empty list is refreshed after minListAge.
			{200 * time.Millisecond, func() { list = "ABc" }, true},
			{200 * time.Millisecond, nil, false},
			// The clock was set back by an hour.
			{0, func() { w.with(func() { w.loaded = h.Now().Add(time.Hour) }) }, true},
		} {
			_ = h.Sleep(ctx, step.wait)
			if step.before != nil {
				step.before()
			}
			if _, err := w.get(ctx); err != nil {
				t.Fatal(err)
			}
			if step.asks {
				asked++
			}
			if n := masters[0].Count(isListWorkers); n != asked {
				t.Fatalf("step %d: %d ListWorkers calls, want %d", i, n, asked)
			}
		}

		live, err := w.get(ctx)
		if err != nil {
			t.Fatal(err)
		}

		all, err := c.Workers(ctx)
		if err != nil || names(all) != "ABc" || names(live.Workers()) != "AB" {
			t.Errorf("all %s, live %s, %v", names(all), names(live.Workers()), err)
		}

		if a := all[0]; a.CapacityBytes() != 100 || a.UsedBytes() != 10 || a.Address != "A:1" || !a.Registered {
			t.Errorf("unexpected worker %+v", a)
		}
	})
}

// with runs f under the lock.
func (w *workerList) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// TestWorkerListWithoutMaster checks that an old worker list stays in use while the master hangs,
// and that only one caller waits for the refresh. Without an old list, callers must fail.
func TestWorkerListWithoutMaster(t *testing.T) {
	var h host.Host
	hung := false
	script := func(ctx context.Context, _ *pb.OperationBatch) (*pb.ResultBatch, error) {
		if hung {
			return clienttest.Hang(h, ctx)
		}
		return workersResponse("AB")
	}

	inVirtualTime(t, session.Config{Timeout: 5 * time.Second, WorkerListAge: time.Second},
		clienttest.Scripts{script}, func(v host.Host, c *Client, masters []*clienttest.FakeMaster) {
			h = v
			ctx := context.Background()
			w := c.core.workers
			if _, err := w.get(ctx); err != nil {
				t.Error(err)
			}

			hung = true
			_ = v.Sleep(ctx, 2*time.Second)
			slow := 0
			g := host.NewGroup(v, 0)
			for range 10 {
				_ = g.Go(ctx, "reader", func() error {
					spent := clienttest.Took(v, func() {
						if live, err := w.get(ctx); err != nil || names(live.Workers()) != "AB" {
							t.Errorf("got %v", err)
						}
					})
					if spent > refreshTimeout {
						t.Errorf("a reader waited %v", spent)
					}
					if spent > 0 {
						slow++
					}
					return nil
				})
			}

			_ = g.Wait(ctx)
			if slow != 1 || masters[0].Count(isListWorkers) != 2 {
				t.Errorf("%d readers waited, %d ListWorkers calls; want 1 and 2",
					slow, masters[0].Count(isListWorkers))
			}

			_ = v.Sleep(ctx, refreshTimeout)
			var err error
			if spent := clienttest.Took(v, func() { _, err = w.get(ctx) }); err != nil || spent > 0 ||
				masters[0].Count(isListWorkers) != 2 {
				t.Errorf("while the refresh is outstanding: %v after %v", err, spent)
			}

			w.with(func() { w.live, w.retryAfter = nil, time.Time{} })
			for _, d := range []time.Duration{0, 700 * time.Millisecond} {
				ctx := context.Background()
				limit := 5 * time.Second
				if d > 0 {
					bounded, cancel := v.WithTimeout(ctx, d)
					defer cancel()
					ctx, limit = bounded, d
				}

				done := host.NewGroup(v, 0)
				for range 3 { // The callers wait for the same lock, and their timeouts must not add up.
					_ = done.Go(context.Background(), "first", func() error {
						if spent := clienttest.Took(v, func() { _, err = w.get(ctx) }); spent > limit+time.Second {
							t.Errorf("waited %v, with a timeout of %v", spent, limit)
						}
						clienttest.WantKind(t, err, dfs.DeadlineExceeded)
						return nil
					})
				}
				_ = done.Wait(context.Background())
			}

			if held := w.loading.TryLock(); !held {
				t.Error("the loading lock was not released")
			}
		})
}

// TestSuspects checks that a failed worker is tried last until it serves data again or
// suspicionPeriod has passed, and that old failures are forgotten.
func TestSuspects(t *testing.T) {
	inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		w := c.core.workers
		var ranked []*Worker
		for _, n := range "abcde" {
			ranked = append(ranked, &Worker{ID: dfs.WorkerID(string(n)), Address: string(n) + ":1"})
		}

		order := func() (s string) {
			for _, r := range w.preferred(ranked) {
				s += string(r.ID)
			}
			return s
		}

		for i, step := range []struct {
			do   func()
			want string
		}{
			{func() {}, "abcde"},
			{func() { w.suspect("b:1") }, "acdeb"},
			{func() { _ = h.Sleep(context.Background(), suspicionPeriod/2); w.suspect("a:1") }, "cdeab"},
			{func() { w.clearSuspicion("a:1") }, "acdeb"},
			{func() { w.clearSuspicion("unknown:1") }, "acdeb"},
			// By now, suspicionPeriod has passed since b failed.
			{func() { w.suspect("a:1"); _ = h.Sleep(context.Background(), suspicionPeriod/2) }, "bcdea"},
			{func() {
				for _, r := range ranked {
					w.suspect(r.Address)
				}
			}, "abcde"},
			{func() { _ = h.Sleep(context.Background(), suspicionPeriod) }, "abcde"},
		} {
			step.do()
			if got := order(); got != step.want {
				t.Fatalf("step %d: %s, want %s", i, got, step.want)
			}
		}

		for i := range 100_000 {
			w.suspect(fmt.Sprintf("gone-%d:1", i))
			_ = h.Sleep(context.Background(), time.Second)
		}

		if n := len(w.suspects); n > int(suspicionPeriod/time.Second)+1 {
			t.Errorf("%d suspects are recorded, want expired ones removed", n)
		}
		if w.suspected("gone-1:1") || !w.suspected("gone-99999:1") {
			t.Error("want only recently failed workers to be suspected")
		}
	})
}

// TestPickerAgainstModel checks that under random failures the picker always returns the best
// eligible worker.
func TestPickerAgainstModel(t *testing.T) {
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) { return workersResponse("ABCDEF") }
	inVirtualTime(t, session.Config{WorkerListAge: time.Hour}, clienttest.Scripts{script}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		rnd := rand.New(rand.NewPCG(1, 2))
		for round := range 50 {
			p, err := c.core.newReplicaPicker(context.Background(), testBlock(round))
			if err != nil {
				t.Fatal(err)
			}

			used, failed := map[dfs.WorkerID]*Worker{}, map[dfs.WorkerID]bool{}
			for range 60 {
				switch rnd.IntN(5) {
				case 0, 1, 2:
					var want *Worker
					for _, w := range p.ranked {
						if used[w.ID] == nil && !failed[w.ID] {
							want = w
							break
						}
					}

					got := p.take()
					if got != want {
						t.Fatalf("take() = %v, want %v", got, want)
					}
					if got != nil {
						used[got.ID] = got
					}
				case 3:
					for id, w := range used {
						p.fail(w)
						delete(used, id)
						failed[id] = true
						break
					}
				case 4:
					if err := p.refresh(context.Background()); err != nil {
						t.Fatal(err)
					}
					clear(failed)
				}
			}
		}
	})
}

// TestWorkerListVersion checks that the worker list is not refetched while the leader's responses
// carry its current version, and is refetched if they carry another version or none.
func TestWorkerListVersion(t *testing.T) {
	list, got := "AB", uint64(0)
	script := func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		all, err := workersResponse(list)
		if isListWorkers(b.Operations[0]) {
			return all, err
		}
		r, err := clienttest.Respond(&pb.Result{}, nil)
		r.WorkersVersion = got
		return r, err
	}

	inVirtualTime(t, session.Config{WorkerListAge: 2 * time.Second}, clienttest.Scripts{script}, func(
		h host.Host, c *Client, masters []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		w := c.core.workers
		asks := func(what string, want int) {
			t.Helper()
			for range 10 {
				_ = h.Sleep(ctx, time.Second)
				if _, err := c.Read(ctx, clienttest.ARead(), session.Batched); err != nil {
					t.Fatal(err)
				}
				if _, err := w.get(ctx); err != nil {
					t.Fatal(err)
				}
			}

			if n := masters[0].Count(isListWorkers); n != want {
				t.Errorf("%s: %d ListWorkers calls so far, want %d", what, n, want)
			}
		}

		asks("no version: every two seconds", 5)
		got = w.version
		asks("the same version", 5)
		list = "ABC"
		changed, _ := workersResponse(list)
		got = changed.Results[0].WorkersVersion
		asks("a new version", 6)
		if live, _ := w.get(ctx); names(live.Workers()) != "ABC" {
			t.Errorf("live %s", names(live.Workers()))
		}
	})
}

// TestPartialPlacement checks that a new leader's partial list is merged with the old one until the
// list is complete.
func TestPartialPlacement(t *testing.T) {
	list, partial := "", true
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		all, err := workersResponse(list)
		all.Results[0].WorkersPartial = partial
		return all, err
	}

	inVirtualTime(t, session.Config{WorkerListAge: 2 * time.Second}, clienttest.Scripts{script}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		w := c.core.workers
		for i, step := range []struct {
			list    string
			partial bool
			want    string
		}{
			{"", true, ""}, {"B", true, "B"}, {"AB", false, "AB"}, // a starting cluster
			{"", true, "AB"}, {"C", true, "CAB"}, {"AC", true, "ACB"}, // a newly elected leader
			{"AC", false, "AC"}, // B did not return
			{"", false, ""},     // a complete, empty list
		} {
			list, partial = step.list, step.partial
			_ = h.Sleep(ctx, 2*time.Second)
			live, err := w.get(ctx)
			if err != nil || names(live.Workers()) != step.want {
				t.Fatalf("step %d: %s, %v, want %s", i, names(live.Workers()), err, step.want)
			}
		}
	})
}
