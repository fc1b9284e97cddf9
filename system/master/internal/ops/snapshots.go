package ops

import (
	"context"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// addSnapshot implements proto.AddSnapshot.
func addSnapshot(ctx context.Context, c *call, r namespace.Request, op *proto.AddSnapshot) (*proto.Result, error) {
	s := op.Snapshot
	if err := namespace.CheckSnapshot(s); err != nil {
		return nil, err
	}

	for _, dir := range []string{s.Directory, s.Repository} {
		if err := c.Stores.LoadIfUnknown(ctx, dfs.Path(dir)); err != nil {
			return nil, err
		}
	}

	if err := c.Stores.Syncer.SyncNow(ctx, snapshot.Root(s), false); err != nil { // The store may use the name.
		return nil, err
	}
	return c.replyWithRecord(ctx, r)(c.Evaluator.AddSnapshot(ctx, r, s))
}

// setSnapshotAccess implements proto.SetSnapshotAccess.
func setSnapshotAccess(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetSnapshotAccess,
) (*proto.Result, error) {
	return c.replyWithRecord(ctx, r)(c.Evaluator.SetSnapshotAccess(ctx, r, p, op))
}

// removeSnapshot implements proto.RemoveSnapshot.
func removeSnapshot(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.RemoveSnapshot,
) (*proto.Result, error) {
	before := c.recordOf(r, r.Operation)
	res, err := c.replyWithRecord(ctx, r)(c.Evaluator.RemoveSnapshot(ctx, r, p, op))
	if err == nil && op.Forget {
		res.Snapshots = before
	}
	return res, err
}

// replyWithRecord is like reply for a blocking mutation of the record of a dataset snapshot.
func (c *call) replyWithRecord(
	ctx context.Context, r namespace.Request,
) func(*namespace.Proposal, error) (*proto.Result, error) {
	return func(p *namespace.Proposal, err error) (*proto.Result, error) {
		if err != nil {
			return nil, err
		}
		return c.await(ctx, p, func(*namespace.Proposal) *proto.Result {
			return &proto.Result{Snapshots: c.recordOf(r, r.Operation)}
		})
	}
}

// recordOf returns Result.snapshots for the mutation op. A job executor gets the source even if its
// user may not read the snapshot, because it has to clean up the repository.
func (x *Executor) recordOf(r namespace.Request, op *proto.Operation) []*proto.DatasetSnapshot {
	var s *proto.DatasetSnapshot
	switch m := specOf(op).message(op).(type) {
	case *proto.AddSnapshot:
		s = x.State.DatasetSnapshots().Get(dfs.Path(m.Snapshot.GetDirectory()), m.Snapshot.GetName())
	case *proto.RemoveSnapshot:
		s = x.State.DatasetSnapshots().Get(dfs.Path(cleaned(m.Path)), m.Name)
	case *proto.SetSnapshotAccess:
		list := &proto.ListSnapshots{Path: m.Path, Name: m.Name, OnlyKnown: true}
		return x.readNow(r, &proto.Operation{Kind: &proto.Operation_ListSnapshots{ListSnapshots: list}}).Snapshots
	}

	if s == nil {
		return nil
	}
	return []*proto.DatasetSnapshot{s}
}

// readNow serves a read from the applied state, without a sync or a leadership check.
func (x *Executor) readNow(r namespace.Request, op *proto.Operation) (res *proto.Result) {
	_ = x.State.View(func(reader inodestore.Reader) error {
		res = x.newView(reader, &r).read(op)
		return nil
	})
	return res
}

// nearSnapshot reports whether the mutation op must pass runInSnapshot. A write that is already
// open is checked when it takes its path.
func (x *Executor) nearSnapshot(s *spec, op *proto.Operation) bool {
	table := x.State.DatasetSnapshots()
	return len(table.All()) > 0 && op.GetCompleteFile() == nil &&
		(table.MayConcern(s.path(op)) || table.MayConcern(s.entry(op)))
}

// runInSnapshot takes the place of the handler of a mutation with a virtual path. It returns nil
// and no error for other mutations.
func (c *call) runInSnapshot(
	ctx context.Context, r namespace.Request, s *spec, op *proto.Operation,
) (*proto.Result, error) {
	for _, text := range []string{s.entry(op), s.path(op)} {
		p, err := dfs.ParsePath(text)
		if err != nil {
			return nil, err
		}

		virtual := c.State.DatasetSnapshots().IsVirtual(p)
		if virtual {
			err = c.checkReaches(r, p)
		} else {
			err = c.loadRealDirectories(ctx, p)
		}
		if err != nil {
			return nil, err
		}

		if file := op.GetLoadProperties().GetSnapshotFile(); virtual && file != nil {
			return snapshotEncryption(ctx, c, r, p, file)
		}
		if virtual && (op.GetLoad() != nil || op.GetPersist() != nil) {
			return &proto.Result{}, c.ReadIndex.Wait(ctx)
		}

		name := strings.ReplaceAll(string(s.field.Name()), "_", " ")
		if err := c.Evaluator.CheckOutsideSnapshots(name, p); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// checkReaches checks that r may search the real directories above the virtual path p.
func (c *call) checkReaches(r namespace.Request, p dfs.Path) error {
	dir := p.Parent()
	if s := c.State.DatasetSnapshots().Containing(p); s != nil {
		dir = dfs.Path(s.Directory)
	}

	return c.State.View(func(reader inodestore.Reader) error {
		_, err := namespace.Directory(reader, &r, dir, namespace.PermSearch, "look up")
		return err
	})
}

// loadRealDirectories looks for the under store's counterparts of the virtual directories above p.
func (c *call) loadRealDirectories(ctx context.Context, p dfs.Path) error {
	for root := range snapshot.PossibleRoots(p) {
		dir := root.Parent()
		if n, _, _, _ := c.State.Peek(dir); n == nil && c.State.DatasetSnapshots().IsVirtualDirectory(dir) {
			if err := c.Stores.Syncer.ConfirmNow(ctx, dir); err != nil {
				return err
			}
		}
	}
	return nil
}
