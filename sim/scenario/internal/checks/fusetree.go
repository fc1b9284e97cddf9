package checks

import (
	"bytes"
	"context"
	"path"
	"slices"

	"github.com/forebay/forebay/fuse/detached"
	"github.com/forebay/forebay/sim/oracle/filetree"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// checkTree compares the cluster and the under store with the model of a tree. Its listings sync
// with the store, which brings back any object that a removal or a rename has left there.
func (j *Final) checkTree(tree *filetree.Tree) {
	for _, dir := range tree.Paths() {
		if tree.Get(dir).IsDir() && tree.IsKnown(dir) {
			j.request(func(ctx context.Context) error { return j.checkTreeDir(ctx, tree, dir) })
		}
	}
}

func (j *Final) checkTreeDir(ctx context.Context, tree *filetree.Tree, dir string) error {
	missing := tree.Names(dir)
	for s, err := range j.Client.List(ctx, string(state.FUSEPath(dir)), client.WithSyncInterval(0)) {
		if dfs.IsKind(err, dfs.NotFound) {
			j.Run.Violations.Report("posix", "the directory %q is lost in the end", dir)
		}
		if err != nil {
			return err
		}

		name := detached.KernelName(s.Name)
		missing = slices.DeleteFunc(missing, func(other string) bool { return other == name })
		if p := path.Join(dir, name); tree.IsKnown(p) {
			if err := j.checkTreeEntry(ctx, p, tree.Get(p), s); err != nil {
				return err
			}
		}
	}

	for _, name := range missing {
		p := path.Join(dir, name)
		unflushed := tree.Get(p).IsFile() && !tree.Get(p).Stored
		if tree.IsKnown(p) && !(unflushed && j.Run.MayHaveLostNewFile()) {
			j.Run.Violations.Report("posix", "%q is lost in the end", p)
		}
	}
	return nil
}

func (j *Final) checkTreeEntry(ctx context.Context, p string, want *filetree.Node, s *dfs.FileStatus) error {
	report := func(problem string) { j.Run.Violations.Report("posix", "%q %s in the end", p, problem) }
	switch {
	case want == nil:
		report("should not exist, but does")
	case s.IsDir() != want.IsDir() || s.Mode&0o777 != want.Mode&0o777:
		report("has another type or mode")
	case !want.Dirty && !want.ModTime.IsZero() && want.IsFile() && !s.ModTime.Equal(want.ModTime):
		report("has another mtime")
	}

	if !want.IsFile() || want.Dirty {
		return nil
	}

	got, err := j.Client.ReadFile(ctx, string(s.Path))
	if err == nil && !bytes.Equal(got, want.Data) {
		report("has another content")
	}
	if want.Stored && !j.Run.Cluster.Store.Holds(state.StorePath(s.Path), want.Data) {
		report("is not in the under store")
	}
	return err
}
