package master

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

var (
	stateTTL     = host.NewProbe("a TTL expires")
	pathSmallTTL = host.NewBuggify("expired TTLs are read one at a time")
)

// ExpireTTLs acts on the next page of expired files. A file that fails is retried in the next pass,
// after all others. It uses the leader's clock, and must not be called concurrently.
func (l *leadership) expireTTLs() {
	due, next, err := l.m.machine.DueTTLs(l.m.h.Now(), l.ttlCursor, pathSmallTTL.Bound(l.m.h, ttlStep, 1))
	if err != nil {
		l.m.log.Warn("cannot list expired TTLs", "error", err)
		return
	}
	l.ttlCursor = next
	for _, d := range due {
		stateTTL.Reached(l.m.h)
		if err := l.expireTTL(d); err != nil && l.ctx.Err() == nil {
			l.m.log.Warn("TTL action failed; will retry", "path", d.Path, "action", d.Action.String(), "error", err)
		}
	}
}

// expireTTL applies a file's TTL action, provided that the same file is still at its path and still
// expired.
func (l *leadership) expireTTL(d namespace.Due) error {
	r := l.own()
	r.OnlyIf = func(n *inodestore.Inode) bool { return n.ID == d.Inode.ID && namespace.Expired(n, l.m.h.Now()) }
	mount, _ := l.m.machine.Mounts().Resolve(d.Path)
	var err error
	if d.Action == dfs.TTLDelete && (mount == nil || !mount.ReadOnly) {
		// In a read-only mount, only the cached copies can go.
		_, err = l.remove(l.ctx, r, d.Path, &proto.Remove{Path: string(d.Path)})
	} else {
		err = l.spendTTL(r, d)
	}
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) {
		return nil
	}
	return err
}

// freeExpired clears a file's TTL and frees its cached copies, unless it is pinned or unpersisted.
func (l *leadership) spendTTL(r namespace.Request, d namespace.Due) error {
	none := int64(0)
	out, err := l.e.SetAttribute(l.ctx, r, d.Path, &proto.SetAttribute{Ttl: &none}, func(n *inodestore.Inode) {
		if n.Persist == dfs.Persisted && !n.Pinned {
			l.dropCopies(n)
		}
	})
	if err != nil {
		return err
	}
	return out.Proposal.Wait(l.ctx)
}
