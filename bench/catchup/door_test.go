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

// refusing is a master that answers every batch with one error, in the reply or in place of it.
type refusing struct {
	proto.UnimplementedMetadataServer
	kind    dfs.Kind // 0: none
	instead bool
	asked   *atomic.Int64
}

func (r refusing) Execute(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error) {
	r.asked.Add(1)
	if r.kind == 0 {
		return &proto.ResultBatch{}, nil
	}
	err := dfs.Errorf(r.kind, "execute", "/a", "not here")
	if r.instead {
		return nil, rpc.ToStatus(err)
	}
	return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}, nil
}

// TestDoorAsksAgain: what another master may do is asked again, of whoever leads then; every other answer is the caller's. A connection that is
// given up stays open, since calls of others may be on it.
func TestDoorAsksAgain(t *testing.T) {
	for name, c := range map[string]struct {
		kind           dfs.Kind
		instead, moves bool
	}{
		"done":                     {0, false, false},
		"refused":                  {dfs.AlreadyExists, false, false},
		"refused as a whole":       {dfs.InvalidArgument, true, false},
		"not the leader":           {dfs.NotLeader, false, true},
		"not the leader, no reply": {dfs.NotLeader, true, true},
		"not there":                {dfs.Unavailable, true, true},
	} {
		h, asked := host.NewReal(), new(atomic.Int64)
		server, err := h.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		proto.RegisterMetadataServer(server, refusing{kind: c.kind, instead: c.instead, asked: asked})
		server.Serve()
		conn, err := h.Dial(server.Addr())
		if err != nil {
			t.Fatal(err)
		}
		d := &door{c: &testcluster.Cluster{}, conn: conn} // nobody else will lead
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		ended := make(chan struct{})
		if c.moves {
			go func() { // the caller's time ends once it looks for another
				defer close(ended)
				for {
					d.mu.Lock()
					gone := len(d.old) > 0
					d.mu.Unlock()
					if gone || h.Sleep(ctx, time.Millisecond) != nil {
						cancel()
						return
					}
				}
			}()
		} else {
			close(ended)
		}
		res, err := d.execute(ctx, &proto.OperationBatch{})
		<-ended
		if c.moves != (d.conn == nil) || c.moves != (len(d.old) == 1) || asked.Load() != 1 {
			t.Errorf("%s: asked %d times, %d connections given up; %v", name, asked.Load(), len(d.old), err)
		}
		if answered := err == nil && res != nil; !c.moves && answered == c.instead || answered && (res.Error != nil) != (c.kind != 0) {
			t.Errorf("%s: the caller gets %v, %v", name, res, err)
		}
		other, cancelOther := context.WithTimeout(t.Context(), 20*time.Second)
		if _, err := proto.NewMetadataClient(conn).Execute(other, &proto.OperationBatch{}); asked.Load() != 2 {
			t.Errorf("%s: others' calls on the connection fail: %v", name, err)
		}
		d.close()
		if _, err := proto.NewMetadataClient(conn).Execute(other, &proto.OperationBatch{}); err == nil || asked.Load() != 2 {
			t.Errorf("%s: the connection is left open", name)
		}
		cancelOther()
		cancel()
		server.Stop(context.Background())
	}
}

// TestScanSweepOutput: what the one that catches up takes is told apart from the largest of the others; one look is made however soon it ends.
func TestWatch(t *testing.T) {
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
	use := r.watch(ended, Behind, masters[0])
	if use.Phase != Behind || use.Disk>>20 != 3 || use.OthersDisk>>20 != 2 || use.Memory <= 0 || use.OthersMemory <= 0 || use.OthersBefore != use.OthersMemory {
		t.Errorf("%+v", use)
	}
	if other := r.other(masters[0]); other == nil || other == masters[0] {
		t.Error("the leader is taken for another")
	}
}
