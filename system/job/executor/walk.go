package executor

import (
	"context"
	"errors"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// errEnough stops a walk early.
var errEnough = errors.New("enough")

// walk visits the entries of one job root in the order of job.Compare. It can resume after any
// path, even one that no longer exists. It takes no locks, so entries that change during the walk
// may or may not be visited.
type walk struct {
	ctx   context.Context
	c     *client.Client
	root  *proto.JobRoot
	opts  []client.StatOption
	last  dfs.Path // the last path to visit, or "" for all
	visit func(*dfs.FileStatus) error
	// denied, if not nil, is called for directories that the job's owner may not list. The walk
	// skips them.
	denied func(dir dfs.Path, err error)
	// unmappable, if not nil, is called with the under-store entries that the walk cannot visit.
	unmappable func(dfs.Unmappable)
	// skip, if not nil, reports whether to skip the entries of a directory.
	skip       func(dir dfs.Path) (bool, error)
	beforePage func() error // called before each page is fetched from the store, if not nil
	prefetcher *prefetcher
}

// listPageEntries is the number of entries in one under-store list response.
const listPageEntries = 1000

// run visits the entries that follow after, or all if after is "". It returns errEnough if it
// stopped early, and NotFound only if the root is missing.
func (w *walk) run(after dfs.Path) error {
	root := dfs.Path(w.root.Path)
	s, err := w.c.Stat(w.ctx, string(root), w.opts...)
	if err != nil {
		return err
	}

	if s.Snapshot != nil && w.root.Pattern != "" { // The leader could not look for the literal name.
		_, err := w.c.Stat(w.ctx, w.root.Pattern)
		if err == nil {
			w.root = &proto.JobRoot{Path: w.root.Pattern}
			return w.run(after)
		} else if !isPermanent(err) {
			return err
		}
	}

	if after == "" {
		if err := w.meet(s); err != nil {
			return err
		}
	}

	if !s.IsDir() {
		return nil
	}
	return w.below(root, after)
}

// meet calls w.visit for s if s matches the root's pattern. It returns errEnough if s is past
// w.last.
func (w *walk) meet(s *dfs.FileStatus) error {
	if w.last != "" && job.Compare(s.Path, w.last) > 0 {
		return errEnough
	}
	if !job.Includes(w.root, s.Path) {
		return nil
	}
	return w.visit(s)
}

// below visits the entries below dir that come later in walk order than the path after. That path
// is either inside dir, or "" to visit all entries.
func (w *walk) below(dir, after dfs.Path) error {
	if w.skip != nil {
		if skip, err := w.skip(dir); skip || err != nil {
			return err
		}
	}

	start := ""
	if after != "" && after != dir {
		start, _, _ = strings.Cut(dir.Relative(after), "/")
		if err := w.resume(dir.Join(start), after); err != nil {
			return err
		}
	}

	if w.beforePage == nil {
		w.beforePage = func() error { return nil }
	}
	if err := w.beforePage(); err != nil {
		return err
	}

	met, opts := 0, w.opts
	if w.prefetcher.take(w.ctx, dir) {
		opts = []client.StatOption{noSync()}
	}

	for s, err := range w.prefetcher.through(w,
		w.c.List(w.ctx, string(dir),
			append(listOptions(opts), client.WithResumeAfter(start), client.WithUnmappable(w.unmappable))...)) {
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			return nil
		}

		if dfs.IsKind(err, dfs.PermissionDenied) && string(dir) != w.root.Path {
			if w.denied != nil {
				w.denied(dir, err)
			}
			return nil
		}

		if err != nil {
			return err
		}

		met++
		if met%listPageEntries == 0 {
			if err := w.beforePage(); err != nil {
				return err
			}
		}

		// A store's own .snapshot directory must not lead the walk into dataset snapshots.
		if !job.MayContain(w.root, s.Path) || (snapshot.IsRoot(s) && string(dir) != w.root.Path) {
			continue
		}
		if err := w.meet(s); err != nil {
			return err
		}

		if s.IsDir() {
			if err := w.below(s.Path, ""); err != nil {
				return err
			}
		}
	}
	return nil
}

// resume continues the walk inside the directory entry, which is the last visited path (after) or
// one of its ancestors. The directory may since have been removed or replaced by a file.
func (w *walk) resume(entry, after dfs.Path) error {
	s, err := w.c.Stat(w.ctx, string(entry), w.opts...)
	switch {
	case dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory):
		return nil
	case err != nil:
		return err
	case !s.IsDir() || !job.MayContain(w.root, entry):
		return nil
	}
	return w.below(entry, after)
}

// listOptions converts options of Stat for a call of List.
func listOptions(opts []client.StatOption) (converted []client.ListOption) {
	for _, o := range opts {
		converted = append(converted, o)
	}
	return converted
}
