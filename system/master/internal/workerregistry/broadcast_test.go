package workerregistry

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestBroadcast checks that a large broadcast is compact, complete and in order, and that it counts
// as a backlog until the worker has taken it.
func TestBroadcast(t *testing.T) {
	const files = maxBacklogFiles + 1000
	now := time.Unix(1000, 0)
	r := New(nil, time.Minute)
	request := &proto.HeartbeatRequest{Worker: "w", Lease: r.Begin(&proto.WorkerInfo{Id: "w"}, nil, now)}

	nth := func(i int) (proto.WorkerCommand_Action, dfs.FileVersion) {
		f := dfs.FileVersion{Inode: 1<<40 + dfs.InodeID(i^5), Version: uint64(i % 3)}
		if i%1000 == 7 {
			return proto.WorkerCommand_UNPIN, f
		}
		return proto.WorkerCommand_PIN, f
	}

	for i := range files {
		r.Broadcast(nth(i))
	}

	if !r.AnyBacklogged() {
		t.Error("no backlog")
	}

	received, bytes := 0, 0
	for more := true; more; {
		response, _ := r.Heartbeat(request, now)
		request.AckedSequence = response.Sequence
		more = response.MoreCommands
		bytes += response.SizeVT()

		for c := range rpc.SplitCommands(response.Commands) {
			if action, f := nth(received); c.Action != action || c.Inode != uint64(f.Inode) || c.Version != f.Version {
				t.Fatalf("command %d is %v, want %v of %v", received, c, action, f)
			}
			received++
		}
	}

	if received != files || bytes > 3*files || r.AnyBacklogged() {
		t.Errorf("%d of %d files in %d bytes, backlog: %v", received, files, bytes, r.AnyBacklogged())
	}
}
