package ops

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

var probeBatchRemoved = host.NewProbe("files are removed in a batch")

// removeFiles implements proto.RemoveFiles, with one lock, one intent and one request to the store.
// It leaves every unusual file to a Remove of its own, which also reports its error.
func removeFiles(
	ctx context.Context, c *call, r namespace.Request, dir dfs.Path, op *proto.RemoveFiles,
) (*proto.Result, error) {
	versions := map[dfs.Path]*proto.RemovedFile{}
	var paths []dfs.Path
	for _, f := range op.Files {
		p, err := dfs.ParsePath(f.Path)
		if err != nil || !dir.Contains(p) || f.Inode == 0 || versions[p] != nil {
			return nil, dfs.Errorf(dfs.InvalidArgument, "remove", f.Path,
				"a batch must name each file once, with its inode and a path below %s", dir)
		}
		versions[p], paths = f, append(paths, p)
	}
	if len(paths) == 0 || len(paths) > ufs.RemoveBatchFiles {
		return nil, dfs.Errorf(dfs.InvalidArgument, "remove", string(dir), "a batch has 1 to %d files",
			ufs.RemoveBatchFiles)
	}

	slices.Sort(paths)
	locked := func(r namespace.Request) (*proto.Result, error) { return removeFilesLocked(ctx, c, r, dir, versions) }
	if r.Lock != nil { // A new leader is resuming the intent.
		return locked(r)
	}
	return c.withLock(ctx, r, locked, paths...)
}

// removeFilesLocked is removeFiles under a lock on the paths of versions.
func removeFilesLocked(
	ctx context.Context, c *call, r namespace.Request, dir dfs.Path, versions map[dfs.Path]*proto.RemovedFile,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	at, err := c.Stores.Locate(ctx, dir)
	if err != nil {
		return nil, err
	}

	attempted := r.Subject.Began
	if attempted.IsZero() {
		r.Subject.Began = c.Host.Now()
	}

	var failure error
	files := plainRemovals(c, r, at, versions, attempted)
	if len(files) > 0 {
		probeBatchRemoved.Reached(c.Host)
		failure = c.changeStore(ctx, &r, func() error { return ufs.RemoveFiles(ctx, at.Store, files) })
	}

	// Only the last entry has the mutation's result, and ends its intent.
	each := r
	each.Session, each.Sequence, each.HasIntent = 0, 0, false
	var removed int64
	for _, f := range files {
		if !f.Done {
			continue
		}

		p := at.Mount.Path.Join(f.Path)
		if _, err := c.Evaluator.Remove(ctx, each, p, &proto.Remove{File: true}, c.Blocks.FreeFile); err != nil {
			return nil, err
		}
		removed++
	}

	if failure != nil {
		return nil, dfs.Wrap(failure, "remove from the under store", string(dir))
	}
	return c.reply(ctx, string(dir))(c.Evaluator.AcknowledgeCount(ctx, r, removed))
}

// plainRemovals returns the removals of those locked paths that r may remove, and that have the
// given versions of persisted files in the object store at a location.
func plainRemovals(
	c *call, r namespace.Request, at understore.Location, versions map[dfs.Path]*proto.RemovedFile,
	attempted time.Time,
) (files []ufs.Removal) {
	if at.Store == nil || at.Mount.POSIX {
		return nil
	}

	for _, p := range r.Lock.Paths() {
		if mount, _ := c.State.Mounts().Resolve(p); mount == nil || mount.ID != at.Mount.ID {
			continue
		}

		onlyVersion(&r, versions[p].Inode, versions[p].Version)
		n, err := c.Evaluator.CheckRemove(r, p, &proto.Remove{File: true})
		if err == nil && n.Persist == dfs.Persisted && !c.Stores.Unverified(p, false) {
			files = append(files, removalOf(at.Mount, p, n, attempted))
		}
	}
	return files
}
