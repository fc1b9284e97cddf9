package ops

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// readByRoute reads the start of a shared file as the Java and Python clients do: it has the leader
// choose the worker and renew the block token. Unlike them, it makes only one attempt, so it
// ignores the errors that faults cause.
func readByRoute(ctx context.Context, u *user.User) error {
	i, ok := u.PickShared()
	leader := u.Run.Cluster.Leader()
	if !ok || leader < 0 || u.Run.Spec.FileSize == 0 {
		return nil
	}

	want := u.Run.SharedContent(i).Bytes()
	got, err := followRoute(ctx, u, u.Run.Cluster.Addresses()[leader], spec.SharedPath(i))
	if (err == nil && (len(got) == 0 || !bytes.HasPrefix(want, got))) ||
		(security.IsDenial(err) && !errors.Is(err, errWorker)) {
		u.Run.Violations.Report("route", "client %d read %d bytes that do not begin %s: %v",
			u.ID, len(got), spec.SharedPath(i), err)
	}
	return nil
}

// errWorker marks the errors of a worker, which may refuse a token whose key has just been dropped.
var errWorker = errors.New("at the worker")

func followRoute(ctx context.Context, u *user.User, master string, p dfs.Path) ([]byte, error) {
	conns := rpc.NewPool(u.Node, 0)
	defer conns.Close()

	conn, err := conns.Get(master)
	if err != nil {
		return nil, err
	}

	route := func(op *proto.Operation) (*proto.Route, error) {
		response, err := proto.NewMetadataClient(conn).Execute(ctx,
			&proto.OperationBatch{Operations: []*proto.Operation{op}})
		if err != nil || response.Error != nil {
			return nil, errors.Join(rpc.FromStatus(err), rpc.ErrorFromProto(response.GetError()))
		}
		return response.Results[0].Route, rpc.ErrorFromProto(response.Results[0].Error)
	}

	r, err := route(&proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{
		Path: string(p), Route: 1,
	}}})
	if err == nil {
		r, err = route(&proto.Operation{Kind: &proto.Operation_RouteRead{RouteRead: &proto.RouteRead{
			File: r.File, Count: 1,
		}}})
	}

	if err == nil {
		conn, err = conns.Get(r.Blocks[0].Workers[0].Address)
	}
	if err != nil {
		return nil, err
	}

	stream, err := proto.NewDataClient(conn).Read(ctx,
		&proto.ReadRequest{File: r.File, Length: min(r.File.Length, 1000)})
	var data []byte
	for err == nil {
		var chunk *proto.ReadResponse
		chunk, err = stream.Recv()
		data = append(data, chunk.GetData()...)
	}

	if err == io.EOF {
		return data, nil
	}
	return nil, errors.Join(errWorker, rpc.FromStatus(err))
}
