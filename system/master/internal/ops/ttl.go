package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// Limits of ExpireTTLs.
const (
	ttlStep        = 256 // files per journal entry
	ttlParallelism = 32  // concurrent removals from under stores
)

var (
	probeTTL        = host.NewProbe("a TTL expires")
	buggifySmallTTL = host.NewBuggify("expired TTLs are read one at a time")
)

// ExpireTTLs acts on the files that have expired by the time of the call, in steps. A file that
// fails is retried by the next call. It uses the leader's clock, and must not be called
// concurrently.
func (x *Executor) ExpireTTLs() {
	now := x.Host.Now()
	next, err := x.Evaluator.QueueStart(inodestore.TableTTL)
	for err == nil && next != nil && x.Blocks.AwaitBacklog(x.Ctx) == nil {
		began := x.Host.Now()
		var due []namespace.Due
		due, next, err = x.State.DueTTLs(now, next, buggifySmallTTL.Bound(x.Host, ttlStep, 1))
		if err == nil {
			x.expire(due)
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
func (x *Executor) expire(due []namespace.Due) {
	c := x.background()
	slow := host.NewGroup(x.Host, ttlParallelism)
	var last *namespace.Proposal
	for _, d := range due {
		probeTTL.Reached(x.Host)
		r := c.SystemRequest()
		r.OnlyIf = func(n *inodestore.Inode) bool { return n.ID == d.Inode.ID && namespace.Expired(n, c.Host.Now()) }
		proposal, err := proposeExpiry(c, r, d)
		if needsStore(err) {
			err = slow.Go(x.Ctx, "expire-ttl", func() error {
				x.logExpiry(d, removeExpired(c, r, d.Path))
				return nil
			})
		}

		x.logExpiry(d, err)
		if proposal != nil {
			last = proposal
		}
	}

	if last != nil {
		_ = last.Wait(x.Ctx) // It fails only if the epoch ends.
	}
	_ = slow.Wait(context.Background()) // The removals observe the epoch's context.
}

// removeExpired removes a file from its under store and the namespace. If the store hangs, it
// leaves the file to a later pass, so that the files of other stores expire on time.
func removeExpired(c *call, r namespace.Request, path dfs.Path) error {
	mount, _ := c.State.Mounts().Resolve(path)
	if mount == nil || c.Stores.Hangs(path) {
		return nil
	}

	return c.Stores.Try(c.Ctx, mount, 0, func(ctx context.Context) error {
		// If another program has replaced the file, the sync clears its TTL.
		if err := c.Stores.Syncer.SyncNow(ctx, path, false); err != nil {
			return err
		}

		// A removal that has begun continues, even if Try stops waiting for it.
		_, err := removeThrough(c.Ctx, c, r, path, &proto.Remove{Path: string(path)})
		return err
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
	none := int64(0)
	out, err := c.Evaluator.SetAttribute(c.Ctx, r, d.Path, &proto.SetAttribute{Ttl: &none}, func(n *inodestore.Inode) {
		if n.Persist == dfs.Persisted && !n.Pinned {
			c.Blocks.FreeVersion(n)
		}
	})
	return out.Proposal, err
}
