package master

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// oneShotLeader returns one read index, and NotLeader after that.
type oneShotLeader struct {
	proto.UnimplementedFollowersServer
	index atomic.Uint64
}

func (l *oneShotLeader) ReadIndex(context.Context, *proto.ReadIndexRequest) (*proto.ReadIndexResponse, error) {
	if index := l.index.Swap(0); index != 0 {
		return &proto.ReadIndexResponse{Index: index}, nil
	}
	return nil, rpc.ToStatus(dfs.Errorf(dfs.NotLeader, "give the read index", "", "no longer"))
}

// TestFollowerReadIndex checks that a follower serves a read only when its applied index equals the
// leader's read index, and that it redirects mutations and reads of block locations to the leader.
func TestFollowerReadIndex(t *testing.T) { testenv.Virtual(t, testFollowerReadIndex) }

func testFollowerReadIndex(t *testing.T) {
	server, err := host.NewReal().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	leader := &oneShotLeader{}
	proto.RegisterFollowersServer(server, leader)
	server.Serve()
	defer server.Stop(t.Context())

	r := newRig(t, func(c *Config) { c.Address = server.Addr() })
	r.must(opMkdir("/d"))
	plain := opStat("/d")
	plain.GetGetStatus().Locations = false

	ask := func(ctx context.Context, index uint64) *proto.ResultBatch {
		leader.index.Store(index)
		return r.m.follower.Execute(ctx, server.Addr(), namespace.Request{},
			[]*proto.Operation{plain, opStat("/d"), opMkdir("/e"), {}})
	}

	if got := ask(t.Context(), r.m.state.AppliedIndex()-1); !dfs.IsKind(rpc.ErrorFromProto(got.Error),
		dfs.Unavailable) {
		t.Errorf("state ahead of the read index: %v", got)
	}

	got := ask(t.Context(), r.m.state.AppliedIndex())
	if got.Error != nil || got.Results[0].Status.GetPath() != "/d" {
		t.Fatalf("state at the read index: %v", got)
	}

	for _, res := range got.Results[1:] {
		if !dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.NotLeader) {
			t.Errorf("an operation other than a plain read returned %v", res)
		}
	}

	soon, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()

	if got := ask(soon, r.m.state.AppliedIndex()+1000); got.Error == nil {
		t.Errorf("state behind the read index: %v", got)
	}
}

// TestReadIndexWaitsForInvalidations checks that the leader returns no read index while an
// invalidation is unacknowledged.
func TestReadIndexWaitsForInvalidations(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f")
		w := r.openStream(0)
		w.renew(1)
		w.mustLease("/f")
		r.start(opMode("/f", 0o600, false))

		ask := func() (*proto.ReadIndexResponse, error) {
			soon, cancel := r.h.WithTimeout(context.Background(), coherence.StreamLease/10)
			defer cancel()
			return r.m.ReadIndex(soon, nil)
		}

		if got, err := ask(); err == nil {
			t.Errorf("%v was returned during the invalidation", got)
		}

		w.send(&proto.CallbackRequest{Acknowledged: w.receive().Number})
		if got, err := ask(); err != nil || got.Index != r.m.state.AppliedIndex() {
			t.Errorf("after the invalidation: %v, %v", got, err)
		}
	})
}

// TestTransferToTheLeader checks that a transfer to the current leader succeeds immediately.
func TestTransferToTheLeader(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		ctx, cancel := r.h.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := r.m.transfer(ctx, r.m.cfg.ID); err != nil {
			t.Error(err)
		}
	})
}

// TestReadIndexOfANewLeader checks that a new leader returns no read index while clients may still
// hold cache leases from the previous leader.
func TestReadIndexOfANewLeader(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.openStream(0)
		w.renew(1)
		begun := r.h.Now()
		r.newEpoch()
		if _, err := r.m.ReadIndex(context.Background(), nil); err != nil ||
			r.h.Now().Sub(begun) < coherence.StreamLease {
			t.Errorf("answered after %v, within the lease: %v", r.h.Now().Sub(begun), err)
		}
		w.cancel()
	})
}

// TestLeaderOnlyRequests checks that a deposed master redirects requests instead of serving them
// from its old state.
func TestLeaderOnlyRequests(t *testing.T) { testenv.Virtual(t, testLeaderOnlyRequests) }

func testLeaderOnlyRequests(t *testing.T) {
	r := newRig(t)
	r.createFiles(nil, "/f")
	r.m.leader.Swap(nil).end()

	failure := func(_ any, err error) error { return rpc.FromStatus(err) }
	ready := map[string]uint32{r.m.cfg.ID: uint32(namespace.LatestVersion)}
	for call, err := range map[string]error{
		"ReadIndex": failure(r.m.ReadIndex(testContext(t), nil)),
		"Upgrade":   failure(r.m.Upgrade(testContext(t), &proto.UpgradeRequest{LatestVersions: ready})),
		"PersistStatus": failure(
			r.jobs().PersistStatus(testContext(t), &proto.PersistStatusRequest{Identity: r.identity(), Path: "/"})),
	} {
		if !dfs.IsKind(err, dfs.NotLeader) {
			t.Errorf("%s: %v", call, err)
		}
	}

	// A follower read needs the leader's read index, whatever its consistency.
	for consistency := range proto.Consistency_name {
		got := r.m.execute(testContext(t), &proto.OperationBatch{
			AnyMaster: true, Consistency: proto.Consistency(consistency), Operations: []*proto.Operation{opList("/")},
		})
		if !dfs.IsKind(rpc.ErrorFromProto(got.Error), dfs.Unavailable) {
			t.Errorf("consistency %d: %v", consistency, got)
		}
	}
}
