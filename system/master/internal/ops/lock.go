package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// lockFile replaces a session's locks on a file. If another session holds a delegation (the right
// to grant locks on the file locally), that session is asked to return it. This happens on every
// conflicting request, so a lost notification costs only one retry.
func lockFile(ctx context.Context, c *call, r namespace.Request, op *proto.LockFile) (*proto.Result, error) {
	id := dfs.InodeID(op.Inode)
	out, err := c.Evaluator.LockFile(ctx, r, op)
	if err != nil {
		if op.Notify && (dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.Incomplete)) {
			c.Sessions.AddWaiter(id, r.Session)
		}
		if out.Delegate != 0 {
			c.Coherence.Table.NotifyLocks(out.Delegate, id)
		}
		return nil, err
	}

	return c.await(ctx, out.Proposal, func(p *namespace.Proposal) *proto.Result {
		c.Sessions.WakeWaiters(id, r.Session)
		return &proto.Result{
			LockDelegated: p.LockDelegated(), LocksGone: p.LocksGone(), LeaseNs: int64(c.Sessions.LockLease()),
			Reclaimed: c.Evaluator.LockedFiles(r.Session, op.Reclaim),
		}
	})
}

// listLocks returns the locks held on a file.
func listLocks(v *view, op *proto.ListLocks) (*proto.Result, error) {
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}

	held, err := v.state.Locks(v.reader, v.req, p)
	if err != nil {
		return nil, err
	}

	res := &proto.Result{}
	for _, h := range held {
		m := &proto.HeldLock{Session: uint64(h.Session), Client: h.Client}
		if !h.Delegated {
			m.Lock = rpc.LockToProto(h.Lock)
		}
		res.Locks = append(res.Locks, m)
	}
	return res, nil
}
