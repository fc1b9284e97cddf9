package master

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
)

// TestNextLeaderFinishes checks that a new leader finishes an interrupted under-store change before
// it serves other requests, and that the client's retry does not affect later writes. Simulator
// seed 1120 found this bug.
func TestNextLeaderFinishes(t *testing.T) {
	for name, op := range map[string]*proto.Operation{
		"remove": opRemove("/m/d", true), "rename": opRename("/m/d", "/m/e"),
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			s := &blockingStore{on: &atomic.Bool{}, reached: make(chan struct{}), pass: make(chan struct{})}
			r := newRig(t, (*rig)(nil).withBlockingStore(s))
			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))
			r.must(opMkdir("/m/d"))
			r.mustPut("/m/d/f", "THROUGH")
			r.mustPut("/m/d/g", "THROUGH")
			op.Sequence = 50
			s.on.Store(true)
			first := make(chan error, 1)
			go func() { first <- r.send(testContext(t), op) }()
			<-s.reached
			r.newEpoch()
			if _, err := r.do(opRename("/m/d", "/m/other")); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("another rename of the directory: %v", err)
			}

			close(s.pass)
			<-first
			r.must(opMkdir("/m/d"))
			if err := r.send(testContext(t), op); err != nil || r.intents() != 0 {
				t.Errorf("the retry: %v, with %d intents left", err, r.intents())
			}
			r.must(opStatNow("/m/d"))
		})
	}
}

// unreachableRemover is a store whose removals have an unknown outcome.
type unreachableRemover struct{ ufs.Store }

func (unreachableRemover) Remove(context.Context, string) error {
	return dfs.Errorf(dfs.Unavailable, "remove", "", "no answer")
}

// TestFailedMutationLosesItsRedoRecord checks that a failed removal cannot be resumed. A later
// leader would otherwise delete what other clients have written since.
func TestFailedMutationLosesItsRedoRecord(t *testing.T) {
	testenv.Virtual(t, testFailedMutationLosesItsRedoRecord)
}

func testFailedMutationLosesItsRedoRecord(t *testing.T) {
	r := newMountedRig(t, wrapStores(func(_ host.Host, s ufs.Store) ufs.Store { return unreachableRemover{s} }))
	r.mustPut("/m/f", "THROUGH")
	if _, err := r.do(opRemove("/m/f", false)); !dfs.IsKind(err, dfs.Unavailable) {
		t.Fatal(err)
	}
	if planned, err := r.m.state.ResumableIntents(); err != nil || len(planned) != 0 || r.intents() != 1 {
		t.Errorf("%d of %d intents have redo records: %v", len(planned), r.intents(), err)
	}
}

// TestAbandonedIntentsAreDropped checks that the intents of failed mutations do not accumulate, but
// stay for as long as a delayed retry would be accepted.
func TestAbandonedIntentsAreDropped(t *testing.T) {
	testenv.Virtual(t, testAbandonedIntentsAreDropped)
}

func testAbandonedIntentsAreDropped(t *testing.T) {
	r := newMountedRig(t, wrapStores(func(_ host.Host, s ufs.Store) ufs.Store { return unreachableRemover{s} }))
	r.mustPut("/m/f", "THROUGH")

	sequence := uint64(50)
	send := func(op *proto.Operation) {
		sequence++
		op.Sequence = sequence
		if _, err := r.m.Execute(testContext(t), &proto.OperationBatch{
			Session: r.session, AckedBelow: sequence, Operations: []*proto.Operation{op},
			Identity: &proto.Identity{User: "root"},
		}); err != nil {
			t.Fatal(err)
		}
	}

	for range 5 {
		send(opRemove("/m/f", false))
	}
	if r.intents() != 5 {
		t.Errorf("%d intents are left before the session has recorded an acknowledgment", r.intents())
	}

	send(opMkdir("/d"))
	send(opRemove("/m/f", false))
	r.until("only the last intent is left", func() bool { return r.intents() == 1 })
}

// TestUnregisteredWorkerIsAwaited checks that the leader gives an unregistered worker
// WorkerLostAfter to report its blocks before it declares them lost. Simulator seeds 1582 and 347
// found this bug.
func TestUnregisteredWorkerIsAwaited(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil)
		for step, want := range []bool{true, false, true, false} {
			if step == 2 {
				r.must(
					opComplete(r.must(opCreate("/f", dfs.WriteMustCache)).Status, dfs.WriteMustCache, 1, "unheard"))
			}

			r.sleep(DefaultWorkerLostAfter * 2 / 3)
			r.registerWorker("w1", nil)
			_, err := r.do(&proto.Operation{
				Kind: &proto.Operation_LocateBlocks{LocateBlocks: &proto.LocateBlocks{Inode: 7, Version: 1, Count: 1}},
			})
			if dfs.IsKind(err, dfs.Unavailable) != want {
				t.Errorf("step %d: %v", step, err)
			}
		}
	}, func(c *Config) { c.SafeStart, c.WorkerLostAfter = 0, 0 })
}

// TestRefusalAfterAttempt checks that a resumed rename does not claim to have had no effect, if
// another program has removed what its first attempt wrote. Neither may a retry by a client that
// has missed the answer.
func TestRefusalAfterAttempt(t *testing.T) { testenv.Virtual(t, testRefusalAfterAttempt) }

func testRefusalAfterAttempt(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() { r.remove("f") }))
	r.mustPut("/m/f", "THROUGH")

	r.session = r.must(opSession(3)).Session
	op := opRename("/m/f", "/m/g")
	op.Sequence = 50
	wantUnknown := func(attempt string) {
		t.Helper()
		if err := r.send(testContext(t), op); !dfs.IsKind(err, dfs.Unknown) {
			t.Errorf("%s: %v, want an unknown outcome", attempt, err)
		}
	}

	wantUnknown("the rename")
	wantUnknown("a retry")
	r.newEpoch()
	r.mustStore("f", "later")
	wantUnknown("a retry at the next leader")
}

// overtakenRemover is a store in which another program removes each file just before Forebay does.
type overtakenRemover struct{ ufs.Store }

func (s overtakenRemover) Unwrap() ufs.Store { return s.Store }

func (s overtakenRemover) Remove(ctx context.Context, path string) error {
	if err := s.Store.Remove(ctx, path); err != nil {
		return err
	}
	return s.Store.Remove(ctx, path)
}

// TestRemovalHasOneWinner checks that a removal that loses a race in a directory store says so.
func TestRemovalHasOneWinner(t *testing.T) { testenv.Virtual(t, testRemovalHasOneWinner) }

func testRemovalHasOneWinner(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	r := newRig(t, func(c *Config) {
		c.OpenStore = func(context.Context, dfs.Path, string, map[string]string) (ufs.Store, error) {
			inner, err := local.Open(c.Host, dir, local.Options{})
			return overtakenRemover{inner}, err
		}
	})
	r.session = r.must(opSession(3)).Session
	mount := opMount("/m", "mem://a", false)
	mount.GetMount().SyncInterval = int64(dfs.SyncAuto)
	r.must(mount)

	if _, err := r.do(opRemove("/m/f", false)); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("remove: %v", err)
	}
	if n, _, _, _ := r.m.state.Peek("/m/f"); n != nil {
		t.Errorf("the namespace still has %v", n)
	}
}

// firstFails is a store whose first removal or rename has an unknown outcome.
type firstFails struct {
	ufs.Store
	failed *atomic.Bool
}

var errNoAnswer = dfs.Errorf(dfs.Unavailable, "", "", "no answer")

func (s firstFails) Remove(ctx context.Context, path string) error {
	if !s.failed.Swap(true) {
		return errNoAnswer
	}
	return s.Store.Remove(ctx, path)
}

// contentAddressed is a store in which, as in S3, equal bytes have equal fingerprints. All of its
// files are assumed to have the same bytes, and their times are whole seconds.
type contentAddressed struct{ ufs.Store }

func (s contentAddressed) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	e, err := s.Store.Stat(ctx, path)
	if err == nil && !e.Dir {
		e.Fingerprint, e.ModTime = "etag", e.ModTime.Truncate(time.Second)
	}
	return e, err
}

// TestRetrySparesEqualBytes checks that a retried removal deletes the old object, but not one with
// the same bytes that another program has written since, such as a lock file.
func TestRetrySparesEqualBytes(t *testing.T) {
	for _, rewritten := range []bool{false, true} {
		onVirtualTime(t, func(r *rig) {
			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))
			r.mustStore("lock", "")
			r.must(opStatNow("/m/lock"))
			r.sleep(2500 * time.Millisecond)

			op := opRemove("/m/lock", false)
			if _, err := r.do(op); !dfs.IsKind(err, dfs.Unavailable) {
				r.t.Fatalf("the first attempt: %v", err)
			}
			if rewritten {
				r.mustStore("lock", "")
			}

			_, err := r.do(op)
			if _, kept := r.stored("lock"); kept != rewritten || dfs.IsKind(err, dfs.Unknown) != rewritten {
				t.Errorf("rewritten %t: kept %t, error %v", rewritten, kept, err)
			}
		}, wrapStores(func(_ host.Host, s ufs.Store) ufs.Store {
			return firstFails{contentAddressed{s}, new(atomic.Bool)}
		}))
	}
}

// interceptor is a store whose first removal or rename calls a function instead, and then fails.
type interceptor struct {
	ufs.Store
	first  func()
	called *atomic.Bool
}

func (s interceptor) Unwrap() ufs.Store { return s.Store }

// interceptFirst makes every under store of a rig an interceptor, below a single attempt of Retry.
func interceptFirst(first func()) func(*Config) {
	return wrapStores(func(h host.Host, s ufs.Store) ufs.Store {
		return ufs.Retry(h, interceptor{s, first, new(atomic.Bool)}, ufs.RetryOptions{Attempts: 1})
	})
}

func (s interceptor) Remove(ctx context.Context, path string) error {
	if s.called.Swap(true) {
		return s.Store.Remove(ctx, path)
	}
	s.first()
	return dfs.Errorf(dfs.DeadlineExceeded, "", "", "no answer")
}

func (s interceptor) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if s.called.Swap(true) {
		return s.Store.Rename(ctx, from, to, o)
	}
	s.first()
	return dfs.Errorf(dfs.DeadlineExceeded, "", "", "no answer")
}

// TestRetriedDirectoryRenameNeedsResult checks that a resumed rename of a directory does not take a
// file for its result.
func TestRetriedDirectoryRenameNeedsResult(t *testing.T) {
	testenv.Virtual(t, testRetriedDirectoryRenameNeedsResult)
}

func testRetriedDirectoryRenameNeedsResult(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() {
		r.remove("d")
		r.mustStore("e", "a file")
	}))
	r.must(opMkdir("/m/d"))

	if _, err := r.do(opRename("/m/d", "/m/e")); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the rename: %v", err)
	}
	r.wantContent("e", "a file")
}

// unwrapper lets ufs.As find the driver inside a store.
type unwrapper struct {
	ufs.Store
	driver ufs.Store
}

func (s unwrapper) Unwrap() ufs.Store { return s.driver }

// wrapStores returns a change of a rig's configuration that wraps every under store.
func wrapStores(wrap func(host.Host, ufs.Store) ufs.Store) func(*Config) {
	return func(c *Config) {
		open := c.OpenStore
		c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
			inner, err := open(ctx, at, uri, o)
			if err != nil {
				return nil, err
			}
			return wrap(c.Host, inner), nil
		}
	}
}

// TestRetrySparesLaterWrite checks that the retry of a removal does not destroy what
// another program wrote after the first attempt, whether or not a sync has seen that write.
func TestRetrySparesLaterWrite(t *testing.T) { testenv.Virtual(t, testRetrySparesLaterWrite) }

func testRetrySparesLaterWrite(t *testing.T) {
	for _, synced := range []bool{false, true} {
		failed := new(atomic.Bool)
		r := newMountedRig(t, wrapStores(func(h host.Host, s ufs.Store) ufs.Store {
			// Without ufs.Final, the intent stays for a retry, as it does after a timeout.
			return ufs.Retry(h, firstFails{s, failed}, ufs.RetryOptions{Attempts: 1})
		}))
		r.mustPut("/m/f", "THROUGH")

		op := opRemove("/m/f", false)
		op.Sequence = 50
		if err := r.send(testContext(t), op); !dfs.IsKind(err, dfs.Unavailable) {
			t.Fatalf("the first attempt: %v", err)
		}

		r.mustStore("f", "later")
		if synced {
			r.must(opStatNow("/m/f"))
		}

		err := r.send(testContext(t), op)
		if content, _ := r.stored("f"); content != "later" || !dfs.IsKind(err, dfs.Unknown) {
			t.Errorf("synced %v: the store has %q after a retry that returned %v", synced, content, err)
		}
	}
}

// TestResumedRenameSparesLaterWrite checks that a rename does not destroy what another program
// wrote after its first attempt.
func TestResumedRenameSparesLaterWrite(t *testing.T) {
	for name, c := range map[string]struct{ from, to, written string }{
		"source":      {"/m/f", "/m/g", "f"},
		"target":      {"/m/f", "/m/g", "g"},
		"new target":  {"/m/f", "/m/new", "new"},
		"unpersisted": {"/m/cached", "/m/g", "g"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			var r *rig
			r = newMountedRig(t, interceptFirst(func() { r.mustStore(c.written, "later") }))
			r.mustPut("/m/f", "THROUGH")
			r.mustPut("/m/g", "THROUGH")
			r.mustPut("/m/cached", "MUST_CACHE")

			_, err := r.do(opRename(c.from, c.to))
			if content, _ := r.stored(c.written); content != "later" || err == nil {
				t.Errorf("the store has %q after a rename that returned %v", content, err)
			}
		})
	}
}

// TestResumedRenameKnowsItsDirectory checks that a rename whose reply was lost succeeds, and leaves
// alone the directory that another program has since created at its source.
func TestResumedRenameKnowsItsDirectory(t *testing.T) {
	testenv.Virtual(t, testResumedRenameKnowsItsDirectory)
}

func testResumedRenameKnowsItsDirectory(t *testing.T) {
	dir := t.TempDir()
	renameAndRecreate := func() {
		if err := errors.Join(os.Rename(dir+"/d", dir+"/e"), os.MkdirAll(dir+"/d/theirs", 0o755)); err != nil {
			t.Error(err)
		}
	}

	r := newMountedRig(t, func(c *Config) {
		c.OpenStore = func(context.Context, dfs.Path, string, map[string]string) (ufs.Store, error) {
			return local.Open(c.Host, dir, local.Options{})
		}
	}, interceptFirst(renameAndRecreate))
	r.must(opMkdir("/m/d"))

	r.must(opRename("/m/d", "/m/e"))
	if _, err := os.Stat(dir + "/d/theirs"); err != nil {
		t.Error(err)
	}
}

// TestRenameOutlastsReadOnly checks that a rename that the store has made is committed, although
// the mount has become read-only meanwhile.
func TestRenameOutlastsReadOnly(t *testing.T) { testenv.Virtual(t, testRenameOutlastsReadOnly) }

func testRenameOutlastsReadOnly(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() {
		ctx := context.Background()
		mount := r.m.state.Mounts().At("/m")
		frozen := *mount
		frozen.ReadOnly = true

		renameErr := r.space.Open(r.h, "a").Rename(ctx, "f", "g", ufs.RenameOptions{})
		_, err := r.m.leader.Load().Evaluator.UpdateMount(ctx, namespace.Request{}, mount, &frozen)
		if err := errors.Join(renameErr, err); err != nil {
			t.Error(err)
		}
	}))
	r.mustPut("/m/f", "THROUGH")

	r.must(opRename("/m/f", "/m/g"))
	r.must(opStat("/m/g"))
}
