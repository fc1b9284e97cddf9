package metasync

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// nthCallStore is an under store that fails its nth Stat or listing step, counting from 0.
type nthCallStore struct {
	ufs.Store
	n, calls int
	kind     dfs.Kind
	end      func() // if not nil, called instead of failing
}

func (s *nthCallStore) trip(what, path string) error {
	s.calls++
	if s.calls-1 != s.n {
		return nil
	}
	if s.end != nil {
		s.end()
		return nil
	}
	return dfs.Errorf(s.kind, what, path, "injected error")
}

func (s *nthCallStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if err := s.trip("stat", path); err != nil {
		return ufs.Entry{}, err
	}
	return s.Store.Stat(ctx, path)
}

func (s *nthCallStore) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for e, err := range s.Store.List(ctx, dir, after) {
			if err == nil {
				err = s.trip("list", dir)
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// changedFixture returns a fixture whose under store has had every kind of change since its last
// sync.
func changedFixture(t *testing.T) (*fixture, *nthCallStore) {
	t.Helper()
	s := &nthCallStore{n: -1, kind: dfs.Unavailable}
	r := newFixture(t, host.NewReal(), func(store ufs.Store) ufs.Store { s.Store = store; return s })
	t.Cleanup(func() { r.close(nil) })

	for _, p := range []string{"d/a", "d/b/x", "d/b/y/z", "d/c", "d/e", "gone/1", "gone/2/3"} {
		r.put(p, "old")
	}

	r.must(r.syncAll("/m"))
	for _, p := range []string{"d/a", "d/b", "d/c", "gone"} {
		r.removeTree(p)
	}

	r.put("d/a/new", "a directory now")
	r.put("d/b", "a file now")
	r.put("d/e", "changed")
	r.put("d/f", "came")
	s.calls = 0
	return r, s
}

// TestFailsAtEachCall fails each under-store call of a sync in turn. It checks that the error is
// returned, that the sync releases its lock and semaphore, and that every entry has either its old
// or its new state. The next sync must then make the namespace match the store.
func TestFailsAtEachCall(t *testing.T) { testenv.Virtual(t, testFailsAtEachCall) }

func testFailsAtEachCall(t *testing.T) {
	for _, kind := range []dfs.Kind{dfs.Unavailable, dfs.PermissionDenied} {
		for n, failed := 0, true; failed; n++ {
			r, s := changedFixture(t)
			s.kind = kind
			before := r.knownTree()
			s.n = n
			err := r.syncAll("/m")
			failed = s.calls > n
			if failed != dfs.IsKind(err, kind) || (!failed && err != nil) {
				t.Fatalf("call %d failed %v: %v", n, failed, err)
			}

			want := r.storeTree("")
			for _, line := range r.knownTree() {
				isDir := line[len(line)-1] == '/'
				if !isDir && !slices.Contains(before, line) && !slices.Contains(want, line) {
					t.Errorf("call %d: %s is neither the old nor the new state", n, line)
				}
			}

			lock, err := r.e.LockPaths(ctx, "/m")
			r.must(err)
			lock.Unlock()

			if r.s.inFlight.Len() != 0 {
				t.Errorf("call %d: %d syncs are still in flight", n, r.s.inFlight.Len())
			}

			r.must(r.s.slotsFor("/m").Acquire(ctx, maxConcurrent))
			r.s.slotsFor("/m").Release(maxConcurrent)
			s.n = -1
			r.must(r.syncAll("/m"))
			if got := r.knownTree(); !slices.Equal(got, want) {
				t.Errorf("after call %d:\n got  %v\n want %v", n, got, want)
			}
			if !failed && n < 5 {
				t.Errorf("only %d calls", n)
			}
		}
	}
}

// TestCanceledAtEachCall is like TestFailsAtEachCall, but cancels the caller instead.
func TestCanceledAtEachCall(t *testing.T) { testenv.Virtual(t, testCanceledAtEachCall) }

func testCanceledAtEachCall(t *testing.T) {
	for n, reached := 0, true; reached; n++ {
		r, s := changedFixture(t)
		short, cancel := context.WithCancel(ctx)
		s.n, s.end = n, cancel
		err := r.s.Children(short, "/m/d")
		reached = s.calls > n
		if (err != nil && !dfs.IsKind(err, dfs.Canceled) && !errors.Is(err, context.Canceled)) ||
			(!reached && err != nil) {
			t.Errorf("call %d: %v", n, err)
		}

		lock, err := r.e.LockPaths(ctx, "/m")
		r.must(err)
		lock.Unlock()

		s.n = -1
		r.must(r.syncAll("/m"))
		if got, want := r.knownTree(), r.storeTree(""); !slices.Equal(got, want) {
			t.Errorf("after call %d:\n got  %v\n want %v", n, got, want)
		}
		cancel()
	}
}

// TestMissingDirectoryKeepsUnpersisted checks that when a large directory disappears from the under
// store, its unpersisted files and their ancestors are kept, and every other file is reported as
// removed exactly once.
func TestMissingDirectoryKeepsUnpersisted(t *testing.T) {
	files := batchEntries.Default + 5
	for _, ours := range [][]string{{}, {"00000"}, {"00999x"}, {"01000x"}, {"00500x", "sub/deep", "zz"}} {
		testenv.RunVirtual(t, fmt.Sprint(ours), func(t *testing.T) {
			r := newFixture(t, host.NewReal(), nil)
			defer r.close(nil)

			for i := range files {
				r.put(fmt.Sprintf("d/%05d", i+1), "x")
			}

			r.put("d/sub/theirs", "x")
			r.must(r.syncAll("/m"))

			for _, name := range ours {
				r.create(dfs.Path("/m/d/"+name), dfs.WriteMustCache)
			}

			r.removeTree("d")
			r.must(r.s.Path(ctx, "/m/d"))
			if len(r.removedNames()) != files+1 {
				t.Errorf("%d of %d were reported as removed", len(r.removedNames()), files+1)
			}
			if told := r.removedNames(); len(slices.Compact(slices.Sorted(slices.Values(told)))) != files+1 {
				t.Error("some files were reported more than once")
			}

			known := 0
			for _, line := range r.knownTree() {
				if line[len(line)-1] != '/' {
					known++
				}
			}

			for _, name := range ours {
				if r.peek(dfs.Path("/m/d/"+name)) == nil {
					t.Errorf("the unpersisted file %s was removed", name)
				}
			}

			if known != len(ours) || (r.peek("/m/d") != nil) != (len(ours) > 0) {
				t.Errorf("%d files are left of %d, known: %v", known, len(ours), r.knownTree())
			}
		})
	}
}

// TestPageBoundaries checks directories with exactly one batch of entries, one fewer and one more.
func TestPageBoundaries(t *testing.T) { testenv.Virtual(t, testPageBoundaries) }

func testPageBoundaries(t *testing.T) {
	sizes := []int{batchEntries.Default - 1, batchEntries.Default, batchEntries.Default + 1}
	for _, known := range sizes {
		r := newFixture(t, host.NewReal(), nil)
		for i := range known {
			r.put(fmt.Sprintf("%05d", 2*i), "x")
		}

		r.must(r.s.Children(ctx, "/m"))
		if got := len(r.knownTree()); got != known {
			t.Errorf("%d of %d are known", got, known)
		}

		for i := range known { // Replace every other file with one that sorts after it.
			if i%2 == 0 {
				r.must(r.store.Remove(ctx, fmt.Sprintf("%05d", 2*i)))
				r.put(fmt.Sprintf("%05d", 2*i+1), "y")
			}
		}

		r.must(r.s.Children(ctx, "/m"))
		if got, want := r.knownTree(), r.storeTree(""); !slices.Equal(got, want) {
			t.Errorf("of %d: %d in the namespace, %d in the under store", known, len(got), len(want))
		}
		if len(r.removedNames()) != (known+1)/2 {
			t.Errorf("of %d: %d were reported as removed", known, len(r.removedNames()))
		}
		r.close(nil)
	}
}

// blockingStore blocks calls to Stat and tracks their peak concurrency.
type blockingStore struct {
	ufs.Store
	now, peak atomic.Int64
	pass      chan struct{}
}

func (c *blockingStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	n := c.now.Add(1)
	defer c.now.Add(-1)
	for peak := c.peak.Load(); n > peak && !c.peak.CompareAndSwap(peak, n); peak = c.peak.Load() {
	}
	<-c.pass
	return c.Store.Stat(ctx, path)
}

// TestConcurrencyLimit checks that at most maxConcurrent syncs run at once, and that a waiting
// caller can be canceled.
func TestConcurrencyLimit(t *testing.T) { testenv.Virtual(t, testConcurrencyLimit) }

func testConcurrencyLimit(t *testing.T) {
	c := &blockingStore{pass: make(chan struct{})}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { c.Store = s; return c })
	defer r.close(nil)

	const callers = 3 * maxConcurrent
	results := make(chan error, callers)
	syncOne := func(i int) { results <- r.s.Path(ctx, dfs.Path(fmt.Sprint("/m/", i))) }
	for i := range maxConcurrent {
		r.put(fmt.Sprint(i), "x")
		go syncOne(i)
	}

	for c.now.Load() < maxConcurrent { // Wait until the concurrency limit is reached.
		r.must(r.h.Sleep(ctx, 100_000))
	}

	gone, cancel := context.WithCancel(ctx)
	cancel()
	if err := r.s.Path(gone, "/m/late"); !dfs.IsKind(err, dfs.Canceled) {
		t.Errorf("a canceled call: %v", err)
	}

	for i := maxConcurrent; i < callers; i++ {
		go syncOne(i)
	}

	close(c.pass)
	for range callers {
		r.must(<-results)
	}

	if peak := c.peak.Load(); peak != maxConcurrent {
		t.Errorf("%d concurrent syncs, want %d", peak, maxConcurrent)
	}
	if r.s.inFlight.Len() != 0 || len(r.knownTree()) != maxConcurrent {
		t.Errorf("%d syncs are still in flight; namespace %v", r.s.inFlight.Len(), r.knownTree())
	}
}
