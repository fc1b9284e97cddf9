package master

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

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

// TestFollowerAndItsIndex (INV-1, INV-2): a state that is older than the leader's word is not shown, and a newer one only after another word. Whatever is no plain
// read is left to the leader.
func TestFollowerAndItsIndex(t *testing.T) {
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
	ask := func(ctx context.Context, index uint64) *proto.ResultBatch {
		leader.index.Store(index)
		return r.m.follower.execute(ctx, namespace.Request{}, []*proto.Operation{plain, opStat("/d"), opMkdir("/e"), {}})
	}
	if got := ask(t.Context(), r.m.machine.AppliedIndex()-1); !dfs.IsKind(rpc.ErrorFromProto(got.Error), dfs.Unavailable) {
		t.Errorf("ahead of its index it answered %v", got)
	}
	got := ask(t.Context(), r.m.machine.AppliedIndex())
	if got.Error != nil || got.Results[0].Status.GetPath() != "/d" {
		t.Fatalf("at its index it answered %v", got)
	}
	for _, res := range got.Results[1:] {
		if !dfs.IsKind(rpc.ErrorFromProto(res.Error), dfs.NotLeader) {
			t.Errorf("what is no plain read was answered with %v", res)
		}
	}
	soon, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if got := ask(soon, r.m.machine.AppliedIndex()+1000); got.Error == nil {
		t.Errorf("behind its index it answered %v", got)
	}
}

// TestReadIndexKeepsPromises: followers get no index with a change of which a client that keeps statuses has not heard.
func TestReadIndexKeepsPromises(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f")
		w := r.watch(0)
		w.lease(1)
		w.ask("/f")
		r.start(opMode("/f", 0o600, false))
		ask := func() (*proto.ReadIndexResponse, error) {
			soon, cancel := r.h.WithTimeout(context.Background(), promiseLease/10)
			defer cancel()
			return r.m.ReadIndex(soon, nil)
		}
		if got, err := ask(); err == nil {
			t.Errorf("%v was given during the recall", got)
		}
		w.say(&proto.CallbackRequest{Acknowledged: w.hear().Number})
		if got, err := ask(); err != nil || got.Index != r.m.machine.AppliedIndex() {
			t.Errorf("after the recall: %v, %v", got, err)
		}
	})
}

// TestTransferToTheLeader: to make the leader lead is done at once, so that scripts can say whom they want.
func TestTransferToTheLeader(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		ctx, cancel := r.h.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := r.m.transfer(ctx, r.m.cfg.ID); err != nil {
			t.Error(err)
		}
	})
}

// TestReadIndexOfANewLeader: followers get none while a client may still go by what the leader before has promised.
func TestReadIndexOfANewLeader(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.watch(0)
		w.lease(1)
		begun := r.h.Now()
		r.lead()
		if _, err := r.m.ReadIndex(context.Background(), nil); err != nil || r.h.Now().Sub(begun) < promiseLease {
			t.Errorf("answered after %v, within the lease: %v", r.h.Now().Sub(begun), err)
		}
		w.cancel()
	})
}

// TestWhatOnlyALeaderAnswers: a master that has stopped leading sends callers on, and does not answer from what it knew.
func TestWhatOnlyALeaderAnswers(t *testing.T) {
	r := newRig(t)
	r.files(nil, "/f")
	r.m.leader.Swap(nil).end()
	failure := func(_ any, err error) error { return rpc.FromStatus(err) }
	ready := map[string]uint32{r.m.cfg.ID: uint32(namespace.LatestVersion)}
	for call, err := range map[string]error{
		"ReadIndex":     failure(r.m.ReadIndex(within(t), nil)),
		"Upgrade":       failure(r.m.Upgrade(within(t), &proto.UpgradeRequest{LatestVersions: ready})),
		"Shed":          failure(r.jobs().DropMisplaced(within(t), &proto.DropMisplacedRequest{Identity: r.identity(), Path: "/f"})),
		"PersistStatus": failure(r.jobs().PersistStatus(within(t), &proto.PersistStatusRequest{Identity: r.identity(), Path: "/"})),
	} {
		if !dfs.IsKind(err, dfs.NotLeader) {
			t.Errorf("%s: %v", call, err)
		}
	}
	// Whatever consistency a batch for any master names, it is not answered without a leader's word.
	for consistency := range proto.Consistency_name {
		got := r.m.execute(within(t), &proto.OperationBatch{AnyMaster: true, Consistency: proto.Consistency(consistency), Operations: []*proto.Operation{opList("/")}})
		if !dfs.IsKind(rpc.ErrorFromProto(got.Error), dfs.Unavailable) {
			t.Errorf("consistency %d: %v", consistency, got)
		}
	}
}
