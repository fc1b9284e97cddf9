package understore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Check is Probe with advice on the mounts' settings, which may take further requests.
func (m *Manager) Check(ctx context.Context) *proto.CheckStoresResponse {
	ctx, cancel := m.Host.WithTimeout(ctx, rootProbeTimeout)
	defer cancel()

	healthy, problems := m.Probe(ctx)
	out := &proto.CheckStoresResponse{Problems: problems, Advice: m.revalidationAdvice(m.State.Mounts().All())}
	for _, mount := range healthy {
		out.HealthyMounts = append(out.HealthyMounts, uint64(mount.ID))
	}
	out.Advice = append(out.Advice, m.storeAdvice(ctx, healthy)...)
	return out
}

// Probe sends one request to every under store, concurrently. It returns the mounts whose stores
// are healthy, and describes the others. A request that is stuck in the kernel on a hung network
// file system cannot be canceled, so Probe stops waiting for it after rootProbeTimeout, and
// regards the store as hung until it responds.
func (m *Manager) Probe(ctx context.Context) (healthy []*mounttable.Mount, problems []string) {
	ctx, cancel := m.Host.WithTimeout(ctx, rootProbeTimeout)
	defer cancel()

	mounts := m.State.Mounts().All()
	results := make([]func() error, len(mounts))
	for i, mount := range mounts {
		if m.hung(mount.ID) {
			results[i] = func() error { return errHung(mount) }
			continue
		}

		var err error
		var timedOut bool
		done := m.Host.NewEvent()
		m.Go("check-store", func() {
			err = m.statRoot(ctx, mount)
			timedOut = err != nil && ctx.Err() != nil
			done.Set()
		})

		results[i] = func() error {
			_ = done.Wait(ctx) // The event says whether the wait has timed out.
			if !done.IsSet() || timedOut {
				m.probe(mount)
				return errHung(mount)
			}
			return err
		}
	}

	for i, mount := range mounts {
		switch err := results[i](); {
		case err == nil:
			healthy = append(healthy, mount)
			problems = append(problems, m.waitingChanges(mount)...)
		case ctx.Err() != nil || m.hung(mount.ID):
			problems = append(problems,
				fmt.Sprintf("the under store of %s (%s) does not respond to the leader: "+
					"check its server and the network; cached files are still served", mount.Path, mount.URI))
		default:
			problems = append(problems,
				fmt.Sprintf("the under store of %s (%s) fails on the leader: %v", mount.Path, mount.URI, err))
		}
	}

	if dirs := m.stalledDirectories(); len(dirs) > 0 {
		problems = append(problems,
			fmt.Sprintf("the under store has left requests below %d path(s), such as %s, unanswered for %v: "+
				"check its server and the mount's limits; known files there are served without a sync",
				len(dirs), dirs[0], stallThreshold))
	}
	return healthy, problems
}

// waitingChanges describes the changes that a store refuses although it responds, as HDFS does in
// safe mode.
func (m *Manager) waitingChanges(mount *mounttable.Mount) []string {
	_, store := m.handles.lookup(mount)
	if store == nil {
		return nil
	}
	if calls, cause := ufs.Waiting(store); calls > 0 {
		return []string{fmt.Sprintf("%d change(s) wait for the under store of %s (%s) to accept them: %v",
			calls, mount.Path, mount.URI, cause)}
	}
	return nil
}

const (
	// hangThreshold is how long a request may be pending before the leader probes the store with a
	// Stat of its root. If the probe also takes this long, the store counts as hung.
	hangThreshold = time.Second
	// rootProbeTimeout is how long the leader waits for a Stat of a store's root before it sends
	// another.
	rootProbeTimeout = 5 * time.Second
	// OptionalSyncLimit is how long an operation waits for a sync that it can do without, such as
	// the search for a name that a conditional write checks again. The sync continues in the
	// background.
	OptionalSyncLimit = 3 * time.Second
	// A directory is stalled for stallPeriod if the sync of one entry has taken stallThreshold,
	// which is well below a client's timeout. A part of a store can hang while its root answers.
	stallThreshold = 10 * time.Second
	stallPeriod    = time.Minute
	// staleLogInterval is the minimum time between warnings about reads that were served without a
	// sync.
	staleLogInterval = 10 * time.Second
)

type probe struct {
	began time.Time
	done  host.Event
}

// errSilent is the cause of the errors for a store that does not respond.
var errSilent = errors.New("it does not respond: see 'forebay admin doctor'")

func errHung(mount *mounttable.Mount) error {
	return errSilentAt("reach the under store of", mount.Path)
}

func errSilentAt(op string, p dfs.Path) error {
	return &dfs.Error{Kind: dfs.UnderStore, Op: op, Path: string(p), Detail: errSilent.Error(), Err: errSilent}
}

// AsOutage returns a StoreUnavailable error if err, the result of Try or TryIn, means that the
// store is away or does not answer in time. It returns nil for any other error, such as a refused
// key.
func AsOutage(err error, p dfs.Path) error {
	late := dfs.IsKind(err, dfs.DeadlineExceeded)
	if !late && !ufs.IsOutage(err) && !errors.Is(err, errSilent) {
		return nil
	}
	if dfs.IsKind(err, dfs.StoreUnavailable) {
		return err
	}

	return &dfs.Error{
		Kind: dfs.StoreUnavailable, Op: "ask the under store about", Path: string(p), Detail: dfs.DetailOf(err),
		RetryAfter: ufs.OutagePause,
	}
}

// Try runs f, which accesses mount's under store, for a caller that can continue without the
// result. If the store hangs, Try cancels f and returns an error. A store counts as hung while a
// Stat of its root has been pending for hangThreshold. If limit is positive and f takes longer than
// limit, Try returns an error but lets f continue.
func (m *Manager) Try(
	ctx context.Context, mount *mounttable.Mount, limit time.Duration, f func(context.Context) error,
) error {
	return m.try(ctx, mount, limit, hangThreshold, f)
}

// Await is Try for a caller that needs the result. It also waits for a store that is merely slow,
// and returns StoreUnavailable if that hangs.
func (m *Manager) Await(
	ctx context.Context, mount *mounttable.Mount, limit time.Duration, f func(context.Context) error,
) error {
	err := m.try(ctx, mount, limit, rootProbeTimeout, f)
	if errors.Is(err, errSilent) {
		return AsOutage(err, mount.Path)
	}
	return err
}

// try implements Try for a store that counts as hung after the given silence.
func (m *Manager) try(
	ctx context.Context, mount *mounttable.Mount, limit, silence time.Duration, f func(context.Context) error,
) error {
	if m.silentFor(mount.ID, silence) {
		return errHung(mount)
	}

	h := m.Host
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = h.WithTimeout(ctx, limit)
		defer cancel()
	}

	if err := m.slots.Acquire(ctx, mount.ID, 1); err != nil {
		return err
	}

	var result error
	done := h.NewEvent()
	work, cancel := h.WithTimeout(m.Ctx, OperationTimeout)
	m.Go("store-request", func() {
		result = f(work)
		cancel()
		m.slots.Release(mount.ID, 1)
		done.Set()
	})

	for !m.wait(ctx, done, silence) {
		if err := ctx.Err(); err != nil {
			return err
		}
		answered := m.wait(ctx, m.probe(mount).done, hangThreshold)
		if !answered && !done.IsSet() && m.silentFor(mount.ID, silence) {
			cancel()
			return errHung(mount)
		}
	}
	return result
}

// TryIn is like Try without a limit, for an f that needs only a few requests in the directory dir.
// It also fails if f stalls, and then fails at once for that directory for stallPeriod.
func (m *Manager) TryIn(
	ctx context.Context, mount *mounttable.Mount, dir dfs.Path, f func(context.Context) error,
) error {
	m.mu.Lock()
	stalled := m.Host.Now().Before(m.stalls[dir])
	m.mu.Unlock()

	if stalled {
		return errSilentAt("ask the under store about", dir)
	}

	return m.Try(ctx, mount, 0, func(ctx context.Context) error {
		limited, cancel := m.Host.WithTimeout(ctx, stallThreshold)
		defer cancel()

		err := f(limited)
		if err != nil && limited.Err() != nil && ctx.Err() == nil {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.dropOldStalls()
			m.stalls[dir] = m.Host.Now().Add(stallPeriod)
		}
		return err
	})
}

// dropOldStalls bounds m.stalls, since at most 2*maxTries stalls begin in each stallThreshold. The
// caller must hold mu.
func (m *Manager) dropOldStalls() {
	now := m.Host.Now()
	maps.DeleteFunc(m.stalls, func(_ dfs.Path, until time.Time) bool { return !now.Before(until) })
}

// stalledDirectories returns the directories for which TryIn fails at once, in sorted order.
func (m *Manager) stalledDirectories() []dfs.Path {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropOldStalls()
	return slices.Sorted(maps.Keys(m.stalls))
}

// wait reports whether e is set within limit.
func (m *Manager) wait(ctx context.Context, e host.Event, limit time.Duration) bool {
	ctx, cancel := m.Host.WithTimeout(ctx, limit)
	defer cancel()
	return e.Wait(ctx) == nil
}

// Hangs reports whether the under store of a path has let a probe time out, and has not responded
// since. It makes no request.
func (m *Manager) Hangs(path dfs.Path) bool {
	mount, _ := m.State.Mounts().Resolve(path)
	return mount != nil && m.silentFor(mount.ID, rootProbeTimeout)
}

func (m *Manager) hung(id dfs.MountID) bool { return m.silentFor(id, hangThreshold) }

// silentFor reports whether a probe of the mount has been pending for at least d.
func (m *Manager) silentFor(id dfs.MountID, d time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.probes[id]
	return p != nil && m.Host.Now().Sub(p.began) >= d
}

// probe returns the running check of whether mount's store responds, starting one if necessary. The
// check repeats a Stat of the store's root until the store responds, even with an error.
func (m *Manager) probe(mount *mounttable.Mount) *probe {
	m.mu.Lock()
	p, running := m.probes[mount.ID]
	if !running {
		p = &probe{began: m.Host.Now(), done: m.Host.NewEvent()}
		m.probes[mount.ID] = p
	}
	m.mu.Unlock()

	if running {
		return p
	}

	m.Go("probe-store", func() {
		for timedOut := true; timedOut && m.Ctx.Err() == nil; {
			current := m.State.Mounts().ByID(mount.ID) // Its options may have been updated.
			if current == nil {
				break
			}
			ctx, cancel := m.Host.WithTimeout(m.Ctx, rootProbeTimeout)
			timedOut = m.statRoot(ctx, current) != nil && ctx.Err() != nil
			cancel()
		}

		m.mu.Lock()
		delete(m.probes, mount.ID)
		m.mu.Unlock()
		p.done.Set()
	})
	return p
}

// statRoot makes one request to mount's store.
func (m *Manager) statRoot(ctx context.Context, mount *mounttable.Mount) error {
	store, err := m.handles.Get(ctx, mount)
	if err == nil {
		_, err = store.Stat(ctx, "")
	}
	return err
}

// LogStale logs, at a limited rate, that a read was served without the under store.
func (m *Manager) LogStale(mount *mounttable.Mount, err error) {
	m.mu.Lock()
	now := m.Host.Now()
	due := now.Sub(m.lastLog) >= staleLogInterval
	if due {
		m.lastLog = now
	}
	m.mu.Unlock()

	if due {
		m.Log.Warn("serving reads from the namespace because the under store is failing or slow", "mount",
			mount.Path, "error", err)
	}
}
