package executor

import (
	"context"
	"errors"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// errEnough ends a walk that has come far enough.
var errEnough = errors.New("enough")

// walk goes through what one root of a job means, in the order of job.Compare. It can begin behind any path, whether that is
// there still or not, and keeps one page of entries for each level.
// Nothing is locked meanwhile. An entry that stays where it is, is visited once; one that comes, goes or is renamed
// during the walk may be visited or not.
type walk struct {
	ctx   context.Context
	c     *client.Client
	root  *proto.JobRoot
	opts  []client.Option
	last  dfs.Path // it ends behind this; "": with the tree
	visit func(*dfs.FileStatus) error
	// closed is told of directories that the job's owner may not list; the walk goes on behind them. nil: nobody wants to know.
	closed func(dir dfs.Path, err error)
	// unmappable, if not nil, is called with the under-store entries that the walk cannot visit.
	unmappable func(dfs.Unmappable)
	asks       func() error // before each page of entries that an under store is asked for; nil: it is not asked
	ahead      *ahead
}

// listPageEntries is how many entries an under store lists in one request.
const listPageEntries = 1000

// run visits what comes behind after; "" is the beginning. errEnough says that visit, or last, has ended it.
// NotFound: the root is not there. Below it nothing that goes away is an error.
func (w *walk) run(after dfs.Path) error {
	root := dfs.Path(w.root.Path)
	s, err := w.c.Stat(w.ctx, root, w.opts...)
	if err != nil {
		return err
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

// meet visits one entry if the job is about it.
func (w *walk) meet(s *dfs.FileStatus) error {
	if w.last != "" && job.Compare(s.Path, w.last) > 0 {
		return errEnough
	}
	if !job.Takes(w.root, s.Path) {
		return nil
	}
	return w.visit(s)
}

// below visits what lies below dir and behind after, which lies below dir too, or is "". A directory that was removed
// meanwhile has nothing.
// The listing begins behind the entry that after leads through; what is left in that one comes before it, by resume.
func (w *walk) below(dir, after dfs.Path) error {
	start := ""
	if after != "" && after != dir {
		start, _, _ = strings.Cut(dir.Relative(after), "/")
		if err := w.resume(dir.Join(start), after); err != nil {
			return err
		}
	}
	if w.asks == nil {
		w.asks = func() error { return nil }
	}
	if err := w.asks(); err != nil {
		return err
	}
	met, opts := 0, w.opts
	if w.ahead.take(w.ctx, dir) {
		opts = asKnown
	}
	for s, err := range w.ahead.through(w, w.c.List(w.ctx, dir, append([]client.Option{client.WithStartAfter(start), client.WithUnmappable(w.unmappable)}, opts...)...)) {
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			return nil
		}
		if dfs.IsKind(err, dfs.PermissionDenied) && string(dir) != w.root.Path {
			if w.closed != nil {
				w.closed(dir, err)
			}
			return nil
		}
		if err != nil {
			return err
		}
		if met++; met%listPageEntries == 0 {
			if err := w.asks(); err != nil {
				return err
			}
		}
		if !job.Enters(w.root, s.Path) {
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

// resume goes on in the entry that after is, or lies in: it was visited itself.
// What was a directory when it was listed may be gone, or a file by now: then nothing is left of it to visit.
func (w *walk) resume(entry, after dfs.Path) error {
	s, err := w.c.Stat(w.ctx, entry, w.opts...)
	switch {
	case dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory):
		return nil
	case err != nil:
		return err
	case !s.IsDir() || !job.Enters(w.root, entry):
		return nil
	}
	return w.below(entry, after)
}
