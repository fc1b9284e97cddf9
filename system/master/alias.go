package master

import (
	"context"
	"errors"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// A file with hard links is stored at its primary link (see package namespace). Operations on the
// file itself are redirected to that path, so path locks, under stores and workers see one path per
// file. If the primary link changes before the evaluation, the evaluator returns ErrPrimaryMoved
// and the path is resolved again.

// itself has op name a file by the path at which it lies, and gives the file's id, when it was named by an alias; else it is op, and 0.
// op itself is not changed, since it is used again when the file has moved meanwhile. A cluster that never had a file with several names pays
// one atomic load.
func (l *leadership) itself(r *namespace.Request, op *proto.Operation) (*proto.Operation, dfs.InodeID) {
	if !l.m.machine.HasHardLinks() || !aboutFile(op) {
		return op, 0
	}
	p, err := dfs.ParsePath(pathIn(op))
	if err != nil {
		return op, 0 // the operation says it
	}
	at, id := l.m.machine.PrimaryPath(r, p)
	if id == 0 {
		return op, 0
	}
	op = protobuf.Clone(op).(*proto.Operation)
	switch k := op.Kind.(type) {
	case *proto.Operation_CreateFile:
		k.CreateFile.Path = string(at)
	case *proto.Operation_CompleteFile:
		k.CompleteFile.Path = string(at)
		id = 0 // its file is named by id
	case *proto.Operation_SetAttribute:
		k.SetAttribute.Path = string(at)
	case *proto.Operation_SetXattr:
		k.SetXattr.Path = string(at)
	case *proto.Operation_Free:
		k.Free.Path = string(at)
	case *proto.Operation_Persist:
		k.Persist.Path = string(at)
	case *proto.Operation_Load:
		k.Load.Path = string(at)
	}
	return op, id
}

// aboutFile tells whether op concerns what its path leads to, and not the name.
func aboutFile(op *proto.Operation) bool {
	switch k := op.Kind.(type) {
	case *proto.Operation_CreateFile:
		return k.CreateFile.Overwrite // else the name alone counts, and is taken
	case *proto.Operation_CompleteFile, *proto.Operation_SetAttribute, *proto.Operation_SetXattr, *proto.Operation_Free,
		*proto.Operation_Persist, *proto.Operation_Load:
		return true
	}
	return false
}

// relinkPause is the delay before a retry after ErrPrimaryMoved. The link may belong to a removed
// file and be about to be purged.
const awayPause = 5 * time.Millisecond

// retryOnRelink calls f until it returns something other than ErrPrimaryMoved.
func (l *leadership) wherever(ctx context.Context, f func() (*proto.Result, error)) (*proto.Result, error) {
	for {
		res, err := f()
		if !errors.Is(err, namespace.ErrPrimaryMoved) {
			return res, err
		}
		if err := l.settle(ctx); err != nil {
			return nil, err
		}
		if err := l.m.h.Sleep(ctx, awayPause); err != nil {
			return nil, err
		}
	}
}

// link gives a file one more name, when an under store has to be asked what lies at the two paths. The store itself knows one name of each file.
func (l *leadership) link(ctx context.Context, r namespace.Request, op *proto.LinkFile) (*proto.Result, error) {
	from, err := dfs.ParsePath(op.Source)
	if err != nil {
		return nil, err
	}
	to, err := dfs.ParsePath(op.Target)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(l.know(ctx, from), l.discover(ctx, to)); err != nil {
		return nil, err
	}
	return l.finish(ctx, op.Target)(l.e.Link(ctx, r, from, to))
}

// linkFast is link when the namespace knows both.
func (l *leadership) linkFast(op *proto.LinkFile) evaluated {
	return func(ctx context.Context, r namespace.Request) (*namespace.Proposal, answering, error) {
		from, err := dfs.ParsePath(op.Source)
		if err != nil {
			return nil, nil, err
		}
		to, err := dfs.ParsePath(op.Target)
		if err != nil {
			return nil, nil, err
		}
		out, err := l.e.Link(ctx, r, from, to)
		return out.Proposal, l.statusAnswer(out, op.Target), err
	}
}

// withoutPrimaryLinks calls f, which removes or replaces names. While f returns ErrPrimaryLink, it
// moves the primary links away from names and tries again. Links below the directory removing are
// not candidates.
func (l *leadership) withoutFirstNames(ctx context.Context, leaving dfs.Path, f func() (*proto.Result, error), names ...dfs.Path) (*proto.Result, error) {
	for {
		res, err := f()
		if !errors.Is(err, namespace.ErrPrimaryLink) {
			return res, err
		}
		for _, p := range names {
			if err := l.giveWay(ctx, p, leaving); err != nil {
				return nil, err
			}
		}
	}
}

// demotePrimary makes another link the primary link of the file at p, so that p can be removed. It
// does nothing if the file has no other link. If ctx ends, the swap continues in the background.
func (l *leadership) giveWay(ctx context.Context, p, leaving dfs.Path) error {
	for {
		swap, needed, err := l.e.PlanSwap(p, leaving)
		if err != nil || !needed {
			return err
		}
		claim, err := l.e.LockPaths(ctx, swap.From, swap.To)
		if err != nil {
			return err
		}
		if now, _, err := l.e.PlanSwap(p, leaving); err != nil || now != swap {
			// The plan was made without the lock.
			claim.Unlock()
			if err != nil {
				return err
			}
			continue
		}
		done := l.m.h.NewEvent()
		l.task("swap-names", func() {
			defer done.Set()
			defer claim.Unlock()
			if err = l.e.BeginSwap(l.ctx, claim, swap); err == nil {
				err = l.swap(claim, swap)
			}
		})
		if waited := done.Wait(ctx); waited != nil {
			return dfs.Wrap(waited, "move a file to another hard link", string(p))
		}
		if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
		if err := l.sync.Fresh(ctx, p, false); err != nil {
			// The under store has lost the file; a sync removes it.
			return err
		}
	}
}

// swapPause is the delay before retrying an under-store rename whose outcome is unknown.
const swapPause = time.Second

// finishSwap completes a logged swap in the under store and then in the namespace. It retries,
// holding the lock, for as long as the store's outcome is unknown. Giving up could leave the file
// at different paths in the two places, and the next sync would then treat it as deleted.
func (l *leadership) swap(claim *namespace.PathLock, s namespace.Swap) error {
	for {
		err := l.swapInStore(s)
		switch dfs.KindOf(err) {
		case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable, dfs.Unknown:
			if err != nil {
				l.m.log.Warn("cannot move a file to another hard link; retrying", "from", s.From, "to", s.To, "error", err)
				if err := l.m.h.Sleep(l.ctx, swapPause); err != nil {
					return err
				}
				continue
			}
		}
		if err != nil {
			return errors.Join(err, l.e.CancelSwap(l.ctx, claim, s))
		}
		return l.e.EndSwap(l.ctx, claim, s)
	}
}

// swapInStore renames the file in the under store. It is idempotent.
func (l *leadership) swapInStore(s namespace.Swap) error {
	n, _, _, err := l.m.machine.Peek(s.From)
	if err != nil || n == nil {
		return err
	}
	ctx, cancel := l.m.h.WithTimeout(l.ctx, slowLimit)
	defer cancel()
	// The store has nothing of this file at s.To, so whatever is there belongs to another program.
	err = l.moveInStore(ctx, n, s.From, s.To, ufs.RenameOptions{NoReplace: true, Resume: true})
	if dfs.IsKind(err, dfs.AlreadyExists) {
		return dfs.Errorf(dfs.AlreadyExists, "move a file to another hard link", string(s.From), "another program created "+
			"%s in the under store: rename or remove the hard link of that name first", s.To)
	}
	return err
}

// resumeSwaps locks the paths of the swaps that an earlier leader left unfinished, and continues
// each in a goroutine.
func (l *leadership) resumeSwaps(ctx context.Context) error {
	begun, err := l.m.machine.Swaps()
	for _, s := range begun {
		if s.From == "" || s.To == "" { // One of the links no longer exists.
			if err := l.e.CancelSwap(ctx, nil, s); err != nil {
				return err
			}
			continue
		}
		claim, err := l.e.LockPaths(ctx, s.From, s.To)
		if err != nil {
			return err
		}
		l.task("resume-swap", func() {
			defer claim.Unlock()
			if err := l.swap(claim, s); err != nil && l.ctx.Err() == nil {
				l.m.log.Warn("cannot move a file to another hard link", "from", s.From, "to", s.To, "error", err)
			}
		})
	}
	return err
}

// linkedOutside returns up to limit files whose primary link is below dir and that have another
// link outside it.
func (l *leadership) namedOutside(ctx context.Context, dir dfs.Path, limit int) (files []dfs.Path, err error) {
	if !l.m.machine.HasHardLinks() {
		return nil, nil
	}
	if err := l.e.AwaitApplied(ctx); err != nil { // Include links that are not applied yet.
		return nil, err
	}
	err = l.walk(ctx, dir, func(at dfs.Path, n walked) error {
		if n.IsDir() || namespace.SecondaryLinks(n) == 0 {
			return nil
		}
		_, outside, err := l.e.PlanSwap(at, dir)
		if outside {
			files = append(files, at)
		}
		if err == nil && len(files) == limit {
			err = errEnough
		}
		return err
	})
	if errors.Is(err, errEnough) || dfs.IsKind(err, dfs.NotFound) {
		err = nil
	}
	return files, err
}

// errEnough stops a walk early.
var errEnough = errors.New("enough")

// swapsPerWalk limits the files that one walk of a directory collects.
const namesAtOnce = 10_000

// moveLinksOut moves primary links out of the tree at p, which is about to be removed.
func (l *leadership) moveOut(ctx context.Context, p dfs.Path) error {
	files, err := l.namedOutside(ctx, p, namesAtOnce)
	for i := 0; i < len(files) && err == nil; i++ {
		err = l.giveWay(ctx, files[i], p)
	}
	return err
}
