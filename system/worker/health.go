package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/worker/tier"
)

// tierProbeInterval is how often a worker writes to its tiers, so that it notices a disk that fails
// or hangs while no client uses it.
const tierProbeInterval = 30 * time.Second

func (w *Worker) probeLoop() {
	for w.h.Sleep(w.ctx, tierProbeInterval) == nil {
		_ = w.probeHealth(w.ctx) // It fails only if the worker stops.
	}
}

// probeHealth checks the certificates, writes to each tier, and saves what it finds for Problems.
// It does nothing while a tier hangs, because an earlier call may be waiting for that tier.
func (w *Worker) probeHealth(ctx context.Context) error {
	if w.store.Stalled() != nil {
		return nil
	}
	if err := w.probing.Lock(ctx); err != nil {
		return dfs.Wrap(err, "probe tiers", "")
	}
	defer w.probing.Unlock()

	var found []string
	if w.c.Security.Problems != nil { // This reads files, so heartbeats must not wait for it.
		found = w.c.Security.Problems()
	}

	for _, t := range w.tiers {
		op := t.Watchdog().Begin()
		err := t.probe()
		t.Watchdog().End(op)

		if errors.Is(err, disk.ErrLockLost) {
			w.store.FailTier(t.Tier, err)
		}
		if err != nil && t.Writable() == nil { // Problems reports a failed tier by itself.
			found = append(found, t.describe(err))
		}
	}

	if err := w.lock.Check(); err != nil {
		found = append(found, "its worker.dir: "+dfs.DetailOf(tier.Convert(err, "probe", w.c.Dir)))
	}

	w.probed.Store(&found)
	return nil
}

func (t *ownedTier) describe(err error) string {
	return fmt.Sprintf("its %s tier at %s: %s", t.Name(), t.Dir(), dfs.DetailOf(err))
}

// Problems describes what is wrong with the worker, each problem with its remedy. It does not
// block. Heartbeats carry the result to the leader.
func (w *Worker) Problems() (problems []string) {
	if w.draining.Load() {
		problems = append(problems,
			"it is stopping, and waits for its writes in progress for up to worker.drain.timeout")
	}

	for _, t := range w.tiers {
		if err := t.Accepting(); err != nil {
			problems = append(problems, t.describe(err))
		}
	}
	if probed := w.probed.Load(); probed != nil {
		problems = slices.Concat(problems, *probed)
	}
	return slices.Concat(problems, w.store.Problems(), w.data.Gate.Problems(), w.peers.Problems())
}

// Ready returns nil if the worker can cache data for its cluster, and otherwise the reason. Once it
// has reached a leader, an outage of the masters or of a store does not count, because the worker
// still serves its cache.
func (w *Worker) Ready() error {
	if w.draining.Load() {
		return dfs.Errorf(dfs.Unavailable, "check readiness", w.c.Address, "the worker is stopping")
	}

	if w.c.Security.Peer != nil && w.authority.keys.Load() == nil {
		return cmp.Or[error](w.Rejection(), dfs.Errorf(dfs.Unavailable, "check readiness", w.c.Address,
			"the worker cannot check its callers until it has reached a leader: check the masters"))
	}

	var unusable error
	for _, t := range w.tiers {
		unusable = t.Accepting()
		if unusable == nil {
			break
		}
	}
	return cmp.Or(w.Rejection(), unusable)
}
