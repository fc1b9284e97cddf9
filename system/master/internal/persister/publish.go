package persister

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

var probeLatePersist = host.NewProbe("a stale persist result is discarded")

var errBeingWritten = errors.New("the file is being written")

// Report processes a worker's persist results in the background. It blocks while maxPersistResults
// are being processed, and fails only if ctx ends. If a result is not processed, its file is
// reassigned when the command times out after Lease.
func (p *Persister) Report(ctx context.Context, results []*proto.PersistResult) error {
	for _, res := range results {
		if err := p.results.Acquire(ctx, 1); err != nil {
			return err
		}
		p.Host.Go("persist-result", func() {
			defer p.results.Release(1)
			p.finish(res)
		})
	}
	return nil
}

// finish handles one persist result. On success it moves the written object into place. On failure
// it schedules a retry with exponential backoff. Retries never stop, because a full store may get
// space again.
func (p *Persister) finish(res *proto.PersistResult) {
	id := dfs.InodeID(res.Inode)
	err := rpc.ErrorFromProto(res.Error)
	if err == nil {
		err = p.publish(res)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	state := p.attempts[id]
	if state == nil || state.version != res.Version {
		return // The result is for an older version.
	}

	if err == nil {
		delete(p.attempts, id)
		return
	}
	if errors.Is(err, errBeingWritten) {
		state.worker, state.until = "", time.Time{}
		return
	}

	state.failures++
	state.worker = ""
	state.problem = err.Error()
	backoff := min(persistBackoffMin<<min(state.failures-1, 10), persistBackoffMax)
	state.until = p.Host.Now().Add(backoff)
	p.Log.Warn("cannot persist a file; will retry", "inode", res.Inode, "path", res.UfsPath, "failures",
		state.failures, "error", err)
}

// publish renames the temporary (staged) object that a worker has written to its file's path, and
// marks the file persisted. If the file has changed since the PERSIST command, it removes the
// object instead.
//
// It confirms leadership under the path lock, because a deposed leader could be unaware of a newer
// version. A crash between the rename and the journal entry leaves the file queued, so the file is
// written again.
func (p *Persister) publish(res *proto.PersistResult) error {
	mount := p.State.Mounts().ByID(dfs.MountID(res.MountId))
	if mount == nil {
		return nil // The store was unmounted and must not be changed.
	}

	if !ufs.IsStaged(res.Staged) {
		return dfs.Errorf(dfs.InvalidArgument, "publish", res.UfsPath,
			"the worker reported %q, which is not a staged object", res.Staged)
	}

	path, err := dfs.ParsePath(string(mount.Path) + "/" + res.UfsPath)
	if err != nil {
		return err
	}

	lock, err := p.Evaluator.LockPaths(p.Ctx, path)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	at, err := p.stores.Locate(p.Ctx, path)
	if err != nil {
		return err
	}

	if err := p.ReadIndex.Wait(p.Ctx); err != nil {
		return err
	}

	staged := at.FindStaged(p.Ctx, res.Staged, at.Rel)
	n, err := p.Evaluator.CheckPersisted(path, dfs.InodeID(res.Inode), res.Version)
	if dfs.IsKind(err, dfs.Stale) || (err == nil && n.Persist == dfs.Persisted) {
		probeLatePersist.Reached(p.Host)
		if err == nil { // A duplicate result; the worker may evict the file.
			p.blocks.Send(n, res.Version, persistedCommand(res))
		}
		return understore.RemoveIfExists(p.Ctx, at.Store, staged)
	}

	if err != nil {
		return err
	}
	if err := p.State.CheckPersistHold(n.ID); err != nil { // The command is from before the restore.
		return cmp.Or(understore.RemoveIfExists(p.Ctx, at.Store, staged), err)
	}
	if n.Writing && understore.AwaitsContent(n) {
		// The open write may be a direct one, which would fail if the empty object took the path.
		return cmp.Or(understore.RemoveIfExists(p.Ctx, at.Store, staged), errBeingWritten)
	}

	entry, err := p.install(lock, at, staged, n)
	if dfs.IsKind(err, dfs.AlreadyExists) {
		return errors.Join(p.conflict(lock, at, n), understore.RemoveIfExists(p.Ctx, at.Store, staged))
	} else if err != nil {
		return err
	}

	if err := p.Evaluator.SetPersisted(p.Ctx, lock, path, dfs.InodeID(res.Inode), res.Version, entry); err != nil {
		return err
	}

	p.blocks.Send(n, res.Version, persistedCommand(res))
	return nil
}

// install renames a temporary object to the under-store path of the file n, and returns the store's
// entry at that path. If another program has written to the path since n was created or
// overwritten, install returns AlreadyExists and replaces nothing.
func (p *Persister) install(
	lock *namespace.PathLock, at understore.Location, staged string, n *inodestore.Inode,
) (ufs.Entry, error) {
	const op = "publish"
	ctx := p.Ctx
	before, err := at.Store.Stat(ctx, at.Rel)
	switch {
	case err == nil && n.Unpublished:
		return before, ufs.ErrExists(op, at.Rel)
	case err == nil && p.State.Outdated(n, at.Path(), before):
		return before, cmp.Or(p.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, true), ufs.ErrExists(op, at.Rel))
	case err != nil && !understore.IsAbsent(err):
		return before, dfs.Wrap(err, op, at.Rel)
	}

	o := ufs.RenameOptions{Replaces: before.Fingerprint}
	if err := p.stores.RenameStaged(ctx, lock, at, staged, n, o); err != nil {
		return before, dfs.Wrap(err, op, at.Rel)
	}

	e, err := at.Store.Stat(ctx, at.Rel)
	if err != nil {
		return e, dfs.Wrap(err, op, at.Rel)
	}
	if e.Size >= 0 && e.Size != n.Length {
		return e, dfs.Errorf(dfs.Unavailable, op, at.Rel, "the store has %d bytes of %d: it will be written again",
			e.Size, n.Length)
	}
	return at.ApplyAttributes(ctx, n, e)
}

// conflict handles an unpersisted file whose under-store path another program has written to. An
// empty file is replaced in the namespace by the store's entry, which loses no data. Any other file
// stays in the persist queue, and the returned error is shown to the operator.
func (p *Persister) conflict(lock *namespace.PathLock, at understore.Location, n *inodestore.Inode) error {
	path := at.Path()
	if n.Length > 0 || n.Writing {
		return dfs.Errorf(dfs.AlreadyExists, "persist", string(path),
			"another program created or changed this path in the under store: "+
				"keep both by renaming this file with 'forebay fs mv', or discard it with 'forebay fs rm'")
	}
	return p.stores.LoadStoredContent(p.Ctx, lock, at, n)
}

func persistedCommand(res *proto.PersistResult) *proto.WorkerCommand {
	return &proto.WorkerCommand{Action: proto.WorkerCommand_SET_PERSISTED, Inode: res.Inode, Version: res.Version}
}
