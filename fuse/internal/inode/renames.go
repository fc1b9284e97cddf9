package inode

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// pendingRename is a rename or unlink that the cluster may have executed, but the table does not
// show yet.
type pendingRename struct {
	names []Dentry
	done  host.Event
}

// BeginRename must be called before the RPC of a rename or unlink that changes the given names, and
// end after the table has been updated. It never blocks. See SettledPath.
func (t *Table) BeginRename(names ...Dentry) (end func()) {
	r := &pendingRename{names: names, done: t.host.NewEvent()}
	t.mu.Lock()
	t.renames = append(t.renames, r)
	t.mu.Unlock()

	return func() {
		t.mu.Lock()
		t.renames = slices.DeleteFunc(t.renames, func(other *pendingRename) bool { return other == r })
		t.mu.Unlock()
		r.done.Set()
	}
}

// SettledPath returns n's path, or "" if n has none. It first waits for this mount's renames and
// unlinks in flight that can change the path. It ignores the others, whose under store may hang.
func (t *Table) SettledPath(n *Node) dfs.Path {
	var awaited []host.Event
	t.mu.Lock()
	for _, r := range t.renames {
		if r.affects(n.current()) {
			awaited = append(awaited, r.done)
		}
	}
	t.mu.Unlock()

	for _, done := range awaited {
		_ = done.Wait(context.Background()) // The rename's own RPC bounds the wait.
	}

	path, _ := t.Path(n)
	return path
}

// affects reports whether r can change the path of n. The table's mutex is held.
func (r *pendingRename) affects(n *Node) bool {
	for l := n.link; l.parent != nil; l = l.parent.link {
		if slices.Contains(r.names, l.dentry()) {
			return true
		}
	}
	return false
}
