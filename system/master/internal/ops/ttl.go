package ops

import (
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Limits of ExpireTTLs.
const (
	ttlStep        = 256 // files per journal entry
	ttlParallelism = 32  // concurrent removals from one under store
	// If none of a store's removals ends within ttlSlotWait, the pass skips its other files.
	ttlSlotWait = 5 * time.Second
)

var (
	probeTTL        = host.NewProbe("a TTL expires")
	buggifySmallTTL = host.NewBuggify("expired TTLs are read one at a time")
)

// expiries holds the removals of expired files that are in progress. They outlast their call of
// ExpireTTLs, so that a store that hangs does not keep the files of others from expiring.
type expiries struct {
	slots   *overload.Bulkhead[dfs.MountID]
	running sync.Map // of dfs.InodeID
}

// ExpireTTLs acts on the files that have expired by the time of the call, in steps. A file that
// fails is retried by the next call. It uses the leader's clock, and must not be called
// concurrently.
func (x *Executor) ExpireTTLs() {
	now := x.Host.Now()
	skipped := map[dfs.MountID]bool{}
	next, err := x.Evaluator.QueueStart(inodestore.TableTTL)
	for err == nil && next != nil && x.Blocks.AwaitBacklog(x.Ctx) == nil {
		began := x.Host.Now()
		var due []namespace.Due
		due, next, err = x.State.DueTTLs(now, next, buggifySmallTTL.Bound(x.Host, ttlStep, 1))
		if err == nil {
			x.expire(due, skipped)
		}
		if next != nil {
			x.Pause(began)
		}
	}

	if err != nil {
		x.Log.Warn("cannot list expired TTLs", "error", err)
	}
}

// expire applies the TTL actions of files, provided that each is still at its path and still
// expired. Those that need no under store share a journal entry.
func (x *Executor) expire(due []namespace.Due, skipped map[dfs.MountID]bool) {
	c := x.background()
	var last *namespace.Proposal
	for _, d := range due {
		probeTTL.Reached(x.Host)
		r, err := c.DeferredRequest(d.Inode.TTLSetter)
		if err == nil && d.Inode.TTLSetter != "" {
			_, err = c.Evaluator.CheckRemove(r, d.Path, &proto.Remove{})
		}
		if security.IsDenial(err) {
			x.Log.Warn("an expired file is only freed, because the user who set its TTL may no longer remove it",
				"path", d.Path, "error", err)
			d.Action = dfs.TTLFree
		}

		r.OnlyIf = func(n *inodestore.Inode) bool {
			sameOrder := n.TTLAction == d.Inode.TTLAction && n.TTLSetter == d.Inode.TTLSetter
			return n.ID == d.Inode.ID && sameOrder && namespace.Expired(n, c.Host.Now())
		}
		proposal, err := proposeExpiry(c, r, d)
		if needsStore(err) {
			x.startRemoval(c, r, d, skipped)
			continue
		}

		x.logExpiry(d, err)
		if proposal != nil {
			last = proposal
		}
	}

	if last != nil {
		_ = last.Wait(x.Ctx) // It fails only if the epoch ends.
	}
}

// startRemoval removes an expired file in the background, unless that is in progress or its mount
// is in skipped. It adds the mount to skipped if it gets no slot.
func (x *Executor) startRemoval(c *call, r namespace.Request, d namespace.Due, skipped map[dfs.MountID]bool) {
	mount := x.mountOf(string(d.Path)) // It is 0 for a hard-linked file outside all mounts.
	if _, running := x.expiries.running.Load(d.Inode.ID); running || skipped[mount] {
		return
	}

	ctx, cancel := x.Host.WithTimeout(x.Ctx, ttlSlotWait)
	defer cancel()
	if x.expiries.slots.Acquire(ctx, mount, 1) != nil {
		skipped[mount] = true
		return
	}

	x.expiries.running.Store(d.Inode.ID, true)
	x.Go("expire-ttl", func() {
		defer x.expiries.slots.Release(mount, 1)
		defer x.expiries.running.Delete(d.Inode.ID)

		// If another program has replaced the file, the sync clears its TTL.
		err := c.Stores.Syncer.SyncNow(x.Ctx, d.Path, false)
		if err == nil {
			_, err = removeThrough(x.Ctx, c, r, d.Path, &proto.Remove{Path: string(d.Path)})
		}
		x.logExpiry(d, err)
	})
}

// proposeExpiry proposes a file's TTL action without waiting for it. It returns ErrNeedsStore if
// the file must be removed from an under store.
func proposeExpiry(c *call, r namespace.Request, d namespace.Due) (*namespace.Proposal, error) {
	r.More = 1
	mount, _ := c.State.Mounts().Resolve(d.Path)
	switch {
	case d.Action != dfs.TTLDelete || (mount != nil && mount.ReadOnly):
		// A file in a read-only mount cannot be deleted, so free its cached copies instead.
		return freeExpired(c, r, d)
	case mount != nil:
		return nil, namespace.ErrNeedsStore
	}

	out, err := c.Evaluator.Remove(c.Ctx, r, d.Path, &proto.Remove{Path: string(d.Path)}, c.Blocks.FreeFile)
	return out.Proposal, err
}

// logExpiry logs the error of a TTL action, unless the file was merely changed or removed
// meanwhile.
func (x *Executor) logExpiry(d namespace.Due, err error) {
	if err != nil && x.Ctx.Err() == nil && !dfs.IsKind(err, dfs.Stale) && !dfs.IsKind(err, dfs.NotFound) {
		x.Log.Warn("TTL action failed; will retry", "path", d.Path, "action", d.Action.String(), "error", err)
	}
}

// freeExpired clears a file's TTL and frees its cached copies, unless it is pinned or unpersisted.
func freeExpired(c *call, r namespace.Request, d namespace.Due) (*namespace.Proposal, error) {
	r.Identity = c.SystemRequest().Identity
	none := int64(0)
	out, err := c.Evaluator.SetAttribute(c.Ctx, r, d.Path, &proto.SetAttribute{Ttl: &none}, func(n *inodestore.Inode) {
		if n.Persist == dfs.Persisted && !n.Pinned {
			c.Blocks.FreeVersion(n)
		}
	})
	return out.Proposal, err
}
