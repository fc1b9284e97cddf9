package master

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// registration is an in-memory Register stream that delivers a list of requests.
type registration struct {
	grpc.ServerStream
	ctx       context.Context
	requests  []*proto.RegisterRequest
	before    func(i int) // called before request i is delivered
	end       error       // returned after the last request; nil means io.EOF
	delivered int
	responses []*proto.RegisterResponse
}

func (s *registration) Context() context.Context { return s.ctx }

func (s *registration) Recv() (*proto.RegisterRequest, error) {
	if s.delivered == len(s.requests) {
		if s.end != nil {
			return nil, s.end
		}
		return nil, io.EOF
	}

	if s.before != nil {
		s.before(s.delivered)
	}

	s.delivered++
	return s.requests[s.delivered-1], nil
}

func (s *registration) Send(res *proto.RegisterResponse) error {
	s.responses = append(s.responses, res)
	return nil
}

func worker(id string) *proto.WorkerInfo { return &proto.WorkerInfo{Id: id, Address: id + ":1"} }

// registerWorker registers a worker that holds files, and returns its lease.
func (r *rig) registerWorker(id string, files []*proto.CachedFile) uint64 {
	r.t.Helper()
	s := &registration{
		ctx: context.Background(), requests: []*proto.RegisterRequest{{Worker: worker(id), Files: files, Last: true}},
	}
	if err := r.m.register(s); err != nil || len(s.responses) != 1 {
		r.t.Fatalf("register %s: %v, %d answers", id, err, len(s.responses))
	}
	return s.responses[0].Lease
}

// heartbeat sends a heartbeat that acknowledges the previous response.
func (r *rig) heartbeat(req *proto.HeartbeatRequest) *proto.HeartbeatResponse {
	r.t.Helper()
	req.AckedSequence = r.lastSequence[req.Lease]
	res, err := r.m.Heartbeat(context.Background(), req)
	if err != nil {
		r.t.Fatal(err)
	}

	if r.lastSequence == nil {
		r.lastSequence = map[uint64]uint64{}
	}

	r.lastSequence[req.Lease] = res.Sequence
	return res
}

// commands sends a heartbeat and returns the commands with the given action.
func (r *rig) commands(id string, lease uint64, action proto.WorkerCommand_Action) (out []*proto.WorkerCommand) {
	r.t.Helper()
	for _, c := range r.heartbeat(&proto.HeartbeatRequest{Worker: id, Lease: lease}).Commands {
		if c.Action == action {
			out = append(out, c)
		}
	}
	return out
}

// writeAsync writes an ASYNC_THROUGH file whose block is on the worker named holder. If holder is
// empty, no worker has the block.
func (r *rig) writeAsync(p, holder string, length int64) *proto.FileStatus {
	r.t.Helper()
	s := r.must(opCreate(p, dfs.WriteAsyncThrough)).Status
	return r.must(opComplete(s, dfs.WriteAsyncThrough, length, holder)).Status
}

// runPersist executes the PERSIST command c as a worker would, and returns its result.
func (r *rig) runPersist(c *proto.WorkerCommand, content string) []*proto.PersistResult {
	r.t.Helper()
	results := persistResult(c, nil)
	results[0].Prepared = r.prepare(c.Inode, c.Version, c.MountId, c.UfsPath, content)
	return results
}

// stored returns the content at a path of the store mem://a, and whether it exists.
func (r *rig) stored(path string) (content string, there bool) {
	o, err := r.space.Open(r.h, "a").Open(context.Background(), path, 0, 1<<20)
	if err != nil {
		return "", false
	}
	text, err := io.ReadAll(o)
	return string(text), err == nil
}

// persistResult returns a worker's result for the PERSIST command c.
func persistResult(c *proto.WorkerCommand, err error) []*proto.PersistResult {
	res := &proto.PersistResult{
		Inode: c.Inode, Version: c.Version, MountId: c.MountId, UfsPath: c.UfsPath, Length: c.Length,
	}
	if err != nil {
		res.Error = rpc.ErrorToProto(err)
	}
	return []*proto.PersistResult{res}
}

// TestFreeIncludesVersion checks that a FREE command names its version, so that a late one cannot
// drop a newer version.
func TestFreeIncludesVersion(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		s := r.must(opCreate("/m/f", dfs.WriteCacheThrough)).Status
		r.must(r.opCommit(s, "data", "w1"))
		r.must(&proto.Operation{Kind: &proto.Operation_Free{Free: &proto.Free{Path: "/m/f"}}})
		if sent := r.commands("w1", lease, proto.WorkerCommand_FREE); len(sent) != 1 || sent[0].Version != 1 {
			t.Errorf("received %v", sent)
		}
	})
}

// TestReportOfOlderVersion checks that persisting an older version of the same length does not mark
// the current one persisted.
func TestReportOfOlderVersion(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)
		r.sleep(time.Second)
		c := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		again := opCreate("/m/f", dfs.WriteAsyncThrough)
		again.GetCreateFile().Overwrite = true
		r.must(opComplete(r.must(again).Status, dfs.WriteAsyncThrough, 4, "w1"))
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(c[0], "old!")})
		r.sleep(time.Second)
		s := rpc.StatusFromProto(r.must(opStat("/m/f")).Status)
		if content, there := r.stored("f"); there || s.Persist != dfs.ToBePersisted {
			t.Errorf("version %d is %v, and the store has %q", s.Version, s.Persist, content)
		}
	})
}

// TestReportAfterUnmount checks that a persist result does not change a store that has been
// unmounted.
func TestReportAfterUnmount(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)
		unmount := &proto.Operation{Kind: &proto.Operation_Unmount{Unmount: &proto.UnmountUfs{Path: "/m"}}}
		if _, err := r.do(unmount); !dfs.IsKind(err, dfs.Conflict) || !strings.Contains(err.Error(), "/m/f") {
			t.Errorf("unmount with an unpersisted file: %v", err)
		}

		r.sleep(time.Second)
		c := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		r.must(opRemove("/m/f", false))
		r.must(unmount)
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(c[0], "data")})
		r.sleep(time.Second)
		if _, there := r.stored("f"); there {
			t.Error("an unmounted store was changed")
		}
	})
}

// TestSessionsExpireBySilence checks that any request keeps a session alive, and that a silent
// session expires after its timeout.
func TestSessionsExpireBySilence(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		open := func(nonce uint64) uint64 { return r.must(opSession(nonce)).Session }
		keeps := open(1)
		works := open(2)
		silent := open(3)

		as := func(session uint64, op *proto.Operation) error {
			r.session = session
			_, err := r.do(op)
			r.session = 0
			return err
		}

		keep := func() *proto.Operation {
			return &proto.Operation{Kind: &proto.Operation_KeepAlive{KeepAlive: &proto.KeepAlive{}}}
		}
		for minute := range 25 {
			r.sleep(time.Minute)
			if err := as(keeps, keep()); err != nil {
				t.Errorf("minute %d: keep-alive: %v", minute, err)
			}
			if err := as(works, opStat("/")); err != nil {
				t.Errorf("minute %d: stat: %v", minute, err)
			}
			if has := r.m.state.HasSession(dfs.SessionID(silent)); (minute < 9 && !has) || (minute > 11 && has) {
				t.Errorf("minute %d: the silent session exists: %v", minute, has)
			}
		}

		if err := as(silent, keep()); !dfs.IsKind(err, dfs.SessionExpired) {
			t.Errorf("keep-alive of an expired session: %v", err)
		}
		if err := as(works, opMkdir("/d")); err != nil {
			t.Errorf("mutation in an active session: %v", err)
		}
	})
}

// TestRootMountIsRetried checks that a new cluster retries mounting the under store at / until the
// store is reachable.
func TestRootMountIsRetried(t *testing.T) {
	attempts := 0
	onVirtualTime(t, func(r *rig) {
		if r.m.RootMounted() {
			t.Error("mounted although the store cannot be opened")
		}

		r.must(opStat("/")) // The master serves requests meanwhile.
		r.sleep(20 * time.Second)
		if !r.m.RootMounted() || attempts != 3 {
			t.Errorf("mounted %v after %d attempts", r.m.RootMounted(), attempts)
		}
		if s := r.must(opStat("/")).Status; s.MountId == 0 {
			t.Errorf("the root is %v", s)
		}
	}, func(c *Config) {
		open := c.OpenStore
		c.RootURI = "mem://a"
		c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
			attempts++
			if attempts < 3 {
				return nil, dfs.Errorf(dfs.Unavailable, "open", uri, "not yet")
			}
			return open(ctx, at, uri, o)
		}
	})
}

// TestUnmountScansWholeQueue checks that an unmount finds an unpersisted file behind a full page of
// other mounts' files.
func TestUnmountScansWholeQueue(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		r.must(opMount("/mm", "mem://b", false))
		r.registerWorker("w1", nil)

		for i := range persister.PageSize.Default + 3 {
			r.writeAsync(fmt.Sprintf("/m/%d", i), "w1", 4)
		}

		r.writeAsync("/mm/last", "w1", 4)
		unmount := &proto.Operation{Kind: &proto.Operation_Unmount{Unmount: &proto.UnmountUfs{Path: "/mm"}}}
		if _, err := r.do(unmount); !dfs.IsKind(err, dfs.Conflict) || !strings.Contains(err.Error(), "/mm/last") {
			t.Errorf("unmount with an unpersisted file on the second page: %v", err)
		}

		r.must(opRemove("/mm/last", false))
		r.must(unmount)
	})
}
