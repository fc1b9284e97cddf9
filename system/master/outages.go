package master

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/mounttable"
)

const (
	// hangThreshold is how long a request waits before the leader probes the store, and how long a
	// probe may take before the store counts as hung.
	storePatience = time.Second
	// rootProbeTimeout is when a probe is abandoned for a new one.
	rootProbeTimeout = 5 * time.Second
	// StaleReadLimit is how long a read waits for a sync with a working store, such as the listing
	// of a huge directory, before it is served from the namespace. The sync continues.
	staleReadLimit = 3 * time.Second
	// staleLogInterval limits the warnings about such reads.
	staleLogInterval = 10 * time.Second
)

// outages keeps requests that can do without an under store from waiting for one that hangs. A store
// counts as hung for as long as a probe of its root has gone unanswered for storePatience.
type outages struct {
	l     *leadership
	slots *host.Semaphore // limits the goroutines of Try, which can outlive their callers

	mu      sync.Mutex
	probes  map[dfs.MountID]*probe // the running probes
	lastLog time.Time
}

type probe struct {
	began time.Time
	done  host.Event
}

func newOutages(l *leadership) *outages {
	return &outages{l: l, slots: host.NewSemaphore(l.m.h, maxSlowOperations), probes: map[dfs.MountID]*probe{}}
}

func errHung(mount *mounttable.Mount) error {
	return dfs.Errorf(dfs.UnderStore, "reach the under store of", string(mount.Path), "it does not respond: see 'forebay admin doctor'")
}

// Try runs f for a caller that can do without the under store. It returns an error early if mount's
// store hangs, in which case it cancels f, or if limit is positive and has passed, in which case f
// continues. A store counts as hung while a probe of its root has been pending for hangThreshold.
func (o *outages) bound(ctx context.Context, mount *mounttable.Mount, limit time.Duration, f func(context.Context) error) error {
	if o.hung(mount.ID) {
		return errHung(mount)
	}
	h := o.l.m.h
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = h.WithTimeout(ctx, limit)
		defer cancel()
	}
	if err := o.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	var result error
	done := h.NewEvent()
	work, cancel := h.WithTimeout(o.l.ctx, slowLimit)
	o.l.task("store-request", func() {
		result = f(work)
		cancel()
		o.slots.Release(1)
		done.Set()
	})
	for !o.wait(ctx, done) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if answered := o.wait(ctx, o.probe(mount).done); !answered && !done.IsSet() && o.hung(mount.ID) {
			cancel()
			return errHung(mount)
		}
	}
	return result
}

// wait reports whether e is set within hangThreshold.
func (o *outages) wait(ctx context.Context, e host.Event) bool {
	ctx, cancel := o.l.m.h.WithTimeout(ctx, storePatience)
	defer cancel()
	return e.Wait(ctx) == nil
}

func (o *outages) hung(id dfs.MountID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.probes[id]
	return p != nil && o.l.m.h.Now().Sub(p.began) >= storePatience
}

// probe returns the running probe of mount's store, starting one if necessary. A probe ends when
// the store responds, even with an error.
func (o *outages) probe(mount *mounttable.Mount) *probe {
	o.mu.Lock()
	p, running := o.probes[mount.ID]
	if !running {
		p = &probe{began: o.l.m.h.Now(), done: o.l.m.h.NewEvent()}
		o.probes[mount.ID] = p
	}
	o.mu.Unlock()
	if running {
		return p
	}
	o.l.task("probe-store", func() {
		for timedOut := true; timedOut && o.l.ctx.Err() == nil; {
			current := o.l.m.machine.Mounts().ByID(mount.ID) // Its options may have been updated.
			if current == nil {
				break
			}
			ctx, cancel := o.l.m.h.WithTimeout(o.l.ctx, rootProbeTimeout)
			timedOut = o.l.statRoot(ctx, current) != nil && ctx.Err() != nil
			cancel()
		}
		o.mu.Lock()
		delete(o.probes, mount.ID)
		o.mu.Unlock()
		p.done.Set()
	})
	return p
}

// statRoot makes one request to mount's store.
func (l *leadership) statRoot(ctx context.Context, mount *mounttable.Mount) error {
	store, err := l.m.stores.get(ctx, mount)
	if err == nil {
		_, err = store.Stat(ctx, "")
	}
	return err
}

// LogStale logs, at a limited rate, that a read was served without the under store.
func (o *outages) logStale(mount *mounttable.Mount, err error) {
	o.mu.Lock()
	now := o.l.m.h.Now()
	due := now.Sub(o.lastLog) >= staleLogInterval
	if due {
		o.lastLog = now
	}
	o.mu.Unlock()
	if due {
		o.l.m.log.Warn("serving reads from the namespace because the under store is failing or slow", "mount", mount.Path, "error", err)
	}
}
