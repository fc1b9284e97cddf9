package persister

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/commit"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

var probeLatePersist = host.NewProbe("a stale persist result is discarded")

// maxUncheckedBytes is the largest file for which a recent listing replaces the lookup of its name.
// If the commit then finds a rival, the file is uploaded again.
const maxUncheckedBytes = 256 << 10

// Report processes a worker's persist results in the background. It never blocks, because they
// arrive with a heartbeat. It drops a result beyond twice MaxInFlight, whose file is then
// reassigned when the command times out after Lease.
func (p *Persister) Report(results []*proto.PersistResult) {
	dropped := 0
	for _, res := range results {
		mount := dfs.MountID(res.MountId)
		if !p.addPending(mount) {
			dropped++
			continue
		}

		p.Host.Go("persist-result", func() {
			defer p.removePending(mount)
			if p.results.Acquire(p.Ctx, mount, 1) == nil {
				defer p.results.Release(mount, 1)
				p.finish(res)
			}
		})
	}

	if dropped > 0 {
		p.Log.Warn("too many uploads await their commit; some will be repeated later", "files", dropped)
	}
}

// addPending counts a result for mount, and reports whether there was room for it.
func (p *Persister) addPending(mount dfs.MountID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pendingResults[mount] >= 2*MaxInFlight.On(p.Host) { // Leave room for the results of reissued commands.
		return false
	}
	p.pendingResults[mount]++
	return true
}

func (p *Persister) removePending(mount dfs.MountID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pendingResults[mount]--
	if p.pendingResults[mount] == 0 {
		delete(p.pendingResults, mount)
	}
}

// finish handles one persist result. On success it commits the prepared write. On failure
// it schedules a retry with exponential backoff. Retries never stop, because a full store may get
// space again.
func (p *Persister) finish(res *proto.PersistResult) {
	err := rpc.ErrorFromProto(res.Error)
	if err == nil && res.Prepared == nil {
		err = dfs.Errorf(dfs.InvalidArgument, "persist", res.UfsPath, "the worker's result names no prepared write")
	} else if err == nil {
		err = p.publish(res)
	}
	p.endAttempt(res, err)
}

// endAttempt records the outcome of the attempt to persist the version in res.
func (p *Persister) endAttempt(res *proto.PersistResult, err error) {
	id := dfs.InodeID(res.Inode)
	_, n, _ := p.State.PathOf(id)
	superseded := n != nil && n.Persist == dfs.ToBePersisted && n.Version > res.Version

	p.mu.Lock()
	defer p.mu.Unlock()

	state := p.attempts[id]
	if state == nil || state.version != res.Version {
		return // The result is for an older version.
	}

	state.worker = "" // The file no longer counts toward MaxInFlight.
	if superseded {
		return // Schedule continues with the newer version.
	}
	if err == nil {
		delete(p.attempts, id)
		return
	}

	state.failures++
	state.problem = err.Error()
	state.outage = ufs.IsOutage(err)
	state.rival, _ = errors.AsType[*rivalError](err)
	backoff := min(persistBackoffMin<<min(state.failures-1, 10), persistBackoffMax)
	state.until = p.Host.Now().Add(backoff)
	p.Log.Warn("cannot persist a file; will retry", "inode", res.Inode, "path", res.UfsPath, "failures",
		state.failures, "error", err)
}

// publish commits the write that a worker has prepared, and marks the file persisted. If the file
// has changed since the PERSIST command, it discards the write instead.
func (p *Persister) publish(res *proto.PersistResult) error {
	path, err := p.pathOf(res)
	if path == "" {
		return err // Without an error, the store was unmounted and must not be changed.
	}

	// Ask the store before locking, so that its outage does not keep clients from the file.
	var seen *ufs.Entry
	if n, err := p.Evaluator.CheckPersisted(path, dfs.InodeID(res.Inode), res.Version); err == nil {
		if writer, err := p.DeferredRequest(n.Writer); err == nil {
			p.stores.RefreshAncestors(p.Ctx, &writer, path)
		}

		if n.Unpublished && n.Length <= maxUncheckedBytes && p.stores.IsListed(path.Parent(), time.Time{}) {
			seen = &ufs.Entry{} // The condition of the commit finds a rival.
		} else {
			seen, err = p.lookUp(path, res)
			if err != nil {
				return err
			}
		}
	}

	lock, err := p.Evaluator.LockForCommit(p.Ctx, path)
	if err != nil {
		return err
	}
	defer lock.Unlock()
	return p.publishLocked(lock, res, seen, false)
}

// lookUp is find for the path of res. After an error it discards the prepared write.
func (p *Persister) lookUp(path dfs.Path, res *proto.PersistResult) (*ufs.Entry, error) {
	ctx, cancel := p.Host.WithTimeout(p.Ctx, understore.OperationTimeout)
	defer cancel()

	at, err := p.stores.Locate(ctx, path)
	if err != nil || at.Store == nil {
		return nil, err
	}

	e, err := find(ctx, at)
	if err != nil {
		p.commits.Discard(writeOf(res, at))
	}
	return e, dfs.Wrap(err, "persist", string(path))
}

// find returns the store's entry at a location. It has no name if there is none.
func find(ctx context.Context, at understore.Location) (*ufs.Entry, error) {
	e, err := ufs.StatAs(ctx, at.Store, at.Rel, false)
	if understore.IsAbsent(err) {
		return &ufs.Entry{}, nil
	}
	return &e, err
}

func writeOf(res *proto.PersistResult, at understore.Location) commit.Write {
	return commit.Write{
		Prepared: res.Prepared, File: dfs.FileVersion{Inode: dfs.InodeID(res.Inode), Version: res.Version},
		Length: res.Length, At: at,
	}
}

func (p *Persister) pathOf(res *proto.PersistResult) (dfs.Path, error) {
	mount := p.State.Mounts().ByID(dfs.MountID(res.MountId))
	if mount == nil {
		return "", nil
	}
	return dfs.ParsePath(string(mount.Path) + "/" + res.UfsPath)
}

// Recover locks the paths of the files that an earlier leader was committing, and continues those
// commits in the background. Call it before serving requests, and after the executor's Recover.
func (p *Persister) Recover(ctx context.Context) error {
	intents, err := p.State.PersistIntents()
	for _, res := range intents {
		atOnce, cancel := p.Host.WithCancel(ctx)
		cancel() // The old leader held all these locks together, so they cannot conflict.

		var lock *namespace.PathLock
		if path, _ := p.pathOf(res); path != "" {
			lock, _ = p.Evaluator.LockForCommit(atOnce, path)
		}
		if lock == nil {
			p.Evaluator.DropPersistIntent(ctx, nil, dfs.InodeID(res.Inode))
			continue
		}

		p.Go("resume-persist", func() {
			defer lock.Unlock()
			_ = p.publishLocked(lock, res, nil, true) // After an error the file stays in the queue.
		})
	}
	return err
}

// publishLocked is publish under the path lock. seen is a recent result of find, or nil. resumed is
// set if an intent exists.
func (p *Persister) publishLocked(
	lock *namespace.PathLock, res *proto.PersistResult, seen *ufs.Entry, resumed bool,
) error {
	path := lock.Paths()[0]
	id := dfs.InodeID(res.Inode)
	ctx, cancel := p.Host.WithTimeout(p.Ctx, understore.OperationTimeout+ufs.CommitTime(res.Length))
	defer cancel()
	defer func() {
		if p.Ctx.Err() == nil { // Otherwise the next leader continues.
			p.Evaluator.DropPersistIntent(p.Ctx, lock, id)
		}
	}()

	at, err := p.stores.Locate(ctx, path)
	if err != nil || at.Store == nil {
		return err
	}

	write := writeOf(res, at)
	write.Resumed = resumed
	write.Yield = lock.Wanted // A client must be able to change the file while its store hangs.
	n, err := p.stillQueued(ctx, path, res)
	if n == nil {
		p.commits.Discard(write)
		return p.giveUp(lock, write, err)
	}

	if !bytes.Equal(res.Properties, n.Xattr[dfs.PropertiesXattr]) {
		p.commits.Discard(write)
		return p.giveUp(lock, write,
			dfs.Errorf(dfs.Conflict, "persist", string(path), "its properties have changed: it will be uploaded again"))
	}

	k, err := p.commits.Begin(ctx, write)
	if err != nil {
		return err
	}
	defer k.Close()

	res.Prepared.Fingerprint = k.Fingerprint
	entry, err := p.install(ctx, lock, at, k, res, n, seen)
	switch {
	case k.MayBeStored: // Whatever the store has at this path may be this file from now on.
		return errors.Join(err, p.Evaluator.SetUnpublished(p.Ctx, lock, path, id, false))
	case dfs.IsKind(err, dfs.AlreadyExists):
		return p.conflict(lock, at, n, entry)
	case err != nil:
		return dfs.Wrap(err, "persist", string(path))
	}

	if err := p.Evaluator.SetPersisted(p.Ctx, lock, path, id, res.Version, entry); dfs.IsKind(err, dfs.Stale) {
		// A newer version was completed meanwhile. It replaces this one.
		return p.Evaluator.SetUnpublished(p.Ctx, lock, path, id, false)
	} else if err != nil {
		return err
	}

	p.blocks.Send(n, res.Version, persistedCommand(res))
	return nil
}

// giveUp returns err, the reason why w is not committed. If an earlier leader may have committed
// it, it first records that the store may have the file.
func (p *Persister) giveUp(lock *namespace.PathLock, w commit.Write, err error) error {
	if !w.Resumed {
		return err
	}
	return errors.Join(err, p.Evaluator.SetUnpublished(p.Ctx, lock, lock.Paths()[0], w.File.Inode, false))
}

// stillQueued returns the file at path if it still waits for the version in res, and otherwise nil.
func (p *Persister) stillQueued(
	ctx context.Context, path dfs.Path, res *proto.PersistResult,
) (*inodestore.Inode, error) {
	if err := p.ReadIndex.Wait(ctx); err != nil { // A deposed leader could be unaware of a newer version.
		return nil, err
	}

	n, err := p.Evaluator.CheckPersisted(path, dfs.InodeID(res.Inode), res.Version)
	if dfs.IsKind(err, dfs.Stale) || (err == nil && n.Persist == dfs.Persisted) {
		probeLatePersist.Reached(p.Host)
		if err == nil { // A duplicate result; the worker may evict the file.
			p.blocks.Send(n, res.Version, persistedCommand(res))
		}
		return nil, nil
	}

	if err == nil {
		err = p.State.CheckPersistHold(n.ID) // The command may be from before a restore.
	}
	if err != nil {
		return nil, err
	}
	return n, nil
}

// install commits the file n, and returns its entry in the store. If another program has written to
// the path since n was created or overwritten, install returns AlreadyExists and replaces nothing.
func (p *Persister) install(
	ctx context.Context, lock *namespace.PathLock, at understore.Location, k *commit.Commit,
	res *proto.PersistResult, n *inodestore.Inode, seen *ufs.Entry,
) (_ ufs.Entry, err error) {
	isForeign := func(e *ufs.Entry) bool {
		return (k.Fingerprint == "" || k.Fingerprint != e.Fingerprint) && p.isInTheWay(*e, n, at.Path())
	}
	if seen == nil || isForeign(seen) { // The condition covers any other change since.
		seen, err = find(ctx, at)
		if err != nil {
			k.MayBeStored = k.Resumed()
			return ufs.Entry{}, err
		}
	}

	before := *seen
	condition := ufs.Condition{Absent: before.Name == "", Fingerprint: before.Fingerprint}
	if foreign := isForeign(seen); foreign && !k.Resumed() {
		err := p.Evaluator.Disown(ctx, lock, at.Path(), n, before)
		return before, cmp.Or(err, ufs.ErrExists("persist", at.Rel))
	} else if foreign { // The object may be the earlier leader's commit, which the worker can tell.
		condition = ufs.Condition{Absent: true}
	}

	if before.Name != "" && before.Fingerprint == k.Fingerprint { // An earlier commit has taken effect.
		if err := p.Evaluator.SetUnpublished(ctx, lock, at.Path(), n.ID, false); err != nil {
			return before, err
		}
	}

	if !k.Resumed() { // Otherwise the earlier leader has done this.
		n, err = p.authorize(ctx, lock, at, n, before)
		if err != nil {
			return before, err
		}
	}
	if err := p.Evaluator.LogPersistIntent(ctx, lock, res); err != nil {
		return before, err
	}

	e, err := k.Run(ctx, namespace.PlainAttributes(n), condition)
	if dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.Stale) {
		return e, dfs.Errorf(dfs.Conflict, "persist", at.Rel, "another program has just changed it: it will be retried")
	} else if err != nil {
		return e, err
	}

	if applied, err := at.ApplyAttributes(ctx, n, e); err == nil {
		e = applied // Otherwise the inode records the attributes that the store has.
	}
	return e, nil
}

// authorize checks that the writer of n may still put it in place of the store's entry, which has
// no name if there is none, and creates its ancestors. It returns n with any permissions that were
// changed in the store, which the commit must not undo.
func (p *Persister) authorize(
	ctx context.Context, lock *namespace.PathLock, at understore.Location, n *inodestore.Inode, entry ufs.Entry,
) (*inodestore.Inode, error) {
	var stored *ufs.Entry
	if entry.Name != "" {
		stored = &entry
	}

	writer, err := p.DeferredRequest(n.Writer)
	if err == nil {
		err = p.Evaluator.CheckPersist(writer, at.Path(), stored)
	}
	if err != nil {
		return nil, dfs.Errorf(dfs.KindOf(err), "persist", string(at.Path()),
			"%s: run 'forebay fs persist' on it as a user who may, or remove it", dfs.DetailOf(err))
	}

	if n.Replaces != "" && namespace.AttributesChanged(n, entry) {
		return namespace.AsStored(n, entry), p.Evaluator.SyncAttributes(ctx, lock, at.Path(), entry)
	}
	writer.Lock = lock
	return n, p.stores.PersistAncestors(ctx, &writer, at, at.Path())
}

func persistedCommand(res *proto.PersistResult) *proto.WorkerCommand {
	return &proto.WorkerCommand{Action: proto.WorkerCommand_SET_PERSISTED, Inode: res.Inode, Version: res.Version}
}
