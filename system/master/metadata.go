package master

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/ops"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// ReadIndex implements proto.FollowersServer. It returns the journal index that a follower must
// apply before it serves a read. The leader does not know which paths the follower will read, so it
// first waits for all pending invalidations of client caches. If a caching client dies, this wait
// can last until the client's lease expires. Clients that read from a follower give up sooner and
// read from the leader instead.
func (m *Master) ReadIndex(ctx context.Context, req *proto.ReadIndexRequest) (*proto.ReadIndexResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("get the read index"))
	}

	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	res := &proto.ReadIndexResponse{Fresh: l.executor.AnswerQueries(req.GetQueries())}
	// View holds the state machine's lock, which ensures that the cache invalidations for all
	// entries up to this index have started.
	_ = m.state.View(func(inodestore.Reader) error {
		res.Index = m.state.AppliedIndex()
		return nil
	})
	err := l.coherence.Table.All().Wait(ctx)
	if err == nil {
		err = l.coherence.AwaitGracePeriod(ctx)
	}
	return res, rpc.ToStatus(err)
}

// Limits on a client's stream.
const (
	maxBatchesInFlight   = 16
	maxOperationsInBatch = 4096
)

// Execute implements proto.MetadataServer. It reports errors in the ResultBatch, never as a gRPC
// status.
func (m *Master) Execute(ctx context.Context, b *proto.OperationBatch) (*proto.ResultBatch, error) {
	timeout := time.Duration(b.TimeoutNs)
	if deadline, _ := ctx.Deadline(); timeout > 0 && deadline.Sub(m.h.Now()) > timeout+rpc.TimeoutMargin/2 {
		var cancel context.CancelFunc
		ctx, cancel = m.h.WithTimeout(ctx, timeout)
		defer cancel()
	}

	res := m.execute(ctx, b)
	res.BatchId = b.BatchId
	return res, nil
}

// Stream implements proto.MetadataServer. Up to maxBatchesInFlight batches of a stream run
// concurrently.
func (m *Master) Stream(stream rpc.OperationStream) error {
	return rpc.ServeStream(m.h, &leaderOnlyStream{OperationStream: stream, m: m}, maxBatchesInFlight, m.execute)
}

// leaderOnlyStream ends a client's stream after the first batch that this master must redirect to
// the leader. Otherwise a follower would hold a stream for every client that it redirected, and
// tens of thousands of them occupy about a gigabyte. While there is no leader the stream stays
// open, so that clients receive errors that explain why.
type leaderOnlyStream struct {
	rpc.OperationStream
	m    *Master
	last bool
}

// Recv implements grpc.BidiStreamingServer.
func (s *leaderOnlyStream) Recv() (*proto.OperationBatch, error) {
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
	began := m.h.Now()
	res := m.executeChecked(ctx, b)
	m.countOperations(b, res, began)
	if res.Error == nil {
		res.Cluster = rpc.ClusterToProto(m.state.Cluster())
	}
	return res
}

// countOperations records the operations of a finished batch. Each has the latency of the whole
// batch, because that is how long its caller waited.
func (m *Master) countOperations(b *proto.OperationBatch, res *proto.ResultBatch, began time.Time) {
	now := m.h.Now()
	if l := m.leader.Load(); l != nil {
		l.activity.AddOperations(now, len(res.Results))
	}
	if m.cfg.Requests == nil {
		return
	}

	for i, op := range b.Operations[:min(len(b.Operations), maxOperationsInBatch)] {
		result, failure := metrics.OK, res.Error
		if i < len(res.Results) {
			failure = cmp.Or(failure, res.Results[i].GetError())
		}
		if failure != nil {
			result = metrics.KindLabel(dfs.Kind(failure.Kind))
		}
		m.cfg.Requests.Observe(rpc.OperationName(op), result, now.Sub(began))
	}
}

// executeChecked is like execute, but assumes that the batch's cluster ID has been checked.
func (m *Master) executeChecked(ctx context.Context, b *proto.OperationBatch) *proto.ResultBatch {
	const op = "execute batch"
	l := m.leader.Load()
	if len(b.Operations) > 0 && !b.AnyMaster { // An empty batch is a probe.
		l = m.awaitLeader(ctx)
	}

	switch {
	case l == nil && !b.AnyMaster:
		return reject(m.notLeader(op))
	case len(b.Operations) > maxOperationsInBatch:
		return reject(dfs.Errorf(dfs.InvalidArgument, op, "", "%d operations exceed the limit of %d",
			len(b.Operations), maxOperationsInBatch))
	}

	req, err := m.admitBatch(ctx, b)
	if err != nil {
		return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}
	}

	slot, err := m.enter(ctx, b, req.Identity.User)
	if err != nil {
		return &proto.ResultBatch{Error: rpc.ErrorToProto(dfs.Wrap(err, op, ""))}
	}
	defer slot.Release()

	if l != nil && l.Ctx.Err() != nil { // The epoch has ended during the wait.
		return reject(m.notLeader(op))
	}

	res := &proto.ResultBatch{}
	if l == nil {
		res = m.follower.Execute(ctx, m.leaderAddress(), req, b.Operations)
	} else {
		res.Results = l.executor.Execute(ctx, req, b.Consistency, b.Operations)
		res.WorkersVersion = l.blocks.PlacementVersion()
		res.Masters = l.mastersUnless(b.MastersVersion)
	}

	ops.Audit(ctx, m.audit, &req, b.Operations, res.Results)
	rpc.TrimResults(res.Results)

	res.QueueDelayNs = int64(slot.Delay)
	res.BlockTokens = m.authority.Enabled()
	return res
}

// reject returns the reply to a batch that was not attempted.
func reject(err *dfs.Error) *proto.ResultBatch {
	return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}
}

// callbacksServer implements the Callbacks service.
type callbacksServer struct {
	proto.UnimplementedCallbacksServer
	m *Master
}

// Open implements proto.CallbacksServer.
func (s *callbacksServer) Open(stream coherence.CallbackStream) error {
	return s.serve(stream, (*coherence.Service).Serve)
}

// OpenMany implements proto.CallbacksServer.
func (s *callbacksServer) OpenMany(stream coherence.CallbackStream) error {
	return s.serve(stream, (*coherence.Service).ServeMany)
}

// serve passes a stream to the current leadership epoch, and redirects the client when the epoch
// ends.
func (s *callbacksServer) serve(
	stream coherence.CallbackStream, serve func(*coherence.Service, coherence.CallbackStream) error,
) error {
	const op = "open callback stream"
	l := s.m.awaitLeader(stream.Context())
	if l == nil {
		return rpc.ToStatus(s.m.notLeader(op))
	}
	err := serve(l.coherence, stream)
	if dfs.IsKind(err, dfs.NotLeader) {
		err = s.m.notLeader(op)
	}
	return rpc.ToStatus(err)
}
