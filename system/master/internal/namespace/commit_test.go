package namespace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// blockingJournal blocks each proposal until the test releases it.
type blockingJournal struct {
	journal.Journal
	pass     chan struct{}
	proposed chan struct{}
}

func (j *blockingJournal) Propose(ctx context.Context, data []byte) journal.Pending {
	j.proposed <- struct{}{}
	<-j.pass
	return j.Journal.Propose(ctx, data)
}

// newBlockedEvaluator returns a bootstrapped evaluator on a blockingJournal.
func newBlockedEvaluator(t *testing.T) (*Evaluator, *blockingJournal) {
	t.Helper()
	h := host.NewReal()
	m := newTestStateMachine(t, h)
	j := &blockingJournal{
		Journal: memjournal.Open(h, m), pass: make(chan struct{}, 1), proposed: make(chan struct{}, 100),
	}
	e, err := NewEvaluator(h, m, j, nil)
	if err != nil {
		t.Fatal(err)
	}

	j.pass <- struct{}{}
	if err := e.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}

	<-j.proposed
	return e, j
}

// TestFullBatchBlocksCallers checks that the open batch stops growing at its limit while the
// journal is blocked. Callers then wait until their deadline, or until the batch is proposed.
func TestFullBatchBlocksCallers(t *testing.T) { testenv.Virtual(t, testFullBatchBlocksCallers) }

func testFullBatchBlocksCallers(t *testing.T) {
	e, j := newBlockedEvaluator(t)
	defer e.Close()

	if _, err := e.MakeDirectory(background, asRoot, "/first", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}

	<-j.proposed // The journal is blocked from here on.
	var last Outcome
	made := 0
	for ; ; made++ {
		short, cancel := context.WithTimeout(background, 20*time.Millisecond)
		out, err := e.MakeDirectory(short, asRoot, dfs.Path(fmt.Sprintf("/d%d", made)), &proto.MakeDirectory{}, false)
		cancel()
		if dfs.IsKind(err, dfs.DeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil || made > maxBatchEffects.Default {
			t.Fatalf("%d made, %v", made, err)
		}
		last = out
	}

	e.mu.Lock()
	if len(e.open.effects) < maxBatchEffects.Default || len(e.open.effects) > maxBatchEffects.Default+8 {
		t.Errorf("the open batch has %d effects, but its limit is %d", len(e.open.effects), maxBatchEffects.Default)
	}
	e.mu.Unlock()

	resumed := make(chan error, 1)
	go func() {
		_, err := e.MakeDirectory(background, asRoot, "/goes-on", &proto.MakeDirectory{}, false)
		resumed <- err
	}()
	close(j.pass)
	if err := <-resumed; err != nil {
		t.Errorf("blocked caller: %v", err)
	}
	done(t, last, nil)
}

// TestAwaitAppliedWaitsForInFlightEntries checks that AwaitApplied waits for an entry in flight
// even if the open batch is empty.
func TestAwaitAppliedWaitsForInFlightEntries(t *testing.T) {
	testenv.Virtual(t, testAwaitAppliedWaitsForInFlightEntries)
}

func testAwaitAppliedWaitsForInFlightEntries(t *testing.T) {
	e, j := newBlockedEvaluator(t)
	defer e.Close()

	if _, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}

	<-j.proposed
	settled := make(chan error, 1)
	go func() { settled <- e.AwaitApplied(background) }()
	short, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()

	if err := e.AwaitApplied(short); err == nil {
		t.Error("AwaitApplied returned before the entry was applied")
	}

	out, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{Recursive: true}, false)
	if err != nil || out.Proposal.batch == nil {
		t.Errorf("a result that depends on a pending entry does not wait for it: %v", err)
	}

	close(j.pass)
	if err := <-settled; err != nil {
		t.Error(err)
	}
	if n, _, _, _ := e.m.Peek("/d"); n == nil {
		t.Error("AwaitApplied returned, but the directory is not applied")
	}
	done(t, out, nil)
}

// TestPathLockOutlivesUnlock checks that a path lock stays held after Unlock until everything
// proposed under it is applied, so that the next holder sees those changes in the applied state.
func TestPathLockOutlivesUnlock(t *testing.T) { testenv.Virtual(t, testPathLockOutlivesUnlock) }

func testPathLockOutlivesUnlock(t *testing.T) {
	e, j := newBlockedEvaluator(t)
	defer e.Close()

	lock, err := e.LockPaths(background, "/d")
	if err != nil {
		t.Fatal(err)
	}

	under := asRoot
	under.Lock = lock
	if _, err := e.MakeDirectory(background, under, "/d", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}

	<-j.proposed
	lock.Unlock()

	short, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()

	if early, err := e.LockPaths(short, "/d"); err == nil {
		t.Error("the path was unlocked before the directory was applied")
		early.Unlock()
	}

	close(j.pass)
	next, err := e.LockPaths(background, "/d")
	if err != nil {
		t.Fatal(err)
	}
	defer next.Unlock()

	if n, _, _, err := e.m.Peek("/d"); err != nil || n == nil {
		t.Errorf("the next lock holder does not see the directory: %v", err)
	}
}

// TestBatchedRequests checks that a request with More set is not proposed until the following
// requests have joined its batch, or until some caller needs to wait for the batch.
func TestBatchedRequests(t *testing.T) {
	canceled, cancel := context.WithCancel(background)
	cancel()

	for name, release := range map[string]func(*Evaluator, *Proposal){
		"the last request": func(e *Evaluator, _ *Proposal) {
			_, _ = e.MakeDirectory(background, asRoot, "/last", &proto.MakeDirectory{}, false)
		},
		"Propose":      func(_ *Evaluator, first *Proposal) { first.Propose() },
		"Wait":         func(_ *Evaluator, first *Proposal) { _ = first.Wait(canceled) },
		"AwaitApplied": func(e *Evaluator, _ *Proposal) { _ = e.AwaitApplied(canceled) },
		"a request blocked by a path lock": func(e *Evaluator, _ *Proposal) {
			_, _ = e.LockPaths(background, "/locked")
			_, _ = e.MakeDirectory(canceled, asRoot, "/locked", &proto.MakeDirectory{}, false)
		},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			e, j := newBlockedEvaluator(t)
			defer e.Close()

			close(j.pass)
			r := asRoot
			r.More = 1
			first, err := e.MakeDirectory(background, r, "/first", &proto.MakeDirectory{}, false)
			if err != nil || first.Proposal.batch.due.IsSet() {
				t.Fatalf("the request is not held back: %v", err)
			}

			release(e, first.Proposal)
			if !first.Proposal.batch.due.IsSet() {
				t.Fatal("the request is still held back")
			}
			done(t, first, nil)
		})
	}
}

// TestProposedAgain checks that a pending change to a name stays visible after an earlier change to
// the same name is applied.
func TestProposedAgain(t *testing.T) { testenv.Virtual(t, testProposedAgain) }

func testProposedAgain(t *testing.T) {
	e, j := newBlockedEvaluator(t)
	defer e.Close()

	made, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false)
	if err != nil {
		t.Fatal(err)
	}

	<-j.proposed
	removed, err := e.Remove(background, asRoot, "/d", &proto.Remove{}, nil)
	if err != nil {
		t.Fatal(err)
	}

	j.pass <- struct{}{} // Let the mkdir commit.
	done(t, made, nil)
	<-j.proposed // The removal stays pending.
	again, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false)
	if err != nil {
		t.Errorf("mkdir after a pending removal: %v", err)
	}

	close(j.pass)
	done(t, removed, nil)
	if err == nil {
		done(t, again, nil)
	}
}

// signalingContext closes reached when Done is first called.
type signalingContext struct {
	context.Context
	once    sync.Once
	reached chan struct{}
}

func (w *signalingContext) Done() <-chan struct{} {
	w.once.Do(func() { close(w.reached) })
	return w.Context.Done()
}

// TestPathLockWaiterDoesNotBlockOthers checks that mutations of unrelated paths proceed while a
// caller waits for a path lock.
func TestPathLockWaiterDoesNotBlockOthers(t *testing.T) {
	testenv.Virtual(t, testPathLockWaiterDoesNotBlockOthers)
}

func testPathLockWaiterDoesNotBlockOthers(t *testing.T) {
	l := newLeader(t)
	lock, err := l.e.LockPaths(background, "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Unlock()

	ctx, cancel := context.WithCancel(background)
	defer cancel()

	w := &signalingContext{Context: ctx, reached: make(chan struct{})}
	ended := make(chan error, 1)
	go func() {
		_, err := l.e.LockPaths(w, "/a/b")
		ended <- err
	}()
	<-w.reached
	beside := make(chan error, 1)
	go func() {
		_, err := l.e.MakeDirectory(background, asRoot, "/b", &proto.MakeDirectory{}, false)
		beside <- err
	}()

	select {
	case err := <-beside:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(5 * time.Second):
		t.Error("a mutation of an unrelated path is blocked")
	}

	cancel()
	if err := <-ended; err == nil {
		t.Error("a conflicting path lock was granted")
	}
}

// TestPositionsFollowTheJournal checks that Proposal.Position increases in evaluation order, within
// and across journal entries.
func TestPositionsFollowTheJournal(t *testing.T) {
	testenv.Virtual(t, testPositionsFollowTheJournal)
}

func testPositionsFollowTheJournal(t *testing.T) {
	l := newLeader(t)
	r, last := asRoot, uint64(0)
	r.More = 1

	for entry := range 3 {
		var together []Outcome
		for i := range 4 {
			out, err := l.e.MakeDirectory(background, r, dfs.Path(fmt.Sprintf("/d%d-%d", entry, i)),
				&proto.MakeDirectory{}, false)
			if err != nil {
				t.Fatal(err)
			}
			together = append(together, out)
		}

		for i, out := range together {
			done(t, out, nil)
			at := out.Proposal.Position()
			if at <= last || at>>offsetBits != l.tee.AppliedIndex() {
				t.Errorf("change %d of entry %d is at %#x, after %#x", i, l.tee.AppliedIndex(), at, last)
			}
			last = at
		}
	}
}

// TestReplayHasNoPosition checks that Proposal.Position is 0 for a retry, whether or not the
// original journal entry is applied yet.
func TestReplayHasNoPosition(t *testing.T) { testenv.Virtual(t, testReplayHasNoPosition) }

func testReplayHasNoPosition(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 5)
	r.Sequence = 1
	r.More = 1
	first, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	for _, when := range []string{"before", "after"} {
		again, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
		done(t, again, err)
		if again.Proposal.Position() != 0 {
			t.Errorf("%s: the retry has position %#x", when, again.Proposal.Position())
		}
	}

	done(t, first, err)
	if first.Proposal.Position() == 0 {
		t.Error("the original request has no position")
	}
}
