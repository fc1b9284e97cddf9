package blockio

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/placement"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Worker describes a worker of the cluster.
type Worker = placement.Worker

// suspicionPeriod is how long a worker that has failed is tried only after all others. It matches
// the time that the master takes to declare a worker lost.
const suspicionPeriod = 10 * time.Second

// staleListBackoff spaces out the refreshes of a stale worker list. It grows while they bring
// nothing new.
var staleListBackoff = flow.Backoff{Base: minListAge, Max: rpc.Backoff.Max}

// minListAge is the shortest interval between refreshes, however many requests fail.
const minListAge = 200 * time.Millisecond

// refreshTimeout is how long a caller waits for a refresh of the worker list if it can use an old
// list instead. It is also the pause after a failed refresh.
const refreshTimeout = time.Second

// workerList caches the live workers and tracks which have failed recently. The last list stays in
// use while no master responds. Every response of the leader carries the list's current version, so
// an unchanged list is not fetched again.
type workerList struct {
	c        *session.Conn
	loading  *host.Mutex  // held during a refresh
	smallest atomic.Int64 // the capacity in bytes of the smallest live worker, or 0
	// superseded is set from the leader's report of another version until the next refresh.
	superseded atomic.Bool

	mu         sync.Mutex
	live       *placement.Ring // nil until the first load
	version    uint64          // the version of live, or 0 if live is partial or missing
	loaded     time.Time
	unchanged  int       // consecutive refreshes that returned the known version
	retryAfter time.Time // no refresh before this time
	stale      bool      // a worker has failed, or the leader has reported another version
	// suspects maps the addresses of recently failed workers to the time until which they are tried
	// last.
	suspects map[string]time.Time
	// slowChunks counts the consecutive slow chunks of each worker whose last one was slow.
	slowChunks map[string]int
}

func newWorkerList(c *session.Conn) *workerList {
	return &workerList{c: c, loading: host.NewMutex(c.Host)}
}

// observe records the version of the worker list that a response from the leader carried. Zero
// means that the response had no version.
func (w *workerList) observe(version uint64) {
	if version == 0 {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	switch {
	case w.live == nil:
	case version != w.version:
		w.superseded.Store(true)
		w.stale = true
		w.unchanged = 0
	case !w.stale:
		w.loaded = w.c.Host.Now()
	}
}

// cached returns the current list and reports whether it may be used without a refresh. A list that
// is empty or marked as stale may still be used for a time that staleListBackoff sets, which
// limits the load on the master.
func (w *workerList) cached() (live *placement.Ring, recent bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := w.c.Host.Now()
	if w.live != nil && now.Before(w.retryAfter) {
		return w.live, true
	}

	age := now.Sub(w.loaded)
	limit := w.c.Config.WorkerListAge
	if w.stale || w.live == nil || len(w.live.Workers()) == 0 {
		limit = min(limit, staleListBackoff.Delay(w.c.Host, 1+w.unchanged))
	}
	return w.live, w.live != nil && age >= 0 && age < limit
}

// get returns the live workers, refreshing the list if it is old. If there is an old list, only one
// caller waits for the refresh.
func (w *workerList) get(ctx context.Context) (*placement.Ring, error) {
	live, recent := w.cached()
	if recent {
		return live, nil
	}
	if live != nil {
		return w.refresh(ctx)
	}

	ctx, cancel := w.c.WithDefaultTimeout(ctx)
	defer cancel()
	if err := w.loading.Lock(ctx); err != nil {
		return nil, dfs.Wrap(err, "list workers", "")
	}
	defer w.loading.Unlock()

	if live, _ := w.cached(); live != nil {
		return live, nil
	}
	return w.load(ctx)
}

// getForSnapshot is like get, for reads in a dataset snapshot, which must not stall while the
// masters are down. It refreshes a list in the background, unless the leader has announced another.
func (w *workerList) getForSnapshot(ctx context.Context) (*placement.Ring, error) {
	live, recent := w.cached()
	if live == nil || len(live.Workers()) == 0 || w.superseded.Load() {
		return w.get(ctx)
	}

	if !recent {
		w.startRefresh()
	}
	return live, nil
}

// refresh starts to reload the list, unless another caller has. It returns the new list if that
// arrives within refreshTimeout, and otherwise the old one. The request outlives the wait, because
// an overloaded master answers later.
func (w *workerList) refresh(ctx context.Context) (*placement.Ring, error) {
	if done := w.startRefresh(); done != nil {
		bounded, cancel := w.c.Host.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		if done.Wait(bounded) != nil && ctx.Err() != nil {
			return nil, dfs.Wrap(ctx.Err(), "list workers", "")
		}
	}

	live, _ := w.cached()
	return live, nil
}

// startRefresh starts to reload the list, and returns an event that is set when that has ended. It
// returns nil if another caller is reloading it.
func (w *workerList) startRefresh() host.Event {
	if !w.loading.TryLock() {
		return nil
	}

	w.superseded.Store(false)
	done := w.c.Host.NewEvent()
	w.c.Host.Go("list-workers", func() {
		defer done.Set()
		defer w.loading.Unlock()

		if _, err := w.load(w.c.Context); err != nil {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.retryAfter = w.c.Host.Now().Add(refreshTimeout)
		}
	})
	return done
}

// load fetches the worker list with the client's own identity. The first request is sent unbatched,
// because its response is large. w.loading must be held.
func (w *workerList) load(ctx context.Context) (*placement.Ring, error) {
	w.mu.Lock()
	live, known := w.live, w.version
	w.mu.Unlock()

	route := session.Unary
	if known != 0 {
		route = session.Batched
	}

	list := &pb.Operation{
		Kind: &pb.Operation_ListWorkers{ListWorkers: &pb.ListWorkers{Placement: true, KnownVersion: known}},
	}
	result, _, err := w.c.Execute(ctx, w.c.OwnCaller, list, route)
	if err != nil {
		return nil, dfs.Wrap(err, "list workers", "")
	}

	version := result.WorkersVersion
	if known == 0 || version != known {
		old := live
		live, err = placement.Decode(version, result.Placement)
		if err != nil {
			return nil, err
		}

		if result.WorkersPartial {
			// A new leader does not know all workers yet. Keep the old ones too, and fetch the
			// whole list again next time.
			live = live.Union(old)
			version = 0
		}
		w.smallest.Store(live.SmallestCapacityBytes())
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.unchanged++
	if version != known || version == 0 {
		w.unchanged = 0
	}

	w.live = live
	w.version = version
	w.loaded = w.c.Host.Now()
	w.stale = false
	w.superseded.Store(false)
	return live, nil
}

// all fetches the details of all workers, including lost ones.
func (w *workerList) all(ctx context.Context) ([]Worker, error) {
	list := &pb.Operation{Kind: &pb.Operation_ListWorkers{ListWorkers: &pb.ListWorkers{}}}
	result, _, err := w.c.Execute(ctx, w.c.OwnCaller, list, session.Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "list workers", "")
	}
	all := make([]Worker, len(result.Workers))
	for i, info := range result.Workers {
		all[i] = workerFromProto(info)
	}
	return all, nil
}

// suspect records a failure of the worker at address, and marks the list as stale.
func (w *workerList) suspect(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.stale = true
	w.suspectLocked(address, suspicionPeriod)
}

func (w *workerList) suspectLocked(address string, period time.Duration) {
	now := w.c.Host.Now()
	for known, until := range w.suspects {
		if now.After(until) {
			delete(w.suspects, known)
		}
	}

	if w.suspects == nil {
		w.suspects = make(map[string]time.Time)
	}
	w.suspects[address] = now.Add(period)
}

// A worker is avoided for slowPeriod after maxSlowChunks consecutive chunks from its cache have
// each taken slowChunk. Chunks from an under store say nothing about the worker.
const (
	slowChunk     = 500 * time.Millisecond
	maxSlowChunks = 3
	slowPeriod    = 30 * time.Second
	// maxAvoidedShare limits the slow workers that are avoided to one in this many. If more seem
	// slow, the cause is probably this client, and avoiding them would only fetch data again.
	maxAvoidedShare = 10
)

var probeSlowWorker = host.NewProbe("a client avoids a slow worker")

// observeWait records how long a cached chunk took to arrive from the worker at address.
func (w *workerList) observeWait(address string, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if took < slowChunk || w.live == nil {
		delete(w.slowChunks, address)
		return
	}
	if w.slowChunks == nil || len(w.slowChunks) > len(w.live.Workers()) {
		w.slowChunks = map[string]int{}
	}

	w.slowChunks[address]++
	if w.slowChunks[address] < maxSlowChunks {
		return
	}

	avoided := 0
	for other, until := range w.suspects {
		if other != address && w.slowChunks[other] >= maxSlowChunks && w.c.Host.Now().Before(until) {
			avoided++
		}
	}

	if avoided < max(len(w.live.Workers())/maxAvoidedShare, 1) {
		probeSlowWorker.Reached(w.c.Host)
		w.suspectLocked(address, slowPeriod)
	}
}

// invalidate marks the list as stale.
func (w *workerList) invalidate() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stale = true
}

// clearSuspicion records that the worker at address has served data.
func (w *workerList) clearSuspicion(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.suspects) > 0 {
		delete(w.suspects, address)
	}
}

// suspected reports whether the worker at address has failed recently.
func (w *workerList) suspected(address string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.c.Host.Now().Before(w.suspects[address])
}

// suspectedCount returns an upper bound on the number of workers that have failed recently.
func (w *workerList) suspectedCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.suspects)
}

// preferred returns ranked with the recently failed workers moved to the end. The order is
// otherwise unchanged.
func (w *workerList) preferred(ranked []*Worker) []*Worker {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.suspects) == 0 {
		return ranked
	}

	now := w.c.Host.Now()
	var good, suspected []*Worker
	for _, worker := range ranked {
		if now.Before(w.suspects[worker.Address]) {
			suspected = append(suspected, worker)
		} else {
			good = append(good, worker)
		}
	}
	return append(good, suspected...)
}

func workerFromProto(info *pb.WorkerInfo) Worker {
	w := Worker{
		ID: dfs.WorkerID(info.Id), Address: info.Address, Live: info.Live, Registered: info.Registered,
		LastHeartbeat: time.Unix(0, info.LastHeartbeat), Started: time.Unix(0, info.Started), Version: info.Version,
		Blocks: info.Blocks, Decommissioning: info.Decommissioning, Machine: info.Machine, Zone: info.Zone,
	}

	for _, t := range info.Tiers {
		w.Tiers = append(w.Tiers, placement.Tier{
			Name: t.Name, CapacityBytes: t.CapacityBytes, UsedBytes: t.UsedBytes, Failed: t.Failed,
		})
	}
	return w
}
