package understore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/metasync"
)

// Before a path is created, the leader looks for it in the under store, in case another program has
// created it there. In an object store that costs two requests and a round trip. So the leader does
// not ask about a directory that it has just created or listed, and it lists a directory once the
// lookups in it have paid for that; see demand. An object that has appeared since is still never
// overwritten, because the write of a new file is conditional.

// listingLifetime is how long a listing replaces those lookups, unless the mount's sync interval is
// shorter.
const listingLifetime = 10 * time.Second

// JustListed reports whether a new name in dir needs no lookup. It does not block.
func (m *Manager) JustListed(dir dfs.Path) bool {
	q, ok := m.listingQuery(dir)
	if !ok || m.Syncer.Validity(q).Due() {
		return false
	}
	n, _, _, _ := m.State.Peek(dir)
	return n != nil && n.Loaded
}

// listingQuery returns the query for a listing of dir that replaces lookups, or false if none can.
func (m *Manager) listingQuery(dir dfs.Path) (metasync.Query, bool) {
	mount, _ := m.State.Mounts().Resolve(dir)
	if mount == nil || mount.POSIX || mount.Interval() <= 0 {
		return metasync.Query{}, false
	}
	return metasync.Query{Path: dir, Children: true, Interval: min(mount.Interval(), listingLifetime)}, true
}

// DiscoverNew is like Discover, but may rely on a recent listing of p's directory. checked reports
// that the namespace now shows what the under store has at p, or had at that listing.
func (m *Manager) DiscoverNew(ctx context.Context, p dfs.Path) (checked bool, err error) {
	if m.JustListed(p.Parent()) {
		return true, nil
	}

	mount, _ := m.State.Mounts().Resolve(p)
	q, listable := m.listingQuery(p.Parent())
	if !listable || mount == nil || p == mount.Path || m.hung(mount.ID) {
		return m.Discover(ctx, p)
	}

	if dir, _, _, _ := m.State.Peek(q.Path); dir != nil && dir.IsDir() && dir.Persist != dfs.Persisted {
		// The store hardly has anything there, so a listing costs no more than a lookup.
		list := func(ctx context.Context) error { return m.SyncChildren(ctx, q.Path) }
		if m.Try(ctx, mount, StaleReadLimit, list) == nil && m.JustListed(q.Path) {
			return true, nil
		}
	} else {
		m.listingFor(ctx, metasync.Query{Path: p, Interval: q.Interval}, mount) // It serves the next creates.
	}
	return m.Discover(ctx, p)
}
