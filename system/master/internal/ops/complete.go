package ops

import (
	"cmp"
	"context"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/commit"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// How often an unconditional write may lose the race against other programs, and may wait two
// seconds for a file's lock.
const (
	maxCommitRaces = 64
	maxLockWaits   = 4
)

// completeFile publishes the version that the caller was writing.
func completeFile(ctx context.Context, c *call, r namespace.Request, op *proto.CompleteFile) (*proto.Result, error) {
	if p, err := dfs.ParsePath(op.Path); err == nil && !c.Stores.OutsideMounts(p) {
		defer c.Stores.NoteWrite(p)
	}

	if op.Prepared == nil {
		return c.reply(ctx, op.Path)(c.Evaluator.Complete(ctx, r, op, c.Blocks.OnComplete(op)))
	}
	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	if r.Lock != nil { // A new leader is resuming the intent.
		return completeLocked(ctx, c, r, r.Lock.Paths()[0], op)
	}

	if err := c.awaitFilesBeforeWrite(ctx, r, op); err != nil {
		return nil, err
	}

	op = protobuf.CloneOf(op)
	op.Prepared.Fingerprint = ""
	if err := makeParentsOfWrite(ctx, c, r, op); err != nil {
		return nil, err
	}

	p, lock, err := lockOpenFile(ctx, c, op)
	if err != nil {
		return nil, err
	}

	r.Lock = lock
	res, err := completeLocked(ctx, c, r, p, op)
	c.unlock(r)

	if k := dfs.KindOf(err); err != nil && (k == dfs.Stale || k == dfs.AlreadyExists || k == dfs.Unknown) {
		c.Stores.SyncIfReachable(ctx, p, p) // Let the next read find what the store has.
	}
	return res, err
}

// abandonFile ends a write without publishing it.
func abandonFile(ctx context.Context, c *call, r namespace.Request, op *proto.AbandonFile) (*proto.Result, error) {
	out, err := c.Evaluator.Abandon(ctx, r, op)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, out.Proposal, emptyReply)
}

// makeParentsOfWrite creates the missing ancestors of an atomic write in a POSIX store, so that
// they get the writer's ownership. It does nothing for a write that is going to be refused.
func makeParentsOfWrite(ctx context.Context, c *call, r namespace.Request, op *proto.CompleteFile) error {
	p, _, err := c.State.PathOfVersion(namespace.VersionWritten(op))
	if err != nil {
		return nil
	}

	if mount, _ := c.State.Mounts().Resolve(p); mount == nil || !mount.POSIX {
		return nil
	}

	c.Stores.RefreshAncestors(ctx, &r, p)
	plan, err := c.Evaluator.CheckComplete(r, p, op)
	if err != nil {
		return nil
	}
	return makeMissingParents(ctx, c, r, p, plan.Parents())
}

// lockOpenFile locks and returns the current path of the file that op completes, following renames
// that happen while it waits. If the file is gone, it locks the path at which it was written.
func lockOpenFile(ctx context.Context, c *call, op *proto.CompleteFile) (dfs.Path, *namespace.PathLock, error) {
	find := func() (dfs.Path, error) {
		p, _, err := c.State.PathOfVersion(namespace.VersionWritten(op))
		if dfs.IsKind(err, dfs.NotFound) {
			return dfs.ParsePath(op.Path)
		}
		return p, err
	}

	for {
		p, err := find()
		if err != nil {
			return "", nil, err
		}

		lock, err := c.Evaluator.LockForCommit(ctx, p)
		if err != nil {
			return "", nil, err
		}

		now, err := find()
		if err == nil && now == p {
			return p, lock, nil
		}
		lock.Unlock()

		if err != nil {
			return "", nil, err
		}
	}
}

// completeLocked commits a prepared write to the under store, and then publishes it at p. Package
// commit describes the protocol.
func completeLocked(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CompleteFile,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	plan, refusal := c.Evaluator.CheckComplete(r, p, op)
	if n := plan.Replaced; refusal == nil && n != nil && n.Unpublished && n.Version > 0 {
		refusal = c.Stores.CheckNewName(&r, n, p)
	}
	if refusal != nil && r.HasIntent {
		refusal = commit.ErrOutcomeUnknown(string(p), refusal)
	}

	at, err := c.Stores.Locate(ctx, p)
	if err == nil && at.Store == nil {
		err = dfs.Errorf(dfs.Conflict, "complete", string(p),
			"the under store was unmounted during the write: mount it and write the file again")
	}
	if err != nil {
		return nil, cmp.Or(refusal, err)
	}

	write := commit.Write{
		Prepared: op.Prepared, File: namespace.VersionWritten(op), Length: op.Length, At: at, Resumed: r.HasIntent,
		// A FUSE mount's conditions only detect other content, so the same bytes are good enough.
		Contended:  (plan.Conditional || plan.Exclusive) && op.WrittenTime == 0,
		AtMostOnce: at.Mount.Interval() == 0, // Such a mount is linearizable with other programs.
	}

	if refusal != nil {
		c.Commits.Discard(write)
		if r.HasIntent {
			n, _, _, _ := c.State.Peek(p)
			keepPersistable(c, r.Lock, p, n)
		}
		return nil, refusal
	}

	k, err := c.Commits.Begin(ctx, write)
	if err != nil {
		return nil, dfs.Wrap(err, "complete", string(p))
	}
	defer k.Close()

	op.Prepared.Fingerprint = k.Fingerprint
	r.Operation = &proto.Operation{Kind: &proto.Operation_CompleteFile{CompleteFile: op}}
	began := c.Host.Now()
	var entry ufs.Entry
	err = c.changeStore(ctx, &r, func() (err error) {
		if err := c.Stores.PersistAncestors(ctx, &r, at, p); err != nil {
			return err
		}
		entry, err = commitVersion(ctx, c, &r, k, at, plan)
		return err
	})

	if k.MayBeStored {
		noteUnconfirmed(c, r.Lock, p, plan, op.Length)
	} else if dfs.IsKind(err, dfs.StoreUnavailable) {
		k.Keep()
	}
	if err != nil {
		return nil, dfs.Wrap(err, "complete", string(p))
	}

	if plan.File.Persist != dfs.Persisted {
		// A chmod or chown has not reached the store, where the file may have replaced an older
		// one. After an error, the inode records the attributes that the store has.
		if applied, err := at.ApplyAttributes(ctx, namespace.AfterOverwrite(&r, plan.File), entry); err == nil {
			entry = applied
		}
	}

	isNew := plan.File.Persist != dfs.Persisted && r.Overwritten == nil && !k.Resumed()
	if isNew && !at.Mount.POSIX && at.Mount.Interval() != 0 {
		if expected, _ := plan.Condition(at.Path()); expected.Absent {
			c.written.add(plan.File.ID, entry, c.Host.Now())
		}
	}

	r.Stored = &entry
	c.Stores.Syncer.MarkSynced(metasync.Target{Path: p}, began)
	out, err := c.Evaluator.Complete(ctx, r, op, c.Blocks.OnComplete(op))
	if err != nil && !dfs.KindOf(err).Retryable() { // The write was abandoned meanwhile, for example.
		noteUnconfirmed(c, r.Lock, p, plan, op.Length)
		err = commit.ErrOutcomeUnknown(string(p), err)
	}

	res, err := c.reply(ctx, string(p))(out, err)
	if err == nil && k.Resumed() {
		c.Stores.Resync(ctx, r.Lock, p)
	}
	return res, err
}

// noteUnconfirmed is called when a write has failed but may be in the under store.
func noteUnconfirmed(c *call, lock *namespace.PathLock, p dfs.Path, plan namespace.Completion, length int64) {
	keepPersistable(c, lock, p, plan.Replaced)
	if n := plan.Replaced; n == nil || !namespace.MayBeInStore(n) {
		_ = c.Evaluator.ExpectObject(c.Ctx, lock, p, plan.File, length, c.Host.Now()) // The epoch may have ended.
	}
}

// keepPersistable is called when a write over the file n, which may be nil, has failed but may be
// in the under store. If n is not persisted yet, it must not take that object for another
// program's. An empty file yields to any object, but keeps its permissions only for its own.
func keepPersistable(c *call, lock *namespace.PathLock, p dfs.Path, n *inodestore.Inode) {
	switch { // The calls fail only if the epoch has ended.
	case n == nil || n.Persist == dfs.Persisted:
	case n.Length > 0:
		_ = c.Evaluator.SetUnpublished(c.Ctx, lock, p, n.ID, false)
	case n.Unpublished:
		_ = c.Evaluator.SetOverwriteUnconfirmed(c.Ctx, lock, p, n.ID)
	}
}

// commitVersion commits a write on the condition of the object that the namespace expects at its
// path. If another program has changed that, a write that may replace anything checks its
// permission for the new object, and tries again.
func commitVersion(
	ctx context.Context, c *call, r *namespace.Request, k *commit.Commit, at understore.Location,
	plan namespace.Completion,
) (ufs.Entry, error) {
	condition, mayReplace := plan.Condition(at.Path())
	lockWaits := 0
	for range maxCommitRaces {
		entry, err := k.Run(ctx, namespace.PlainAttributes(plan.File), condition)
		if mayReplace && dfs.IsKind(err, dfs.Conflict) && at.Mount.POSIX && condition.Fingerprint != "" {
			// A file system needs a lock for that condition, which any reader can hold. Do without
			// it once a worker's lease would have ended.
			lockWaits++
			if lockWaits == maxLockWaits {
				condition = ufs.Condition{}
			}
			continue
		}

		if !mayReplace || (!dfs.IsKind(err, dfs.AlreadyExists) && !dfs.IsKind(err, dfs.Stale)) {
			return entry, err
		}

		c.Stores.Syncer.NoteChange(at.Path().Parent(), false)
		there, err := ufs.StatAs(ctx, at.Store, at.Rel, false)
		if understore.IsAbsent(err) {
			condition = ufs.Condition{Absent: true}
			r.Overwritten = nil
			continue
		} else if err == nil {
			err = checkReplace(c, r, plan, at, there)
		}

		if err != nil {
			return ufs.Entry{}, err
		}
		condition = ufs.Condition{Fingerprint: there.Fingerprint}
	}
	return ufs.Entry{}, dfs.Errorf(dfs.Conflict, "commit", at.Rel, "other programs keep changing it: write again")
}

// checkReplace returns an error unless r may overwrite the entry that another program has put at
// the location of a write.
func checkReplace(
	c *call, r *namespace.Request, plan namespace.Completion, at understore.Location, there ufs.Entry,
) error {
	switch {
	case there.Dir:
		return dfs.Errorf(dfs.IsDirectory, "overwrite", at.Rel, "the under store has a directory with this name")
	case there.Symlink != "":
		return ufs.ErrIsSymlink("overwrite", at.Rel)
	}
	return c.Evaluator.CheckReplace(r, plan, at.Path(), there)
}

// timeoutOf returns the timeout for an operation that continues after its caller gives up. For a
// CompleteFile, it includes the time that an object store may need to assemble the parts.
func timeoutOf(op *proto.Operation) time.Duration {
	return understore.OperationTimeout + ufs.CommitTime(op.GetCompleteFile().GetLength())
}
