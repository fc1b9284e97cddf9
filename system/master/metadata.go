package master

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits on a client's stream.
const (
	maxBatchesInFlight   = 16
	maxOperationsInBatch = 4096
	readsInView          = 64 // Apply waits for a view: a batch of long listings must not hold it for all of them
)

// Execute implements proto.MetadataServer. It reports errors in the ResultBatch, never as a gRPC
// status.
func (m *Master) Execute(ctx context.Context, b *proto.OperationBatch) (*proto.ResultBatch, error) {
	answer := m.execute(ctx, b)
	answer.BatchId = b.BatchId
	return answer, nil
}

// Stream implements proto.MetadataServer. Up to maxBatchesInFlight batches of a stream run
// concurrently.
func (m *Master) Stream(stream rpc.OperationStream) error {
	return rpc.ServeStream(m.h, &leadersStream{OperationStream: stream, m: m}, maxBatchesInFlight, m.execute)
}

// leaderOnlyStream ends a stream after the first batch that this master must redirect to another
// leader. Tens of thousands of abandoned streams would otherwise occupy about a gigabyte. While
// there is no leader the stream stays open, so that clients learn the reason.
type leadersStream struct {
	rpc.OperationStream
	m    *Master
	last bool
}

// Recv implements grpc.BidiStreamingServer.
func (s *leadersStream) Recv() (*proto.OperationBatch, error) {
	if s.last {
		return nil, io.EOF
	}
	b, err := s.OperationStream.Recv()
	if !s.m.Serving() && !b.GetAnyMaster() {
		leader := s.m.journal.Leader()
		s.last = leader != "" && leader != s.m.cfg.ID
	}
	return b, err
}

// execute runs a batch. If the whole batch fails, none of its operations was attempted. Resending a
// batch to any master is safe, because mutations carry sequence numbers.
func (m *Master) execute(ctx context.Context, b *proto.OperationBatch) *proto.ResultBatch {
	if err := m.checkCluster(rpc.ClusterFromProto(b.Cluster)); err != nil {
		return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}
	}
	answer := m.executeChecked(ctx, b)
	if answer.Error == nil {
		answer.Cluster = rpc.ClusterToProto(m.machine.Cluster())
	}
	return answer
}

// executeChecked is execute for a batch whose cluster has been checked.
func (m *Master) executeChecked(ctx context.Context, b *proto.OperationBatch) *proto.ResultBatch {
	l := m.leader.Load()
	switch {
	case l == nil && !b.AnyMaster:
		return refuse(m.notLeader("execute batch"))
	case len(b.Operations) > maxOperationsInBatch:
		return refuse(dfs.Errorf(dfs.InvalidArgument, "execute batch", "", "%d operations exceed the limit of %d", len(b.Operations), maxOperationsInBatch))
	}
	req := namespace.Request{
		Identity: rpc.IdentityFromProto(b.Identity), Superuser: m.cfg.Superuser,
		Session: dfs.SessionID(b.Session), AckedBelow: b.AckedBelow,
	}
	if l == nil {
		return m.follower.execute(ctx, req, b.Operations)
	}
	l.heard(req.Session)
	x := &execution{l: l, ctx: ctx, consistency: b.Consistency, results: make([]*proto.Result, len(b.Operations)), req: req}
	x.run(b.Operations)
	return &proto.ResultBatch{Results: x.results, WorkersVersion: l.workersVersion()}
}

// reject returns the reply to a batch that was not attempted.
func refuse(err *dfs.Error) *proto.ResultBatch {
	return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}
}

// errorResult returns the result of a failed operation.
func errorResult(err error) *proto.Result { return &proto.Result{Error: rpc.ErrorToProto(err)} }

// Barrier waits until everything evaluated so far is applied, and then confirms leadership. An
// error from the evaluator may depend on uncommitted proposals, and must not be returned to a
// client before a Barrier.
func (l *leadership) settle(ctx context.Context) error {
	if err := l.e.AwaitApplied(ctx); err != nil {
		return err
	}
	return l.reads.Wait(ctx)
}
