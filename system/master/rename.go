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
	onlyVersion(&r, op.Inode, op.Version)
	return l.withoutFirstNames(ctx, "", func() (*proto.Result, error) {
		return l.knownUnderClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.renameClaimed(ctx, r, from, to, op) }, from, to)
	}, from, to)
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
	if err == nil && source != nil {
		if r.Intended && l.overtaken(ctx, source, from, to) {
			return l.finish(ctx, string(to))(l.e.Remove(ctx, r, from, &proto.Remove{}, l.forget))
		}
		err = l.renameInStore(ctx, &r, source, from, to)
	}
	if err != nil {
		return nil, err
	}
	return l.finish(ctx, string(to))(l.e.Rename(ctx, r, from, to, op, l.forget))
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
func (l *leadership) renameInStore(ctx context.Context, r *namespace.Request, source *inodestore.Inode, from, to dfs.Path) error {
	if src, err := l.placeOf(ctx, from); err != nil || src.store == nil {
		return err
	}
	return l.changeStore(ctx, r, func() error { return l.moveInStore(ctx, source, from, to) })
}

// moveInStore moves what the store has of a file or directory.
func (l *leadership) moveInStore(ctx context.Context, source *inodestore.Inode, from, to dfs.Path) error {
	src, err := l.placeOf(ctx, from)
	if err != nil || src.store == nil {
		return err
	}
	_, rel := l.m.machine.Mounts().Resolve(to)
	if source.Persist != dfs.Persisted {
		return l.renameUnpersisted(ctx, src, source, from, to, rel)
	}
	err = src.store.Rename(ctx, src.rel, rel)
	if dfs.IsKind(err, dfs.NotFound) {
		if there, failed := src.store.Stat(ctx, rel); failed == nil && (source.IsDir() || there.Size == source.Length) {
			return nil // an earlier try of this rename got so far
		}
	}
	if err != nil && !source.IsDir() && renamedDespite(ctx, src, rel, source) {
		return nil
	}
	return dfs.Wrap(err, "rename in the under store", string(from))
}

// renamedDespite reports whether a file's rename that returned an error was applied: the source is
// gone, and the target has its length.
func renamedDespite(ctx context.Context, src place, target string, source *inodestore.Inode) bool {
	if _, err := src.store.Stat(ctx, src.rel); !absentInStore(err) {
		return false
	}
	there, err := src.store.Stat(ctx, target)
	return err == nil && !there.Dir && there.Size == source.Length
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
func (l *leadership) renameUnpersisted(ctx context.Context, src place, source *inodestore.Inode, from, to dfs.Path, rel string) error {
	if !source.IsDir() && mayBeInStore(source) {
		if err := removeLeft(ctx, src.store, src.rel); err != nil {
			return dfs.Wrap(err, "rename: clear the source in the under store", string(from))
		}
	}
	if err := l.removeReplaced(ctx, src.store, rel); err != nil {
		return dfs.Wrap(err, "rename: remove the replaced target from the under store", string(to))
	}
	if !source.IsDir() {
		return nil
	}
	err := src.store.Rename(ctx, src.rel, rel) // with what a persisted file's driver made in it
	if absentInStore(err) {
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
	return n.IsDir() || n.Persist != dfs.NotPersisted || n.LastVersion > 1
}
