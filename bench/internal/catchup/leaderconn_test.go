package catchup

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// failingMaster responds to every batch with the same error, either inside the reply or as the RPC
// status.
type failingMaster struct {
	proto.UnimplementedMetadataServer
	kind     dfs.Kind // 0 means success
	asStatus bool
	requests *atomic.Int64
}

func (r failingMaster) Execute(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error) {
	r.requests.Add(1)
	if r.kind == 0 {
		return &proto.ResultBatch{}, nil
	}
	err := dfs.Errorf(r.kind, "execute", "/a", "not here")
	if r.asStatus {
		return nil, rpc.ToStatus(err)
	}
	return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}, nil
}

// TestLeaderConnRetries checks that only NotLeader and Unavailable cause a search for a new leader.
func TestLeaderConnRetries(t *testing.T) {
	for name, c := range map[string]struct {
		kind           dfs.Kind
		instead, moves bool
	}{
		"done":                     {0, false, false},
		"refused":                  {dfs.AlreadyExists, false, false},
		"failed RPC":               {dfs.InvalidArgument, true, false},
		"not the leader":           {dfs.NotLeader, false, true},
		"not the leader, no reply": {dfs.NotLeader, true, true},
		"unavailable":              {dfs.Unavailable, true, true},
	} {
		var addresses []string
		var requests [2]atomic.Int64
		for i, kind := range []dfs.Kind{c.kind, 0} {
			server, err := host.NewReal().Listen("127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer server.Stop(context.Background())
			proto.RegisterMetadataServer(server, failingMaster{kind: kind, asStatus: c.instead, requests: &requests[i]})
			server.Serve()
			addresses = append(addresses, server.Addr())
		}

		d := newLeaderConn(addresses)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		res, err := d.execute(ctx, &proto.OperationBatch{})
		if requests[0].Load() != 1 || c.moves != (requests[1].Load() == 1) {
			t.Errorf("%s: %d and %d requests; %v", name, requests[0].Load(), requests[1].Load(), err)
		}
		if failed := !c.moves && c.kind != 0; (err != nil) != (failed && c.instead) ||
			(res.GetError() != nil) != (failed && !c.instead) {
			t.Errorf("%s: the caller gets %v, %v", name, res, err)
		}

		cancel()
		d.close()
	}
}

// TestSampleUsage checks that the catching-up master is reported separately from the others, and
// that at least one sample is taken.
func TestSampleUsage(t *testing.T) {
	dir := t.TempDir()
	binary := filepath.Join(dir, "sleeper")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	c, err := testcluster.Start(testcluster.Config{Binary: binary, Dir: dir, Masters: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	masters := c.Nodes("master")
	for i, mib := range []int{3, 1, 2} {
		if err := os.MkdirAll(masters[i].Dir(), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(masters[i].Dir(), "log"), make([]byte, mib<<20), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	ended, end := context.WithCancel(t.Context())
	end()
	r := &run{cfg: Config{Out: io.Discard}, dir: dir, c: c}
	use := r.sampleUsage(ended, Behind, masters[0])
	if use.Phase != Behind || use.Disk>>20 != 3 || use.OthersDisk>>20 != 2 || use.Memory <= 0 ||
		use.OthersMemory <= 0 || use.OthersBefore != use.OthersMemory {
		t.Errorf("%+v", use)
	}

	if other := r.follower(masters[0]); other == nil || other == masters[0] {
		t.Error("follower returned the leader or nil")
	}
}
