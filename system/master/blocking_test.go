package master

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// blockingStore is a store that applies a change and then blocks until the test releases it.
type blockingStore struct {
	ufs.Store
	on      *atomic.Bool
	reached chan struct{}
	pass    chan struct{}
}

func (s *blockingStore) hold() {
	if s.on.CompareAndSwap(true, false) {
		close(s.reached)
		<-s.pass
	}
}

func (s *blockingStore) Unwrap() ufs.Store { return s.Store }

func (s *blockingStore) Rename(ctx context.Context, a, b string, o ufs.RenameOptions) error {
	err := s.Store.Rename(ctx, a, b, o)
	s.hold()
	return err
}

func (s *blockingStore) Remove(ctx context.Context, p string) error {
	err := s.Store.Remove(ctx, p)
	s.hold()
	return err
}

func (r *rig) withBlockingStore(s *blockingStore) func(*Config) {
	return func(c *Config) {
		open := c.OpenStore
		c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
			inner, err := open(ctx, at, uri, o)
			return ufs.Retry(c.Host, &blockingStore{inner, s.on, s.reached, s.pass}, ufs.RetryOptions{Attempts: 1}), err
		}
	}
}

func (r *rig) send(ctx context.Context, op *proto.Operation) error {
	b := &proto.OperationBatch{
		Session: r.session, Operations: []*proto.Operation{op}, Identity: &proto.Identity{User: "root"},
	}
	res, err := r.m.Execute(ctx, b)
	if err != nil {
		return err
	}
	if res.Error != nil {
		return rpc.ErrorFromProto(res.Error)
	}
	return rpc.ErrorFromProto(res.Results[0].Error)
}

// TestRetryJoinsTheFirstAttempt cancels a mutation between its under-store change and its journal
// entry. Concurrent and later retries must all get the first attempt's result.
func TestRetryJoinsTheFirstAttempt(t *testing.T) {
	for name, op := range map[string]func() *proto.Operation{
		"rename": func() *proto.Operation { return opRename("/m/f", "/m/g") },
		"remove": func() *proto.Operation { return opRemove("/m/f", false) },
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			s := &blockingStore{on: &atomic.Bool{}, reached: make(chan struct{}), pass: make(chan struct{})}
			r := newRig(t, (*rig)(nil).withBlockingStore(s))
			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))
			if _, err := r.store("f", "data"); err != nil {
				t.Fatal(err)
			}

			r.must(opStat("/m/f"))
			first := op()
			first.Sequence = 50
			s.on.Store(true)
			ctx, cancel := context.WithCancel(testContext(t))
			gaveUp := make(chan error, 1)
			go func() { gaveUp <- r.send(ctx, first) }()
			<-s.reached
			cancel()
			if err := <-gaveUp; !dfs.IsKind(err, dfs.Canceled) {
				t.Errorf("the canceled caller: %v", err)
			}

			const retries = 5
			answers := make(chan error, retries)
			for range retries {
				again := op()
				again.Sequence = 50
				go func() { answers <- r.send(testContext(t), again) }()
			}

			time.Sleep(5 * time.Millisecond)
			close(s.pass)

			for range retries {
				if err := <-answers; err != nil {
					t.Errorf("a retry: %v", err)
				}
			}

			last := op()
			last.Sequence = 50
			if err := r.send(testContext(t), last); err != nil {
				t.Errorf("a late retry: %v", err)
			}
			if _, err := r.do(opStatNow("/m/f")); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("the source: %v", err)
			}
			if n := r.m.leader.Load().executor.Running(); n != 0 {
				t.Errorf("%d attempts are still registered", n)
			}
		})
	}
}

// TestOldVersionIsRemovedFromStore checks that removing or renaming a file also removes its older
// version from the under store.
func TestOldVersionIsRemovedFromStore(t *testing.T) {
	for name, take := range map[string]*proto.Operation{
		"remove": opRemove("/m/f", false), "rename": opRename("/m/f", "/m/g"),
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newRig(t)
			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))

			for _, kind := range []string{"THROUGH", "MUST_CACHE"} {
				if _, err := r.put("/m/f", kind); err != nil {
					t.Fatal(err)
				}
			}

			r.must(take)
			if s, err := r.do(opStatNow("/m/f")); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("the old content came back: %v %v", s.Status, err)
			}
		})
	}
}

// TestStuckFilesDoNotBlockOthers checks that a file is persisted even if it is queued behind more
// than MaxInFlight files that cannot be persisted.
func TestStuckFilesDoNotBlockOthers(t *testing.T) {
	testenv.Virtual(t, testStuckFilesDoNotBlockOthers)
}

func testStuckFilesDoNotBlockOthers(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	w.register(nil)

	var last *proto.FileStatus
	for i := range persister.MaxInFlight.Default + 10 {
		last = r.must(opCreate(fmt.Sprintf("/m/%d", i), dfs.WriteAsyncThrough)).Status
		holder := ""
		if i == persister.MaxInFlight.Default+9 {
			holder = "w1"
		}
		r.must(opComplete(last, dfs.WriteAsyncThrough, 4, holder))
	}

	if c := w.await(r, proto.WorkerCommand_PERSIST); c.Inode != last.Id {
		t.Errorf("unexpected PERSIST command %v", c)
	}
}

// TestPermissionsOfWalks checks that recursive operations check permissions on every entry.
func TestPermissionsOfWalks(t *testing.T) { testenv.Virtual(t, testPermissionsOfWalks) }

func testPermissionsOfWalks(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))

	for _, p := range []string{"/open", "/open/shut"} {
		r.must(opMkdir(p))
	}

	s := r.must(opCreate("/open/shut/f", dfs.WriteMustCache)).Status
	r.must(opComplete(s, dfs.WriteMustCache, 0, ""))

	mode := uint32(0o777)
	for _, p := range []string{"/", "/open"} {
		r.must(&proto.Operation{
			Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: p, Mode: &mode}},
		})
	}

	r.must(&proto.Operation{
		Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: "/private", Mode: 0o700}},
	})
	r.user = "bob"

	for name, op := range map[string]*proto.Operation{
		"remove":  opRemove("/open", true),
		"free":    {Kind: &proto.Operation_Free{Free: &proto.Free{Path: "/open/shut/f"}}},
		"persist": {Kind: &proto.Operation_Persist{Persist: &proto.Persist{Path: "/open/shut/f"}}},
		"mount":   opMount("/x", "mem://nowhere", false),
		"load":    {Kind: &proto.Operation_Load{Load: &proto.Load{Path: "/private", Recursive: true}}},
	} {
		if _, err := r.do(op); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("%s by another user: %v", name, err)
		}
	}

	r.user = "root"
	r.must(opStat("/open/shut/f"))
}

// TestIncompleteOperations checks that nil operations and messages, which only in-process callers
// can send, are rejected.
func TestIncompleteOperations(t *testing.T) { testenv.Virtual(t, testIncompleteOperations) }

func testIncompleteOperations(t *testing.T) {
	r := newRig(t)
	ops := []*proto.Operation{
		nil, {}, {Kind: &proto.Operation_CreateFile{}}, {Kind: &proto.Operation_GetStatus{}},
		{Kind: (*proto.Operation_Rename)(nil)}, opStat("/"),
	}
	res, err := r.m.Execute(testContext(t), &proto.OperationBatch{Operations: ops})
	if err != nil {
		t.Fatal(err)
	}

	for i, x := range res.Results[:5] {
		if dfs.Kind(x.GetError().GetKind()) != dfs.InvalidArgument {
			t.Errorf("operation %d: %v", i, x)
		}
	}

	if res.Results[5].Status == nil {
		t.Error("the valid operation has no status")
	}
}

func TestLocateBounds(t *testing.T) { testenv.Virtual(t, testLocateBounds) }

func testLocateBounds(t *testing.T) {
	r := newRig(t)
	s := r.must(opCreate("/f", dfs.WriteMustCache)).Status
	r.must(opComplete(s, dfs.WriteMustCache, 10, ""))

	locate := func(path string, first, count uint32) (*proto.Result, error) {
		return r.do(&proto.Operation{
			Kind: &proto.Operation_LocateBlocks{
				LocateBlocks: &proto.LocateBlocks{Path: path, Inode: s.Id, Version: 1, First: first, Count: count},
			},
		})
	}

	if res, err := locate("/f", math.MaxUint32, 5); err != nil || len(res.Blocks) != 0 {
		t.Errorf("far beyond the end: %v %v", res, err)
	}
	if _, err := locate("", math.MaxUint32, 5); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("overflowing block indexes: %v", err)
	}
}

// flakyJournal is a journal whose leadership changes and leadership checks the test controls.
type flakyJournal struct {
	journal.Journal
	events *host.Queue[uint64]
	leads  atomic.Bool
	verify atomic.Pointer[func(context.Context) error]
}

func (j *flakyJournal) Leadership(ctx context.Context) (uint64, error) { return j.events.Recv(ctx) }

func (j *flakyJournal) Leader() string {
	if j.leads.Load() {
		return memjournal.MemberID
	}
	return "other"
}

func (j *flakyJournal) VerifyLeader(ctx context.Context) error {
	if f := j.verify.Load(); f != nil {
		return (*f)(ctx)
	}
	return j.Journal.VerifyLeader(ctx)
}

func newFlakyRig(t *testing.T) (*rig, *flakyJournal) {
	j := &flakyJournal{}
	r := newRig(t, func(c *Config) {
		h := c.Host
		c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
			j.Journal = memjournal.Open(h, sm)
			j.events = host.NewQueue[uint64](h, 1000)
			j.leads.Store(true)
			return j, j.events.Send(context.Background(), 1)
		}
	})
	return r, j
}

// TestRapidLeadershipChanges checks that exactly one working epoch remains after many rapid
// leadership changes.
func TestRapidLeadershipChanges(t *testing.T) { testenv.Virtual(t, testRapidLeadershipChanges) }

func testRapidLeadershipChanges(t *testing.T) {
	r, j := newFlakyRig(t)
	var wg sync.WaitGroup
	wg.Go(func() {
		for term := uint64(2); term < 60; term++ {
			for _, say := range []uint64{0, term} {
				if say > 0 || term%3 == 0 { // The master often does not see the loss between two terms.
					j.leads.Store(say > 0)
					_ = j.events.Send(context.Background(), say)
				}
			}
			time.Sleep(time.Millisecond)
		}
	})

	wg.Go(func() {
		for range 40 {
			if l := r.m.leader.Load(); l != nil {
				for range 3 {
					_ = r.send(testContext(t), opMkdir(fmt.Sprint("/d", time.Now().UnixNano())))
				}
			}
			time.Sleep(time.Millisecond)
		}
	})

	wg.Wait()
	r.until("the last term leads", func() bool { l := r.m.leader.Load(); return l != nil && l.term == 59 })
	r.must(opMkdir("/after"))
	r.must(opStat("/after"))
}

// TestReadsWaitForLeadershipCheck checks that a read waits for a leadership check that started
// after the read arrived. The read must fail if the check fails, and honor its deadline if the
// check hangs.
func TestReadsWaitForLeadershipCheck(t *testing.T) {
	testenv.Virtual(t, testReadsWaitForLeadershipCheck)
}

func testReadsWaitForLeadershipCheck(t *testing.T) {
	r, j := newFlakyRig(t)
	began, pass := make(chan struct{}, 100), make(chan struct{})
	hold := func(ctx context.Context) error {
		began <- struct{}{}
		select {
		case <-pass:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	j.verify.Store(&hold)
	first, second := make(chan error, 1), make(chan error, 1)
	go func() { first <- r.send(testContext(t), opStat("/")) }()
	<-began
	go func() { second <- r.send(testContext(t), opStat("/")) }()
	short, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()

	if err := r.send(short, opStat("/")); !dfs.IsKind(err, dfs.DeadlineExceeded) {
		t.Errorf("read past its deadline: %v", err)
	}

	pass <- struct{}{}
	if err := <-first; err != nil {
		t.Error(err)
	}

	select {
	case err := <-second:
		t.Errorf("a read was served after a check that began before it: %v", err)
	case <-began:
	}

	close(pass)
	if err := <-second; err != nil {
		t.Error(err)
	}

	refuse := func(context.Context) error { return dfs.Errorf(dfs.NotLeader, "verify", "", "deposed") }
	j.verify.Store(&refuse)

	for name, op := range map[string]*proto.Operation{"status": opStat("/"), "an error": opRemove("/none", false)} {
		if err := r.send(testContext(t), op); !dfs.IsKind(err, dfs.NotLeader) {
			t.Errorf("%s after a failed check: %v", name, err)
		}
	}
}
