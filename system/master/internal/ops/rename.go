package ops

import (
	"context"
	"errors"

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

	if err := c.mayBlock(); err != nil && c.isRunning(r) {
		return nil, err // A retry waits until the under store has deleted the source.
	}

	if overlapInStore(c, from, to) {
		// Do not return CrossMount here. The mv command would fall back to copying the file onto
		// itself, and would then remove it.
		return nil, dfs.Errorf(dfs.InvalidArgument, "rename", string(from),
			"%q overlaps the source in the under store, through another mount: choose another target", to)
	}

	if err := c.awaitReplaced(ctx, from, to); err != nil {
		return nil, err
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

	res, err := renameThrough(ctx, c, r, from, to, op, false)
	var early earlyRename
	if !errors.As(err, &early) {
		return res, err
	}

	// The uploads need the lock. Both paths may change without it, so all checks are repeated.
	if err := c.awaitFiles(ctx, r, early.Publication); err != nil {
		return nil, err
	}
	return renameThrough(ctx, c, r, from, to, op, true)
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
// All checks precede the change to the store. Unless the caller has waited for queued files, it may
// return an earlyRename.
func renameThrough(
	ctx context.Context, c *call, r namespace.Request, from, to dfs.Path, op *proto.Rename, waited bool,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}
	if r.HasIntent { // An earlier attempt has failed midway, and its client did not get the error.
		return nil, ufs.ErrUnconfirmed("rename", string(from))
	}

	for _, p := range []dfs.Path{from, to} {
		if err := c.Stores.RefreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}

	if !storeChecksTarget(c, from, to, op) {
		// Look for a target that another program has created in the store.
		if err := discoverTarget(ctx, c, &r, from, to, op); err != nil {
			return nil, err
		}
	}

	res, err := c.loadAndLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		return renameLocked(ctx, c, r, from, to, op, waited)
	}, from, to)

	if errors.Is(err, errStoreDiffers) {
		// Let the client's next request see the target that made this one fail.
		c.Stores.SyncIfReachable(ctx, to, to)
	}
	return res, err
}

// discoverTarget loads the target of a rename. For a file that is new, as after a write to a
// temporary name, that is as cheap as for a create.
func discoverTarget(ctx context.Context, c *call, r *namespace.Request, from, to dfs.Path, op *proto.Rename) error {
	source, _, _, _ := c.State.Peek(from)
	if source == nil || op.NoReplace || !(source.Unpublished || c.written.has(source, c.Host.Now())) {
		_, err := c.Stores.Discover(ctx, to)
		return err
	}
	_, err := c.Stores.DiscoverNew(ctx, r, to)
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

// renameLocked checks a rename and, if it needs the under store, logs its record and runs it.
func renameLocked(
	ctx context.Context, c *call, r namespace.Request, from, to dfs.Path, op *proto.Rename, waited bool,
) (*proto.Result, error) {
	try := r
	try.MetadataOnly = true // Now that both paths are loaded, the store may not be needed.
	if out, err := c.Evaluator.Rename(ctx, try, from, to, op, c.Blocks.FreeFile); !errors.Is(err,
		namespace.ErrNeedsStore) {
		return c.reply(ctx, string(to))(out, err)
	}

	source, err := c.Evaluator.CheckRename(r, from, to, op.NoReplace)
	if err != nil {
		return nil, err
	}

	at, err := c.Stores.Locate(ctx, to)
	if err != nil {
		return nil, err
	}
	if source == nil || at.Store == nil {
		return c.reply(ctx, string(to))(c.Evaluator.Rename(ctx, r, from, to, op, c.Blocks.FreeFile))
	}

	if pub := publicationOfRename(source, from, to); !waited && c.Persister.MayPrecedeFiles(pub) {
		return nil, earlyRename{pub}
	}

	record := namespace.Rename{
		ID: c.Host.Rand().Uint64(), Source: source.ID, From: from, To: to, Via: r.Lock.Via(),
		NoReplace: op.NoReplace, SparesStore: sparesTarget(c, &r, to), Began: c.Host.Now().UTC(),
		Identity: r.Identity, Session: r.Session, Sequence: r.Sequence,
	}

	if source.Persist == dfs.Persisted {
		if err := c.Stores.PersistAncestors(ctx, &r, at, to); err != nil {
			return nil, err
		}
		record.Stored = &namespace.RenamedObject{
			Dir: source.IsDir(), Size: source.Length, Fingerprint: source.Fingerprint,
		}
	}

	if target, _, _, _ := c.State.Peek(to); target != nil && !target.IsDir() {
		record.Replaces, err = fingerprintInStore(ctx, at, target)
		if err != nil {
			return nil, err
		}
		record.IfReplaces = r.OnlyIf != nil && target.Persist == dfs.Persisted && record.Replaces != ""
		record.Overwrites = !at.Mount.POSIX && record.Replaces != "" && namespace.MayOverwrite(source, target)
	}

	unchanged := false
	if at.Mount.POSIX && (source.IsDir() || source.Persist == dfs.Persisted) {
		// A file system does not report its progress. If it is down already, fail instead of
		// waiting.
		entry, err := at.Store.Stat(ctx, at.Mount.Path.Relative(from))
		if err != nil && !understore.IsAbsent(err) {
			return nil, dfs.Wrap(err, "rename in the under store", string(from))
		}
		record.DirectoryID = entry.DirectoryID
		unchanged = entry.ChangeStamp != 0 && !namespace.MayBeRewritten(source, &entry)
	}

	if err := c.Evaluator.BeginRename(c.Ctx, r.Lock, record); err != nil {
		return nil, err
	}
	justWritten := c.written.has(source, c.Host.Now())
	return (&storeRename{c: c, r: r, record: record, unchanged: unchanged, justWritten: justWritten}).run()
}

// fingerprintInStore returns the fingerprint of the object at the location of the file n, or "" if
// there is none. It asks the under store only if the namespace does not know.
func fingerprintInStore(ctx context.Context, at understore.Location, n *inodestore.Inode) (string, error) {
	if known := namespace.StoredFingerprint(n, at.Path()); known != "" || !namespace.MayBeInStore(n) {
		return known, nil
	}

	entry, err := ufs.StatAs(ctx, at.Store, at.Rel, false)
	if understore.IsAbsent(err) {
		return "", nil
	}
	return entry.Fingerprint, dfs.Wrap(err, "rename: look up the target in the under store", string(at.Path()))
}

// exists reports whether the namespace has an entry at p.
func (c *call) exists(p dfs.Path) bool {
	n, _, _, err := c.State.Peek(p)
	return err == nil && n != nil
}
