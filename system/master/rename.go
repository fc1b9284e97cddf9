package master

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// renameThrough renames in the under store and then in the namespace, under one lock on both paths.
// All checks precede the change to the store.
func (l *leadership) renameThrough(ctx context.Context, r namespace.Request, op *proto.Rename) (*proto.Result, error) {
	from, err := dfs.ParsePath(op.Source)
	if err != nil {
		return nil, err
	}
	to, err := dfs.ParsePath(op.Target)
	if err != nil {
		return nil, err
	}
	if l.aliased(op.Source, op.Target) {
		// CrossMount would make mv copy the file onto itself and then remove it.
		return nil, dfs.Errorf(dfs.InvalidArgument, "rename", string(from),
			"%q overlaps the source in the under store, through another mount: choose another target", to)
	}
	onlyVersion(&r, op.Inode, op.Version)
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	for _, p := range []dfs.Path{from, to} {
		if err := l.refreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}
	if !r.HasIntent { // Otherwise the entry at the target may be this rename's own.
		if err := l.discover(ctx, to); err != nil {
			return nil, err
		}
	}
	return l.withoutFirstNames(ctx, "", func() (*proto.Result, error) {
		return l.knownUnderClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.renameClaimed(ctx, r, from, to, op) }, from, to)
	}, from, to)
}

// overlapInStore reports whether two paths in different mounts overlap in the under store.
func (l *leadership) aliased(source, target string) bool {
	mounts := l.m.machine.Mounts()
	from, to := dfs.Path(cleaned(source)), dfs.Path(cleaned(target))
	fromMount, _ := mounts.Resolve(from)
	if toMount, _ := mounts.Resolve(to); fromMount == toMount {
		return false
	}
	overlap, _ := shared(mounts, from, to, exactly)
	return overlap != ""
}

// renameLocked is renameThrough under the path lock.
func (l *leadership) renameClaimed(ctx context.Context, r namespace.Request, from, to dfs.Path, op *proto.Rename) (*proto.Result, error) {
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	light := r
	light.MetadataOnly = true // Now that both paths are loaded, the store may not be needed.
	if out, err := l.e.Rename(ctx, light, from, to, op, l.forget); !errors.Is(err, namespace.ErrNeedsStore) {
		return l.finish(ctx, string(to))(out, err)
	}
	source, err := l.e.CheckRename(r, from, to, op.NoReplace)
	if r.HasIntent && dfs.IsKind(err, dfs.NotFound) && l.known(to) {
		// A sync has seen the first attempt's rename.
		return l.finish(ctx, string(to))(l.e.Acknowledge(ctx, r, to))
	}
	if r.HasIntent && dfs.IsKind(err, dfs.AlreadyExists) && l.goneFromStore(ctx, from) {
		// A sync has seen only the target.
		return l.finish(ctx, string(to))(l.e.Remove(ctx, r, from, &proto.Remove{}, l.forget))
	}
	if mount, _ := l.m.machine.Mounts().Resolve(from); err == nil && source != nil && source.IsDir() && mount != nil && !mount.POSIX {
		return l.renameDirectory(ctx, r, source, namespace.Rename{From: from, To: to, NoReplace: op.NoReplace})
	}
	if err == nil && source != nil {
		if r.HasIntent && l.overtaken(ctx, source, from, to) {
			return l.finish(ctx, string(to))(l.e.Remove(ctx, r, from, &proto.Remove{}, l.forget))
		}
		err = l.renameInStore(ctx, &r, source, from, to, op.NoReplace)
	}
	if err != nil {
		return nil, err
	}
	return l.finish(ctx, string(to))(l.e.Rename(ctx, r, from, to, op, l.forget))
}

// goneFromStore reports whether p is persisted according to the namespace but absent from its store.
func (l *leadership) goneFromStore(ctx context.Context, p dfs.Path) bool {
	n, _, _, _ := l.m.machine.Peek(p)
	at, err := l.placeOf(ctx, p)
	if err != nil || at.store == nil || n == nil || n.IsDir() || n.Persist != dfs.Persisted || n.Writing {
		return false
	}
	_, err = at.store.Stat(ctx, at.rel)
	return absentInStore(err)
}

// targetOverwritten reports whether the under store has no source any more and has other content at
// the target. That happens if an attempt with an unknown outcome was applied, and the target was
// then overwritten before the retry. Only the source's name remains to be removed: moving its inode
// would give the new content the old length.
//
// It returns false on errors, and for a file with hard links, which would be removed too.
func (l *leadership) overtaken(ctx context.Context, source *inodestore.Inode, from, to dfs.Path) bool {
	src, err := l.placeOf(ctx, from)
	if err != nil || src.store == nil || source.IsDir() || source.Persist != dfs.Persisted || namespace.SecondaryLinks(source) > 0 {
		return false
	}
	if _, err := src.store.Stat(ctx, src.rel); !dfs.IsKind(err, dfs.NotFound) {
		return false
	}
	_, rel := l.m.machine.Mounts().Resolve(to)
	there, err := src.store.Stat(ctx, rel)
	return err == nil && !there.Dir && there.Size != source.Length
}

// renameInStore logs an intent and renames source in the under store. It can be repeated after any
// failure. CheckRename has ensured that both paths are in one mount.
func (l *leadership) renameInStore(ctx context.Context, r *namespace.Request, source *inodestore.Inode, from, to dfs.Path, noReplace bool) error {
	at, err := l.placeOf(ctx, to)
	if err != nil || at.store == nil {
		return err
	}
	o := ufs.RenameOptions{NoReplace: noReplace, Resume: r.HasIntent}
	return l.changeStore(ctx, r, func() error {
		if source.Persist == dfs.Persisted {
			if err := l.persistAncestors(ctx, r.Lock, at, to); err != nil {
				return err
			}
		}
		return l.moveInStore(ctx, source, from, to, o)
	})
}

// moveInStore renames the under store's counterpart of source.
func (l *leadership) moveInStore(ctx context.Context, source *inodestore.Inode, from, to dfs.Path, o ufs.RenameOptions) error {
	src, err := l.placeOf(ctx, from)
	if err != nil || src.store == nil {
		return err
	}
	_, rel := l.m.machine.Mounts().Resolve(to)
	if source.Persist != dfs.Persisted {
		return l.renameUnpersisted(ctx, src, source, from, to, rel, o)
	}
	if target, _, _, _ := l.m.machine.Peek(to); target != nil && target.Fingerprint != source.Fingerprint {
		o.Replaces = target.Fingerprint
	}
	err = src.store.Rename(ctx, src.rel, rel, o)
	if err != nil && !errors.Is(err, ufs.ErrRenameUnfinished) && renamedDespite(ctx, err, src, rel, source, o) {
		return nil
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// renamedDespite reports whether a rename that returned err was applied, by this attempt or an earlier
// one: the source is gone and the target has its content. A directory, or a copy in an object store,
// has no fingerprint in common with the source. A changed target of the right type and size counts
// for those, but only if some attempt had an unknown outcome.
func renamedDespite(ctx context.Context, err error, src place, target string, source *inodestore.Inode, o ufs.RenameOptions) bool {
	if !dfs.IsKind(err, dfs.NotFound) {
		if dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.NotEmpty) {
			return false
		}
		if _, err := src.store.Stat(ctx, src.rel); !absentInStore(err) {
			return false
		}
		o.Resume = true
	}
	there, err := src.store.Stat(ctx, target)
	if err != nil || there.Dir != source.IsDir() || there.Size != source.Length {
		return false
	}
	return there.Fingerprint != "" && there.Fingerprint == source.Fingerprint ||
		o.Resume && (o.Replaces == "" || there.Fingerprint != o.Replaces)
}

// exists reports whether the namespace has an entry at p.
func (l *leadership) known(p dfs.Path) bool {
	n, _, _, err := l.m.machine.Peek(p)
	return err == nil && n != nil
}

// renameUnpersisted renames a source that the under store may not have. It removes the store's
// target, and any older version at the source, so that a sync cannot restore them.
//
// A directory's target is cleared first, because a store may refuse to rename onto it. A file's
// target is cleared last, so that a failed rename leaves it in place. If the leader crashes after
// that step, the next leader finishes the rename.
func (l *leadership) renameUnpersisted(ctx context.Context, src place, source *inodestore.Inode, from, to dfs.Path, rel string, o ufs.RenameOptions) error {
	if !source.IsDir() && mayBeInStore(source) {
		if err := removeLeft(ctx, src.store, src.rel); err != nil {
			return dfs.Wrap(err, "rename: clear the source in the under store", string(from))
		}
	}
	if !o.NoReplace {
		err := l.removeReplaced(ctx, src.store, rel)
		// The earlier attempt filled it.
		filled := o.Resume && source.IsDir() && dfs.IsKind(err, dfs.NotEmpty)
		if err != nil && !filled {
			return dfs.Wrap(err, "rename: remove the replaced target from the under store", string(to))
		}
	}
	if !source.IsDir() {
		return nil
	}
	err := src.store.Rename(ctx, src.rel, rel, o) // It may contain persisted files.
	if absentInStore(err) || err != nil && !errors.Is(err, ufs.ErrRenameUnfinished) && renamedDespite(ctx, err, src, rel, source, o) {
		return nil
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// removeReplaced removes the target of a rename from a store. A removal that returns an error may
// have been applied, and reporting that error would leave the target deleted by a failed rename. So
// removeReplaced polls for the outcome until the store responds or ctx ends.
func (l *leadership) removeReplaced(ctx context.Context, store ufs.Store, rel string) error {
	if _, err := store.Stat(ctx, rel); absentInStore(err) {
		return nil
	} else if err != nil {
		return err // The store is down, and nothing has changed.
	}
	err := removeLeft(ctx, store, rel)
	for err != nil {
		_, statErr := store.Stat(ctx, rel)
		if absentInStore(statErr) {
			return nil
		}
		if statErr == nil || l.m.h.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	return err
}

// IsAbsent reports whether err means that a store has nothing at a path.
func absentInStore(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// RemoveIfExists removes a path from a store, and succeeds if it does not exist.
func removeLeft(ctx context.Context, store ufs.Store, rel string) error {
	err := store.Remove(ctx, rel)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil
	}
	return err
}

// mayBeInStore reports whether the under store may have something at n's path: its content, an
// older version, a write that a worker has not reported yet, or a directory created for one of
// these.
func mayBeInStore(n *inodestore.Inode) bool {
	return n.IsDir() || !n.Unpublished && (n.Persist != dfs.NotPersisted || n.LastVersion > 1)
}
