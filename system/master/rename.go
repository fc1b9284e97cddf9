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

// renameThrough renames in the store and then here, under one claim on both paths. The checks come before the store is
// touched, so that a rename which the namespace refuses has not happened there.
// Both paths are loaded first, since the checks need to know what lies at the target. The claim is taken on both at
// once, in one step, so two renames that cross each other cannot wait for each other.
func (l *leadership) renameThrough(ctx context.Context, r namespace.Request, op *proto.Rename) (*proto.Result, error) {
	from, err := dfs.ParsePath(op.Source)
	if err != nil {
		return nil, err
	}
	to, err := dfs.ParsePath(op.Target)
	if err != nil {
		return nil, err
	}
	if l.aliased(op.Source, op.Target) { // CrossMount would make mv copy the file onto itself and remove it
		return nil, dfs.Errorf(dfs.InvalidArgument, "rename", string(from),
			"%q is the same place in the under store, or lies above or below it, by way of another mount: choose another target", to)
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
	if !r.Intended { // otherwise the entry at the target may be this rename's own
		if err := l.discover(ctx, to); err != nil {
			return nil, err
		}
	}
	return l.withoutFirstNames(ctx, "", func() (*proto.Result, error) {
		return l.knownUnderClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.renameClaimed(ctx, r, from, to, op) }, from, to)
	}, from, to)
}

// aliased reports whether two paths in different mounts overlap in the under store.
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

// renameClaimed is renameThrough under the claim.
func (l *leadership) renameClaimed(ctx context.Context, r namespace.Request, from, to dfs.Path, op *proto.Rename) (*proto.Result, error) {
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	light := r
	light.Unstored = true // now that it is known what lies at the target
	if out, err := l.e.Rename(ctx, light, from, to, op, l.forget); !errors.Is(err, namespace.ErrNeedsStore) {
		return l.finish(ctx, string(to))(out, err)
	}
	source, err := l.e.CheckRename(r, from, to, op.NoReplace)
	if r.Intended && dfs.IsKind(err, dfs.NotFound) && l.known(to) { // a sync saw what the first try did to the store
		return l.finish(ctx, string(to))(l.e.Acknowledge(ctx, r, to))
	}
	if r.Intended && dfs.IsKind(err, dfs.AlreadyExists) && l.goneFromStore(ctx, from) { // a sync saw only the target
		return l.finish(ctx, string(to))(l.e.Remove(ctx, r, from, &proto.Remove{}, l.forget))
	}
	if mount, _ := l.m.machine.Mounts().Resolve(from); err == nil && source != nil && source.IsDir() && mount != nil && !mount.POSIX {
		return l.renameDirectory(ctx, r, source, namespace.Rename{From: from, To: to, NoReplace: op.NoReplace})
	}
	if err == nil && source != nil {
		if r.Intended && l.overtaken(ctx, source, from, to) {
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

// overtaken tells whether the store has no source any more, and another content than the source's at the target. A claim ends when the store fails without saying what it did, so
// somebody may write the target between a rename in the store and its retry. The rename has taken place then, and what is left of it is to take
// the source's name away: to move its inode would describe the later content by the earlier one's length.
// A file with further names is not judged so, since those would go with it. Errors count as no: the rename meets them again.
func (l *leadership) overtaken(ctx context.Context, source *inodestore.Inode, from, to dfs.Path) bool {
	src, err := l.placeOf(ctx, from)
	if err != nil || src.store == nil || source.IsDir() || source.Persist != dfs.Persisted || namespace.Aliases(source) > 0 {
		return false
	}
	if _, err := src.store.Stat(ctx, src.rel); !dfs.IsKind(err, dfs.NotFound) {
		return false
	}
	_, rel := l.m.machine.Mounts().Resolve(to)
	there, err := src.store.Stat(ctx, rel)
	return err == nil && !there.Dir && there.Size != source.Length
}

// renameInStore does the store's half of a rename. A source that the store has lost, while the target is there, is
// what an earlier try left (INV-2 of the package); one that is at neither place is an error, and nothing is renamed
// here.
// It is safe to run again after any failure: the store's rename either happened or did not, and both are recognised.
// Both paths lie in one mount, which CheckRename has made sure of, so one store does it in one step.
func (l *leadership) renameInStore(ctx context.Context, r *namespace.Request, source *inodestore.Inode, from, to dfs.Path, noReplace bool) error {
	at, err := l.placeOf(ctx, to)
	if err != nil || at.store == nil {
		return err
	}
	o := ufs.RenameOptions{NoReplace: noReplace, Resume: r.Intended}
	return l.changeStore(ctx, r, func() error {
		if source.Persist == dfs.Persisted {
			if err := l.persistAncestors(ctx, r.Claim, at, to); err != nil {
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

// known tells whether the namespace has something at p.
func (l *leadership) known(p dfs.Path) bool {
	n, _, _, err := l.m.machine.Peek(p)
	return err == nil && n != nil
}

// renameUnpersisted is for a source that the under store need not have. What it has at the target is replaced and must
// not come back, nor must what an earlier version left at the source.
//
// A directory's target is cleared first, since a store may refuse to rename onto it. A file's target
// is cleared last, so that a rename that fails leaves it in place. If the leader crashes after that
// step, the next leader finishes the rename.
func (l *leadership) renameUnpersisted(ctx context.Context, src place, source *inodestore.Inode, from, to dfs.Path, rel string, o ufs.RenameOptions) error {
	if !source.IsDir() && mayBeInStore(source) {
		if err := removeLeft(ctx, src.store, src.rel); err != nil {
			return dfs.Wrap(err, "rename: clear the source in the under store", string(from))
		}
	}
	if !o.NoReplace {
		err := l.removeReplaced(ctx, src.store, rel)
		filled := o.Resume && source.IsDir() && dfs.IsKind(err, dfs.NotEmpty) // by the earlier attempt
		if err != nil && !filled {
			return dfs.Wrap(err, "rename: remove the replaced target from the under store", string(to))
		}
	}
	if !source.IsDir() {
		return nil
	}
	err := src.store.Rename(ctx, src.rel, rel, o) // with what a persisted file's driver made in it
	if absentInStore(err) || err != nil && !errors.Is(err, ufs.ErrRenameUnfinished) && renamedDespite(ctx, err, src, rel, source, o) {
		return nil
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// removeReplaced removes the target of a rename from a store. A removal that returns an error may
// have been applied, and reporting that error would leave the target deleted by a failed rename. So
// removeReplaced asks the store for the outcome until the store answers or ctx ends.
func (l *leadership) removeReplaced(ctx context.Context, store ufs.Store, rel string) error {
	if _, err := store.Stat(ctx, rel); absentInStore(err) {
		return nil
	} else if err != nil {
		return err // the store is down, and nothing has changed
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

// absentInStore reports whether err says that a store has nothing at a path.
func absentInStore(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// removeLeft removes what a store may have at a path; nothing there is what was wanted.
// NotDirectory means that a name on the way is a file there, so the path cannot exist either.
func removeLeft(ctx context.Context, store ufs.Store, rel string) error {
	err := store.Remove(ctx, rel)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil
	}
	return err
}

// mayBeInStore tells whether a store may have something at an inode's path: its content, that of an earlier version, what
// a worker has persisted and not reported yet, or a directory that a driver made for one of these.
func mayBeInStore(n *inodestore.Inode) bool {
	return n.IsDir() || !n.Unpublished && (n.Persist != dfs.NotPersisted || n.LastVersion > 1)
}
