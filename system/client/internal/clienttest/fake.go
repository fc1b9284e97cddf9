// Package clienttest provides scripted masters in virtual time, for tests of the client's packages.
package clienttest

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Run runs body in virtual time, on a host whose Dial reaches one FakeMaster for each script. Their
// addresses are "a:1", "b:1" and so on. The test fails if a goroutine stays blocked.
func Run(t *testing.T, scripts Scripts, body func(h host.Host, addresses []string, masters []*FakeMaster)) {
	t.Helper()
	h := &fakeHost{hosttest.NewVirtual(uint64(len(scripts))), map[string]*FakeMaster{}}
	var addresses []string
	var masters []*FakeMaster
	for i, script := range scripts {
		m := &FakeMaster{h: h, Address: string(rune('a'+i)) + ":1", script: script}
		h.masters[m.Address], addresses, masters = m, append(addresses, m.Address), append(masters, m)
	}

	if err := h.Run(func() { body(h, addresses, masters) }); err != nil {
		t.Error(err)
	}
}

type fakeHost struct {
	*hosttest.Virtual
	masters map[string]*FakeMaster
}

func (h *fakeHost) Dial(address string, _ ...grpc.DialOption) (host.Conn, error) {
	if m := h.masters[address]; m != nil {
		return fakeConn{m}, nil
	}
	return h.Virtual.Dial(address)
}

// fakeConn routes the Metadata and Callbacks services to a FakeMaster.
type fakeConn struct{ m *FakeMaster }

func (fakeConn) Close() error { return nil }

func (c fakeConn) Invoke(ctx context.Context, _ string, request, reply any, _ ...grpc.CallOption) error {
	response, err := c.m.Execute(ctx, request.(*pb.OperationBatch))
	return deliver(reply, response, err)
}

func (c fakeConn) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method == pb.Metadata_Stream_FullMethodName {
		return &metadataStream{m: c.m, ctx: ctx, sent: host.NewQueue[*pb.OperationBatch](c.m.h, 16)}, nil
	}
	if c.m.Callbacks == nil {
		return nil, dfs.Errorf(dfs.Unavailable, "open callback stream", "", "scripted")
	}
	stream, err := c.m.Callbacks.Open(ctx)
	return callbackStream{stream}, err
}

func deliver(to any, response proto.Message, err error) error {
	if err == nil {
		proto.Merge(to.(proto.Message), response)
	}
	return err
}

// metadataStream executes batches one at a time.
type metadataStream struct {
	grpc.ClientStream
	m    *FakeMaster
	ctx  context.Context
	sent *host.Queue[*pb.OperationBatch]
}

func (s *metadataStream) SendMsg(m any) error { return s.sent.Send(s.ctx, m.(*pb.OperationBatch)) }

func (s *metadataStream) RecvMsg(m any) error {
	b, err := s.sent.Recv(s.ctx)
	if err != nil {
		return err
	}
	response, err := s.m.Execute(s.ctx, b)
	if err == nil {
		response.BatchId = b.BatchId
	}
	return deliver(m, response, err)
}

type callbackStream struct{ pb.Callbacks_OpenClient }

func (s callbackStream) SendMsg(m any) error { return s.Send(m.(*pb.CallbackRequest)) }

func (s callbackStream) RecvMsg(m any) error {
	response, err := s.Recv()
	return deliver(m, response, err)
}

// FakeMaster is an in-memory master that records batches and responds with its script.
type FakeMaster struct {
	// Callbacks serves callback streams. If it is nil, they fail with Unavailable.
	Callbacks pb.CallbacksClient
	h         host.Host
	Address   string
	script    func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error)

	// Leader is the address that the master names as the leader when it is probed. If it is empty,
	// the master claims to be the leader itself.
	Leader string

	mu       sync.Mutex
	Requests []*pb.OperationBatch
}

// Execute records the batch and responds with the script. An empty batch is a probe, which is
// answered according to m.Leader and not recorded.
func (m *FakeMaster) Execute(ctx context.Context, b *pb.OperationBatch, _ ...grpc.CallOption) (*pb.ResultBatch, error) {
	if len(b.Operations) == 0 {
		if m.Leader != "" {
			return Refuse(dfs.NotLeader, m.Leader)
		}
		return &pb.ResultBatch{}, nil
	}
	m.mu.Lock()
	m.Requests = append(m.Requests, b)
	m.mu.Unlock()
	return m.script(ctx, b)
}

// Count returns the number of recorded batches whose first operation matches.
func (m *FakeMaster) Count(is func(*pb.Operation) bool) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range m.Requests {
		if is(b.Operations[0]) {
			n++
		}
	}
	return n
}

func IsOpenSession(op *pb.Operation) bool { return op.GetOpenSession() != nil }
func IsKeepAlive(op *pb.Operation) bool   { return op.GetKeepAlive() != nil }
func IsMutation(op *pb.Operation) bool    { return op.Sequence != 0 }

// Respond returns a response with one result or error.
func Respond(r *pb.Result, err error) (*pb.ResultBatch, error) {
	if err != nil {
		r = &pb.Result{Error: rpc.ErrorToProto(err)}
	}
	return &pb.ResultBatch{Results: []*pb.Result{r}}, nil
}

// Refuse returns a response that rejects the whole batch.
func Refuse(kind dfs.Kind, leader string) (*pb.ResultBatch, error) {
	return &pb.ResultBatch{
		Error: rpc.ErrorToProto(&dfs.Error{Kind: kind, Op: "execute", Detail: "scripted", Leader: leader}),
	}, nil
}

// Hang blocks until ctx ends, like a paused server.
func Hang(h host.Host, ctx context.Context) (*pb.ResultBatch, error) {
	_ = h.NewEvent().Wait(ctx)
	return nil, ctx.Err()
}

// SessionsThen returns a script that handles sessions, numbered from 1, and passes other operations
// to next.
func SessionsThen(
	next func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error),
) func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
	opened := uint64(0)
	return func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		switch op := b.Operations[0]; {
		case IsOpenSession(op):
			opened++
			return Respond(&pb.Result{Session: opened}, nil)
		case IsKeepAlive(op):
			return Respond(&pb.Result{}, nil)
		}
		return next(ctx, b)
	}
}

type Scripts = []func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error)

// WantKind fails the test unless err has the given kind.
func WantKind(t *testing.T, err error, kind dfs.Kind) {
	t.Helper()
	if !dfs.IsKind(err, kind) {
		t.Errorf("got %v, want kind %v", err, kind)
	}
}

func AMutation() *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_Rename{Rename: &pb.Rename{Source: "/a", Target: "/b"}}}
}

func ARead() *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_ListMounts{ListMounts: &pb.ListMounts{}}}
}

// Took returns how long f takes on h's clock.
func Took(h host.Host, f func()) time.Duration {
	began := h.Now()
	f()
	return h.Now().Sub(began)
}
