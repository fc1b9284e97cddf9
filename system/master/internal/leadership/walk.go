package leadership

import (
	"context"
	"errors"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// walkPage is the number of entries that a walk reads at a time.
var walkPage = host.NewLimit("leadership.walkPage", 512, 1)

// ErrSkip makes a walk omit the descendants of the entry whose visit returns it.
var ErrSkip = errors.New("skip the descendants")

// Walk calls visit for p and each of its descendants in the namespace, parents first. It does not
// load anything from the under store. It stops at the first error.
//
// Walk holds no lock between pages, so visit may change the tree. Entries that are added or removed
// concurrently may or may not be visited.
func (e *Epoch) Walk(ctx context.Context, p dfs.Path, visit func(dfs.Path, *inodestore.Inode) error) error {
	return e.WalkPart(ctx, p, Walk{}, visit)
}

// WalkWithParents is like Walk, and also passes each entry's directory. p must not be the root.
func (e *Epoch) WalkWithParents(
	ctx context.Context, p dfs.Path, visit func(p dfs.Path, parent, n *inodestore.Inode) error,
) error {
	_, top, _, err := e.State.Peek(p)
	if err != nil {
		return err
	}

	ancestors := []*inodestore.Inode{top}
	return e.Walk(ctx, p, func(at dfs.Path, n *inodestore.Inode) error {
		level := at.Depth() - p.Depth()
		ancestors = append(ancestors[:level+1], n)
		return visit(at, ancestors[level], n)
	})
}

// Walk selects a part of a tree. The zero value selects all of it.
type Walk struct {
	// After, if it is in the tree, resumes a walk that has visited this path. The path need not
	// exist.
	After dfs.Path
	// Descend, if not nil, reports whether to visit the entries of a directory with the given
	// usage.
	Descend func(namespace.Usage) bool
}

// WalkPart is Walk for a part of the tree.
func (e *Epoch) WalkPart(ctx context.Context, p dfs.Path, w Walk, visit func(dfs.Path, *inodestore.Inode) error) error {
	n, _, _, err := e.State.Peek(p)
	if err != nil {
		return err
	}
	if n == nil {
		return dfs.Errorf(dfs.NotFound, "walk", string(p), "no such file or directory")
	}
	return e.walkFrom(ctx, p, n, w, visit)
}

// walkFrom walks the tree of n, whose path was p when its parent was listed. A directory that has
// been renamed or removed since is still walked under its old path.
func (e *Epoch) walkFrom(
	ctx context.Context, p dfs.Path, n *inodestore.Inode, w Walk, visit func(dfs.Path, *inodestore.Inode) error,
) error {
	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, "walk", string(p))
	}

	store := e.State.Store()
	after := ""
	if w.After != "" && p.Contains(w.After) {
		after, _, _ = strings.Cut(p.Relative(w.After), "/")
	} else if err := visit(p, n); errors.Is(err, ErrSkip) {
		return nil
	} else if err != nil {
		return err
	}

	if !n.IsDir() {
		return nil
	}

	if w.Descend != nil {
		if usage, err := namespace.UsageOf(store, n); err != nil || !w.Descend(usage) {
			return err
		}
	}

	var page []*inodestore.Inode
	if after != "" {
		if child, err := store.Child(n.ID, after); err != nil {
			return err
		} else if child != nil {
			page = append(page, child)
		}
	}

	for more := true; more; page = page[:0] {
		err := store.List(n.ID, after, func(child *inodestore.Inode) bool {
			page = append(page, child)
			return len(page) < walkPage.On(e.Host)
		})
		if err != nil {
			return err
		}

		more = len(page) >= walkPage.On(e.Host)
		for _, child := range page {
			after = child.Name
			if err := e.walkFrom(ctx, p.Join(child.Name), child, w, visit); err != nil {
				return err
			}
		}
	}
	return nil
}
