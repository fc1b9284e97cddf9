package rpc

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/tracing"
)

// clusterHeader is the gRPC header that names the caller's cluster.
const clusterHeader = "forebay-cluster"

// ClusterToProto returns c as a message, or nil if c is not known.
func ClusterToProto(c dfs.Cluster) *pb.Cluster {
	if !c.Known() {
		return nil
	}
	return &pb.Cluster{Id: uint64(c.ID), Generation: c.Generation}
}

// ClusterFromProto is the inverse of ClusterToProto.
func ClusterFromProto(m *pb.Cluster) dfs.Cluster {
	return dfs.Cluster{ID: dfs.ClusterID(m.GetId()), Generation: m.GetGeneration()}
}

// CheckMaster compares the cluster that a client has been using with the cluster of a master, and
// returns an error if that master must not serve the client. The error is Unavailable, because
// another master may belong to the client's cluster.
func CheckMaster(client, master dfs.Cluster) error {
	const op = "check cluster ID"
	switch {
	case !client.Known() || !master.Known():
	case client.ID != master.ID:
		return dfs.Errorf(dfs.Unavailable, op, "", "this client has been using cluster %v, but the master belongs to "+
			"cluster %v: correct the list of masters; if the cluster was replaced on purpose, restart the client or "+
			"mount again", client.ID, master.ID)
	case client.Generation > master.Generation:
		return dfs.Errorf(dfs.Unavailable, op, "", "this client has been using cluster %v, but the master still has "+
			"the state of %v from before a restore or recovery: stop that master and empty its directories",
			client, master)
	}
	return nil
}

// ClusterPin binds a process to the first cluster that responds to it. The connections of a pool
// made with NewPinnedPool send that cluster's identity with every request, so that another cluster
// never interprets the IDs that the process has cached. If the same cluster reports a later
// generation, as it does after a restore, the pin is updated.
//
// The zero value is an unset pin. It is safe for concurrent use.
type ClusterPin struct {
	current atomic.Pointer[pinned]
	notify  atomic.Pointer[func(dfs.Cluster)]
}

// Notify makes the pin call f as soon as the cluster is known, and again when its generation
// changes. It replaces any earlier f. A process that passes its cached IDs on to another process
// can use f to record which cluster the IDs belong to.
func (p *ClusterPin) Notify(f func(dfs.Cluster)) {
	p.notify.Store(&f)
	if c := p.Cluster(); c.Known() {
		f(c)
	}
}

type pinned struct {
	cluster dfs.Cluster
	message *pb.Cluster
	header  string
}

// Cluster returns the pinned cluster, which is the zero value before the first response.
func (p *ClusterPin) Cluster() dfs.Cluster {
	if c := p.current.Load(); c != nil {
		return c.cluster
	}
	return dfs.Cluster{}
}

// Observe pins the cluster c that a master has reported. If another cluster or a later generation
// is already pinned, it returns the error of CheckMaster.
func (p *ClusterPin) Observe(c dfs.Cluster) error {
	for c.Known() {
		old := p.current.Load()
		if old != nil {
			if err := CheckMaster(old.cluster, c); err != nil || old.cluster == c {
				return err
			}
		}

		if p.current.CompareAndSwap(old, &pinned{c, ClusterToProto(c), formatCluster(c)}) {
			if f := p.notify.Load(); f != nil {
				(*f)(c)
			}
			break
		}
	}
	return nil
}

func formatCluster(c dfs.Cluster) string { return fmt.Sprintf("%v/%x", c.ID, c.Generation) }

func parseCluster(text string) (dfs.Cluster, error) {
	first, second, _ := strings.Cut(text, "/")
	id, idErr := strconv.ParseUint(first, 16, 64)
	generation, generationErr := strconv.ParseUint(second, 16, 64)
	if idErr != nil || generationErr != nil || id == 0 {
		return dfs.Cluster{}, dfs.Errorf(dfs.InvalidArgument, "check cluster ID", "", "malformed header %.64q", text)
	}
	return dfs.Cluster{ID: dfs.ClusterID(id), Generation: generation}, nil
}

// CallerCluster returns the cluster that the caller of an RPC named, or the zero value if the
// caller named none.
func CallerCluster(ctx context.Context) (dfs.Cluster, error) {
	values := metadata.ValueFromIncomingContext(ctx, clusterHeader)
	if len(values) == 0 {
		return dfs.Cluster{}, nil
	}
	return parseCluster(values[0])
}

// NewPinnedPool returns a Pool whose connections name pin's cluster in every request, and set pin
// from the masters' responses.
func NewPinnedPool(h host.Host, pin *ClusterPin) *Pool {
	p := NewPool(h, 0)
	p.pin = pin
	return p
}

// pinnedConn adds the pinned cluster and the caller's span to calls. Metadata batches carry the
// cluster in a field instead of the header, because their stream is opened before it is known.
type pinnedConn struct {
	host.Conn
	pin *ClusterPin
}

// Invoke implements grpc.ClientConnInterface.
func (c pinnedConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if !c.pin.stamp(args) {
		ctx = c.pin.outgoing(ctx)
	}
	if err := c.Conn.Invoke(tracing.Outgoing(ctx), method, args, reply, opts...); err != nil {
		return err
	}
	return c.pin.observeReply(reply)
}

// NewStream implements grpc.ClientConnInterface.
func (c pinnedConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string,
	opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if method != pb.Metadata_Stream_FullMethodName {
		return c.Conn.NewStream(tracing.Outgoing(c.pin.outgoing(ctx)), desc, method, opts...)
	}
	stream, err := c.Conn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, err
	}
	return pinnedStream{stream, c.pin}, nil
}

type pinnedStream struct {
	grpc.ClientStream
	pin *ClusterPin
}

// SendMsg implements grpc.ClientStream.
func (s pinnedStream) SendMsg(m any) error {
	s.pin.stamp(m)
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements grpc.ClientStream.
func (s pinnedStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		return err
	}
	return s.pin.observeReply(m)
}

func (p *ClusterPin) outgoing(ctx context.Context) context.Context {
	if c := p.current.Load(); c != nil {
		return metadata.AppendToOutgoingContext(ctx, clusterHeader, c.header)
	}
	return ctx
}

// stamp sets the cluster of a metadata batch, and reports whether request is one.
func (p *ClusterPin) stamp(request any) bool {
	batch, ok := request.(*pb.OperationBatch)
	if c := p.current.Load(); ok && c != nil {
		batch.Cluster = c.message
	}
	return ok
}

func (p *ClusterPin) observeReply(reply any) error {
	if results, ok := reply.(*pb.ResultBatch); ok {
		return ToStatus(p.Observe(ClusterFromProto(results.Cluster)))
	}
	return nil
}

// CheckCluster returns a registrar that registers services with s, and calls check with the
// caller's cluster before each of their RPCs. An error from check is returned to the caller.
func CheckCluster(s grpc.ServiceRegistrar, check func(caller dfs.Cluster) error) grpc.ServiceRegistrar {
	return checkedRegistrar{s, check}
}

type checkedRegistrar struct {
	inner grpc.ServiceRegistrar
	check func(dfs.Cluster) error
}

func (r checkedRegistrar) admit(ctx context.Context) error {
	caller, err := CallerCluster(ctx)
	if err == nil {
		err = r.check(caller)
	}
	return ToStatus(err)
}

// RegisterService implements grpc.ServiceRegistrar.
func (r checkedRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	checked := *desc
	checked.Methods, checked.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		checked.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error,
			interceptor grpc.UnaryServerInterceptor) (any, error) {
			if err := r.admit(ctx); err != nil {
				return nil, err
			}
			return m.Handler(srv, ctx, decode, interceptor)
		}
	}

	for i, s := range desc.Streams {
		checked.Streams[i].Handler = func(srv any, stream grpc.ServerStream) error {
			if err := r.admit(stream.Context()); err != nil {
				return err
			}
			return s.Handler(srv, stream)
		}
	}
	r.inner.RegisterService(&checked, impl)
}
