package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/restore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Cluster returns the cluster's ID and generation. It returns the zero value until this master has
// applied the journal entry that sets them.
func (m *Master) Cluster() dfs.Cluster { return m.state.Cluster() }

// establishIdentity copies the cluster ID and generation from the journal into the state machine,
// or chooses them for a new cluster. A new leader calls it before serving requests.
func (m *Master) establishIdentity(ctx context.Context, e *namespace.Evaluator) error {
	have, want := m.state.Cluster(), m.journal.Status().Cluster
	switch {
	case !want.Known() && !have.Known():
		want = dfs.Cluster{ID: dfs.ClusterID(m.h.Rand().Uint64() | 1), Generation: 1}
	case !want.Known() || want == have:
		return nil
	case have.Known() && have.ID != want.ID:
		return dfs.Errorf(dfs.Corrupted, "check cluster ID", m.cfg.ID, "the journal belongs to cluster %v, but the "+
			"inode store to cluster %v: empty both directories, and start this master again", want.ID, have.ID)
	case have.Known():
		// This precedes Identify, so that the next leader repeats it after a failure. It keeps its
		// progress if ctx ends.
		if err := restore.Hold(ctx, m.state, e, m.h.Now(), m.cfg.Superuser, m.journal.Status().Restored); err != nil {
			return err
		}
	}
	return e.Identify(ctx, want)
}

// checkCluster rejects callers that belong to another cluster, or to a later generation of this
// cluster. The generation increases when the masters are restored or recovered.
func (m *Master) checkCluster(caller dfs.Cluster) error {
	return rpc.CheckMaster(caller, m.state.Cluster())
}

// checkWorkerCall is checkCluster for the Blocks service. Unlike a client, a worker must also have
// adopted the current generation (see Identify).
func (m *Master) checkWorkerCall(ctx context.Context) error {
	caller, err := rpc.CallerCluster(ctx)
	if ours := m.state.Cluster(); err == nil && caller.Known() && caller != ours {
		return foreignWorker(caller, ours)
	}
	return err
}

const opAdmitWorker = "admit worker"

func foreignWorker(worker, masters dfs.Cluster) error {
	if worker.ID == masters.ID {
		return dfs.Errorf(dfs.Unavailable, opAdmitWorker, "",
			"the worker belongs to cluster %v, but the masters to %v: "+
				"stop the masters that were left over from before the last restore or recovery", worker, masters)
	}
	return dfs.Errorf(dfs.Unavailable, opAdmitWorker, "",
		"the worker belongs to cluster %v, but the masters to cluster "+
			"%v: correct worker.masters, or restore the masters from a backup; to discard the worker's data "+
			"instead, stop "+
			"it, empty worker.dir and its tier directories, and start it again", worker.ID, masters.ID)
}

// Identify implements proto.BlocksServer. A worker calls it before registering, to check that it
// belongs to this cluster. If the worker is refused, the reason appears in the leader's report for
// as long as the worker keeps trying.
func (m *Master) Identify(ctx context.Context, req *proto.IdentifyRequest) (*proto.IdentifyResponse, error) {
	l := m.awaitLeader(ctx)
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader(opAdmitWorker))
	}

	ours := m.state.Cluster()
	theirs := rpc.ClusterFromProto(req.Cluster)
	var refusal error
	switch {
	case rpc.CheckMaster(theirs, ours) != nil:
		refusal = foreignWorker(theirs, ours)
	case theirs == ours && req.Seen != nil:
		diverged, err := l.diverged(ctx, req.Seen)
		if diverged && err == nil {
			err = l.verifier.NoteRollback(ctx)
		}
		if err != nil {
			return nil, rpc.ToStatus(err)
		}

		if diverged {
			refusal = dfs.Errorf(dfs.Unavailable, opAdmitWorker, "", "the worker has seen changes of cluster %v that "+
				"the masters do not have, so their directories were replaced by an older copy: put the newer "+
				"directories back, or accept the loss with 'forebay admin recover'", ours.ID)
		}
	}

	if refusal == nil {
		refusal = m.workers.CheckDuplicate(req.Worker, m.h.Now())
	}
	if refusal != nil {
		m.workers.RecordRefusal(req.Worker, dfs.DetailOf(refusal), m.h.Now())
		return &proto.IdentifyResponse{Refusal: rpc.ErrorToProto(refusal)}, nil
	}

	return &proto.IdentifyResponse{Cluster: rpc.ClusterToProto(ours), Position: m.historyPosition()}, nil
}

// diverged reports whether a worker has seen a point in the journal's history that the masters do
// not have. That happens if the masters' directories were replaced by an older copy.
func (l *leader) diverged(ctx context.Context, seen *proto.HistoryPosition) (bool, error) {
	p := namespace.HistoryPosition{Number: seen.Number, Epoch: seen.Epoch, Sequence: seen.Sequence}
	if ok, err := l.State.Contains(p); ok || err != nil {
		return false, err
	}

	// The position could also be missing because this master was deposed and the worker has seen
	// entries of the next leader. Confirm leadership and check again.
	if err := l.ReadIndex.Wait(ctx); err != nil {
		return false, err
	}

	ok, err := l.State.Contains(p)
	return !ok, err
}

func (m *Master) historyPosition() *proto.HistoryPosition {
	p := m.state.HistoryPosition()
	return &proto.HistoryPosition{Number: p.Number, Epoch: p.Epoch, Sequence: p.Sequence}
}

// Healthy returns an error if this master has failed permanently and needs an operator or a
// restart.
func (m *Master) Healthy() error { return m.journal.Status().Failure }
