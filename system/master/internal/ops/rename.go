package ops

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// rename moves a file or directory within one under-store mount.
func rename(ctx context.Context, c *call, r namespace.Request, op *proto.Rename) (*proto.Result, error) {
	from, to, err := parsePaths(op.Source, op.Target)
	if err != nil {
		return nil, err
	}

	if overlapInStore(c, from, to) {
		// Do not return CrossMount here. The mv command would fall back to copying the file onto
		// itself, and would then remove it.
		return nil, dfs.Errorf(dfs.InvalidArgument, "rename", string(from),
			"%q overlaps the source in the under store, through another mount: choose another target", to)
	}

	onlyVersion(&r, op.Inode, op.Version)
	r.SourceParent, r.TargetParent = dfs.InodeID(op.IfSourceParent), dfs.InodeID(op.IfTargetParent)
	replacesUnseen := !op.NoReplace && r.Identity.Superuser(c.Superuser) // when the file is persisted
	if r.Lock == nil && c.Stores.Known(from) && c.Stores.Known(to) && (replacesUnseen || !c.Stores.MayHideEntry(to)) {
		try := r
		try.MetadataOnly = !c.Stores.OutsideMounts(from) || !c.Stores.OutsideMounts(to)
		if out, err := c.Evaluator.Rename(ctx, try, from, to, op, c.Blocks.FreeFile); !needsStore(err) {
			return c.reply(ctx, op.Target)(out, err)
		}
	}

	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return renameThrough(ctx, c, r, from, to, op)
}

// parsePaths parses the source and target of an operation.
func parsePaths(source, target string) (from, to dfs.Path, err error) {
	from, err = dfs.ParsePath(source)
	if err == nil {
		to, err = dfs.ParsePath(target)
	}
	return from, to, err
}

// renameThrough renames in the under store and then in the namespace, under one lock on both paths.
// All checks precede the change to the store.
func renameThrough(
	ctx context.Context, c *call, r namespace.Request, from, to dfs.Path, op *proto.Rename,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	for _, p := range []dfs.Path{from, to} {
		if err := c.Stores.RefreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}

	if !r.HasIntent && !storeChecksTarget(c, from, to, op) {
		// Look for a target that another program has created in the store. A retry skips this,
		// because the store's entry at the target may come from the first attempt.
		if err := discoverTarget(ctx, c, from, to, op); err != nil {
			return nil, err
		}
	}

	res, err := c.loadAndLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		return renameAndResync(ctx, c, r, from, to, op)
	}, from, to)

	if errors.Is(err, errStoreDiffers) && r.Lock == nil {
		// Let the client's next request see the target that made this one fail.
		c.Stores.SyncIfReachable(ctx, to, to)
	}
	return res, err
}

// discoverTarget loads the target of a rename. For a new file, that is as cheap as for a create.
func discoverTarget(ctx context.Context, c *call, from, to dfs.Path, op *proto.Rename) error {
	if source, _, _, _ := c.State.Peek(from); source == nil || !source.Unpublished || op.NoReplace {
		return c.Stores.Discover(ctx, to)
	}
	_, err := c.Stores.DiscoverNew(ctx, to)
	return err
}

// sparesTarget reports whether a rename by r must not replace what the under store has at to,
// because the namespace does not know whose it is.
func sparesTarget(c *call, r *namespace.Request, to dfs.Path) bool {
	target, parent, _, err := c.State.Peek(to)
	if err != nil || r.Identity.Superuser(c.Superuser) || (target != nil && namespace.MayBeInStore(target)) {
		return false
	}
	return parent.Persist != dfs.Persisted || namespace.Contested(r, parent, false)
}

// errStoreDiffers is wrapped by the error of a rename that the under store has refused because
// another program has changed the source or the target.
var errStoreDiffers = errors.New("the under store differs from the namespace")

// storeChecksTarget reports whether a rename need not look for its target beforehand, because it
// will ask an object store to rename a file only if nothing is there. That saves two requests.
func storeChecksTarget(c *call, from, to dfs.Path, op *proto.Rename) bool {
	mount, _ := c.State.Mounts().Resolve(from)
	source, _, _, _ := c.State.Peek(from)
	if !op.NoReplace || mount == nil || mount.POSIX || source == nil {
		return false
	}
	return source.Persist == dfs.Persisted && source.Fingerprint != "" && c.exists(to.Parent())
}

// overlapInStore reports whether two paths in different mounts overlap in the under store.
func overlapInStore(c *call, from, to dfs.Path) bool {
	mounts := c.State.Mounts()
	fromMount, _ := mounts.Resolve(from)
	if toMount, _ := mounts.Resolve(to); fromMount == toMount {
		return false
	}
	overlap, _ := understore.Overlap(mounts, from, to, understore.Address)
	return overlap != ""
}

// renameAndResync calls renameLocked, and then syncs both paths after a resumed rename or an
// unknown outcome.
func renameAndResync(
	ctx context.Context, c *call, r namespace.Request, from, to dfs.Path, op *proto.Rename,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	res, err := renameLocked(ctx, c, r, from, to, op)
	if (err == nil && r.HasIntent) || dfs.IsKind(err, dfs.Unknown) {
		c.Stores.Resync(ctx, r.Lock, from, to)
	}
	return res, err
}

// renameLocked makes or resumes a rename. The caller holds the lock and has looked for r's intent.
func renameLocked(
	ctx context.Context, c *call, r namespace.Request, from, to dfs.Path, op *proto.Rename,
) (*proto.Result, error) {
	try := r
	try.MetadataOnly = true // Now that both paths are loaded, the store may not be needed.
	if out, err := c.Evaluator.Rename(ctx, try, from, to, op, c.Blocks.FreeFile); !errors.Is(err,
		namespace.ErrNeedsStore) {
		return c.reply(ctx, string(to))(out, err)
	}

	source, err := c.Evaluator.CheckRename(r, from, to, op.NoReplace)
	if r.HasIntent && dfs.IsKind(err, dfs.NotFound) && hasResult(c, r.Subject, to) {
		// An earlier attempt renamed the entry in the store, and a sync has already applied that to
		// the namespace.
		return c.reply(ctx, string(to))(c.Evaluator.Acknowledge(ctx, r, to))
	}

	if r.HasIntent && dfs.IsKind(err, dfs.AlreadyExists) && hasResult(c, r.Subject, to) &&
		goneFromStore(ctx, c, from) {
		// An earlier attempt renamed the entry in the store, and a sync has loaded the target. Only
		// the source remains to be removed from the namespace.
		return c.reply(ctx, string(to))(c.Evaluator.Remove(ctx, r, from, &proto.Remove{}, c.Blocks.FreeFile))
	}

	if err == nil && source != nil && r.Subject.Superseded(source) {
		return nil, ufs.ErrUnconfirmed("rename", string(from))
	}

	noReplace := op.NoReplace || sparesTarget(c, &r, to)
	if err == nil && source != nil && source.IsDir() && inObjectStore(c, from) {
		return renameDirectory(ctx, c, r, source, namespace.Rename{From: from, To: to, NoReplace: noReplace})
	}

	if err == nil && source != nil {
		err = renameInStore(ctx, c, &r, source, from, to, noReplace)
		if dfs.IsKind(err, dfs.Unknown) || dfs.IsKind(err, dfs.DeadlineExceeded) || ufs.IsOutage(err) {
			followUnproven(c, r, source, from, to, op)
		}
		if mayHaveCopied(err) && source.Persist == dfs.Persisted && c.exists(from) {
			// If the epoch has ended, the next leader continues.
			_ = c.Evaluator.ExpectObject(c.Ctx, r.Lock, to, source, source.Length, c.Host.Now())
		}
	} else if r.HasIntent {
		err = refusedAfterAttempt(c, from, to, err)
	}

	if err != nil {
		return nil, err
	}

	if source != nil && source.IsDir() {
		c.Stores.Syncer.MarkMoved(to)
	}
	return c.reply(ctx, string(to))(c.Evaluator.Rename(ctx, r, from, to, op, c.Blocks.FreeFile))
}

// followUnproven renames a file in the namespace if its rename in the under store has an unknown
// outcome, but seems to have been applied. A sync would otherwise load the target as another
// program's file, without the source's owner, mode and links. But it may be one, so it is
// quarantined unless a fingerprint proves the rename. followUnproven has its own deadline, because
// the rename's may have passed.
func followUnproven(c *call, r namespace.Request, source *inodestore.Inode, from, to dfs.Path, op *proto.Rename) {
	if source.IsDir() || source.Persist != dfs.Persisted {
		return
	}

	ctx, cancel := c.Host.WithTimeout(c.Ctx, understore.StaleReadLimit)
	defer cancel()

	there, _ := apparentResult(ctx, c, source, from, to, r.Subject.TargetFingerprint)
	if there == nil {
		return
	}

	// In a file system, the sync gives another file its own permissions.
	proven := isObjectOf(there, source) || (r.Stored != nil && r.Stored.Fingerprint == there.Fingerprint)
	rename := namespace.Rename{Source: source.ID, From: from, To: to}
	if !proven && inObjectStore(c, from) && needsProof(c, rename) {
		// This overrides what an earlier attempt has recorded.
		err := c.Evaluator.ExpectObject(ctx, r.Lock, to, namespace.Quarantined(source), there.Size, there.ModTime)
		if err != nil || quarantine(c, r.Lock, rename) != nil {
			return
		}
		r.Identity = c.SystemRequest().Identity // In a sticky directory, only the owner may rename.
	}

	r.Sequence, r.HasIntent = 0, false // A retry must not find a success recorded.
	_, _ = c.reply(ctx, string(to))(c.Evaluator.Rename(ctx, r, from, to, op, c.Blocks.FreeFile))
	c.Stores.Resync(c.Ctx, r.Lock, to) // The content may not be the source's.
}

// mayHaveCopied reports whether an object store's rename may have failed with err after its copy.
func mayHaveCopied(err error) bool {
	invalid := dfs.IsKind(err, dfs.InvalidArgument) || dfs.IsKind(err, dfs.NameTooLong)
	return err != nil && !invalid && !errors.Is(err, errStoreDiffers)
}

// apparentResult returns the file at to if the object of the persisted file n has left the path
// from, and the fingerprint at to is not replaced. That is no proof of a rename. Otherwise it
// returns nil.
func apparentResult(
	ctx context.Context, c *call, n *inodestore.Inode, from, to dfs.Path, replaced string,
) (*ufs.Entry, error) {
	old, err := storedEntry(ctx, c, from)
	if err != nil || isObjectOf(old, n) {
		return nil, err
	}

	there, err := storedEntry(ctx, c, to)
	if there == nil || there.Dir || there.Fingerprint == replaced {
		return nil, err
	}
	return there, nil
}

// isObjectOf reports whether e, which may be nil, has the fingerprint of the persisted file n.
func isObjectOf(e *ufs.Entry, n *inodestore.Inode) bool {
	return e != nil && e.Fingerprint == n.Fingerprint
}

// renameOptions returns what the first attempt of a rename found, for the under store.
func renameOptions(first namespace.Subject) ufs.RenameOptions {
	return ufs.RenameOptions{
		Source:   ufs.Entry{Dir: first.Dir, Fingerprint: first.SourceFingerprint},
		Replaces: first.TargetFingerprint, Began: first.Began,
	}
}

// hasResult reports whether the namespace has the result of a rename at its target to.
func hasResult(c *call, first namespace.Subject, to dfs.Path) bool {
	n, _, _, _ := c.State.Peek(to)
	if n == nil || (first.SourceFingerprint == "" && n.ID == first.TargetInode) {
		return false
	}
	return renameOptions(first).IsResult(ufs.Entry{Dir: n.IsDir(), Fingerprint: namespace.StoredFingerprint(n, to)})
}

// goneFromStore reports whether p is persisted according to the namespace but absent from its
// store.
func goneFromStore(ctx context.Context, c *call, p dfs.Path) bool {
	n, _, _, _ := c.State.Peek(p)
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil || n == nil || n.IsDir() || n.Persist != dfs.Persisted || n.Writing {
		return false
	}
	_, err = at.Store.Stat(ctx, at.Rel)
	return understore.IsAbsent(err)
}

// renameInStore logs an intent and renames source in the under store. It can be repeated after any
// failure. CheckRename has ensured that both paths are in one mount.
func renameInStore(
	ctx context.Context, c *call, r *namespace.Request, source *inodestore.Inode, from, to dfs.Path, noReplace bool,
) error {
	at, err := c.Stores.Locate(ctx, to)
	if err != nil || at.Store == nil {
		return err
	}

	target, _, _, _ := c.State.Peek(to)
	if r.Subject == (namespace.Subject{}) {
		r.Subject = namespace.Subject{
			File: dfs.FileVersion{Inode: source.ID, Version: source.Version}, Dir: source.IsDir(), Began: c.Host.Now(),
			SourceFingerprint: source.Fingerprint, TargetFingerprint: namespace.StoredFingerprint(target, to),
		}
		if target != nil {
			r.Subject.TargetInode = target.ID
		}
	}

	o := renameOptions(r.Subject)
	o.NoReplace, o.Resume = noReplace, r.HasIntent
	o.Checked = target == nil && !noReplace // See renameThrough.
	o.IfReplaces = r.OnlyIf != nil && target != nil && target.Persist == dfs.Persisted && o.Replaces != ""
	o.Copied = func(_, before, after string) {
		if before == source.Fingerprint {
			r.Stored = &ufs.Entry{Fingerprint: after}
		}
	}

	return c.changeStore(ctx, r, func() error {
		if source.Persist == dfs.Persisted {
			if err := c.Stores.PersistAncestors(ctx, r, at, to); err != nil {
				return err
			}
		}

		err := moveInStore(ctx, c, source, from, to, o)
		if o.Resume {
			return refusedAfterAttempt(c, from, to, err)
		}
		return err
	})
}

// refusedAfterAttempt returns the error for a file's rename that fails with err after an earlier
// attempt had an unknown outcome. That attempt may have written the target, which another program
// has since replaced or removed, so a refusal must not claim that the rename had no effect.
func refusedAfterAttempt(c *call, from, to dfs.Path, err error) error {
	mount, _ := c.State.Mounts().Resolve(from)
	source, _, _, _ := c.State.Peek(from)
	if err == nil || mount == nil || !refusedForContent(dfs.KindOf(err)) || (source != nil && source.IsDir()) {
		return err
	}
	if mount.POSIX && source != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err // An atomic rename would have taken the source away.
	}

	return dfs.Errorf(dfs.Unknown, "rename", string(from),
		"an earlier attempt may or may not have reached %q in the under store (%s): check both paths",
		to, dfs.DetailOf(err))
}

// moveInStore renames the under store's counterpart of source.
func moveInStore(ctx context.Context, c *call, source *inodestore.Inode, from, to dfs.Path, o ufs.RenameOptions) error {
	src, err := c.Stores.Locate(ctx, from)
	if err != nil || src.Store == nil {
		return err
	}

	_, rel := c.State.Mounts().Resolve(to)
	if source.Persist != dfs.Persisted {
		return renameUnpersisted(ctx, c, src, source, from, to, rel, o)
	}

	o.Source = ufs.Entry{Dir: source.IsDir(), Fingerprint: source.Fingerprint, Size: source.Length}
	err = src.Store.Rename(ctx, src.Rel, rel, o)
	if err != nil && !errors.Is(err, ufs.ErrRenameUnfinished) && renamedDespite(ctx, err, src, rel, source, o) {
		o.Presume()
		return nil
	}

	if kind := dfs.KindOf(err); err != nil && refusedForContent(kind) {
		return &dfs.Error{
			Kind: kind, Op: "rename in the under store", Path: string(from), Detail: dfs.DetailOf(err),
			Err: errors.Join(err, errStoreDiffers),
		}
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// refusedForContent reports whether a rename that fails with the given kind was refused because of
// what the store has at its source or target.
func refusedForContent(kind dfs.Kind) bool {
	switch kind {
	case dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.IsDirectory, dfs.Stale, dfs.Conflict:
		return true
	}
	return false
}

// renamedDespite reports whether an under-store rename that returned err was nevertheless applied,
// by this attempt or an earlier one. That is the case if some attempt had an unknown outcome, the
// source is gone, and the target is its result.
func renamedDespite(
	ctx context.Context, err error, src understore.Location, target string, source *inodestore.Inode,
	o ufs.RenameOptions,
) bool {
	switch kind := dfs.KindOf(err); {
	case kind == dfs.NotFound && o.Resume:
	case kind == dfs.Unknown:
		return false // ufs.Retry has already examined both paths.
	case refusedForContent(kind):
		return false // Another cluster may have made the same rename, and only one must succeed.
	default:
		if _, err := src.Store.Stat(ctx, src.Rel); !understore.IsAbsent(err) {
			return false
		}
	}

	there, err := src.Store.Stat(ctx, target)
	return err == nil && there.Dir == source.IsDir() && o.IsResult(there)
}

// exists reports whether the namespace has an entry at p.
func (c *call) exists(p dfs.Path) bool {
	n, _, _, err := c.State.Peek(p)
	return err == nil && n != nil
}

// renameUnpersisted renames a source that the under store may not have. It removes the store's
// target, and any older version at the source, so that a sync cannot restore them.
//
// For a directory, removing the target is the first step, because a store may refuse to rename onto
// it. For a file, removing the target is the last step, so that a failed rename leaves the target
// in place. If the leader crashes after that step, the next leader finishes the rename.
func renameUnpersisted(
	ctx context.Context, c *call, src understore.Location, source *inodestore.Inode, from, to dfs.Path, rel string,
	o ufs.RenameOptions,
) error {
	if o.Resume && !o.NoReplace && !source.IsDir() {
		there, err := ufs.StatAs(ctx, src.Store, rel, false)
		if err == nil && there.Fingerprint != o.Replaces {
			return ufs.ErrUnconfirmed("rename", string(to))
		} else if err != nil && !understore.IsAbsent(err) {
			return err
		}
	}

	if !source.IsDir() && namespace.MayBeInStore(source) {
		var attempted time.Time
		if o.Resume {
			attempted = o.Began
		}
		if err := removeFile(ctx, src, from, source, attempted); err != nil && !understore.IsAbsent(err) {
			return dfs.Wrap(err, "rename: clear the source in the under store", string(from))
		}
	}

	if !o.NoReplace {
		err := removeReplaced(ctx, c, src.Store, rel)
		// The target directory may be non-empty because an earlier attempt already moved entries
		// into it.
		filled := o.Resume && source.IsDir() && dfs.IsKind(err, dfs.NotEmpty)
		if err != nil && !filled {
			return dfs.Wrap(err, "rename: remove the replaced target from the under store", string(to))
		}
	}

	if !source.IsDir() {
		return nil
	}

	// An unpersisted directory may still exist in the store and contain persisted files.
	err := src.Store.Rename(ctx, src.Rel, rel, o)
	if understore.IsAbsent(err) ||
		(err != nil && !errors.Is(err, ufs.ErrRenameUnfinished) && renamedDespite(ctx, err, src, rel, source, o)) {
		o.Presume()
		return nil
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// removeReplaced removes the target of a rename from a store. A removal that returns an error may
// nevertheless have been applied. If removeReplaced returned that error, the rename would fail
// although its target is gone. So after an error it polls for the outcome, until the store responds
// or ctx ends.
func removeReplaced(ctx context.Context, c *call, store ufs.Store, rel string) error {
	if _, err := store.Stat(ctx, rel); understore.IsAbsent(err) {
		return nil
	} else if err != nil {
		return err // The store is down, and nothing has changed.
	}

	err := understore.RemoveIfExists(ctx, store, rel)
	for err != nil {
		_, statErr := store.Stat(ctx, rel)
		if understore.IsAbsent(statErr) {
			return nil
		}
		if statErr == nil || c.Host.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	return err
}
