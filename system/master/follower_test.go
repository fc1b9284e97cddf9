package master

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// onceLeader gives one read index, and leads no more after that.
type onceLeader struct {
	proto.UnimplementedFollowersServer
	index atomic.Uint64
}

func (l *onceLeader) ReadIndex(context.Context, *proto.ReadIndexRequest) (*proto.ReadIndexResponse, error) {
	if index := l.index.Swap(0); index != 0 {
		return &proto.ReadIndexResponse{Index: index}, nil
	}
	return nil, rpc.ToStatus(dfs.Errorf(dfs.NotLeader, "give the read index", "", "no longer"))
}

// TestFollowerAheadOfItsIndex (INV-2): a state that is newer than the leader's word is shown only after another word. Whatever is no plain
// read is left to the leader.
func TestFollowerAheadOfItsIndex(t *testing.T) {
	server, err := host.NewReal().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	leader := &onceLeader{}
	proto.RegisterFollowersServer(server, leader)
	server.Serve()
	defer server.Stop(t.Context())
	r := newRig(t, func(c *Config) { c.Address = server.Addr() })
	r.must(opMkdir("/d"))
	plain := opStat("/d")
	plain.GetGetStatus().Locations = false
	ask := func(index uint64) *proto.ResultBatch {
		leader.index.Store(index)
		return r.m.follower.execute(t.Context(), namespace.Request{}, []*proto.Operation{plain, opStat("/d"), opMkdir("/e"), {}})
	}
	if got := ask(r.m.machine.AppliedIndex() - 1); !dfs.IsKind(rpc.ErrorFromProto(got.Error), dfs.Unavailable) {
		t.Errorf("ahead of its index it answered %v", got)
	}
	got := ask(r.m.machine.AppliedIndex())
	if got.Error != nil || got.Results[0].Status.GetPath() != "/d" {
		t.Fatalf("at its index it answered %v", got)
	}
	for _, res := range got.Results[1:] {
		if !dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.NotLeader) {
			t.Errorf("what is no plain read was answered with %v", res)
		}
	}
}
