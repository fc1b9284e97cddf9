package metasync

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// faultyStore is an under store whose listings fail after some entries, and whose Stat fails for
// one path.
type faultyStore struct {
	ufs.Store
	after int   // entries before a listing fails; negative for never
	err   error // the injected error
	stat  string
	stats int
}

func (b *faultyStore) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		n := 0
		for e, err := range b.Store.List(ctx, dir, after) {
			if n == b.after {
				yield(ufs.Entry{}, b.err)
				return
			}
			n++
			if !yield(e, err) {
				return
			}
		}
	}
}

func (b *faultyStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	b.stats++
	if path == b.stat && b.err != nil {
		return ufs.Entry{}, b.err
	}
	return b.Store.Stat(ctx, path)
}

func faultyFixture(t *testing.T) (*fixture, *faultyStore) {
	t.Helper()
	b := &faultyStore{after: -1}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { b.Store = s; return b })
	t.Cleanup(func() { r.close(nil) })
	return r, b
}

// TestBrokenListing checks that a failed listing neither removes the children that it did not reach
// nor marks the directory as loaded, and that a complete listing then fixes everything.
func TestBrokenListing(t *testing.T) {
	for after := range 6 {
		testenv.RunVirtual(t, fmt.Sprint(after), func(t *testing.T) {
			r, b := faultyFixture(t)
			for i := range 6 {
				r.put(fmt.Sprintf("d/%d", i), "old")
			}

			r.must(r.s.Path(ctx, "/m/d"))
			b.after = after
			b.err = dfs.Errorf(dfs.Unavailable, "list", "d", "the server went away")
			if err := r.s.Children(ctx, "/m/d"); !dfs.IsKind(err, dfs.Unavailable) {
				t.Errorf("%v", err)
			}
			if r.peek("/m/d").Loaded {
				t.Error("an incomplete listing marked the directory as loaded")
			}

			b.after = -1
			r.must(r.s.Children(ctx, "/m/d"))
			if !r.peek("/m/d").Loaded || len(r.knownTree()) != 7 {
				t.Errorf("known: %v", r.knownTree())
			}

			for i := range 3 {
				r.must(r.store.Remove(ctx, fmt.Sprintf("d/%d", 2*i)))
			}

			b.after = 1 // The listing reaches "1", so only "0" is known to be missing.
			if err := r.s.Children(ctx, "/m/d"); err == nil {
				t.Error("no error")
			}

			for i := 2; i < 6; i++ {
				if r.peek(dfs.Path(fmt.Sprintf("/m/d/%d", i))) == nil {
					t.Errorf("%d was removed by a listing that did not reach it", i)
				}
			}

			b.after = -1
			r.must(r.s.Children(ctx, "/m/d"))
			if got, want := r.knownTree(), r.storeTree(""); !slices.Equal(got, want) {
				t.Errorf("namespace %v, under store %v", got, want)
			}
		})
	}
}

// TestFailedSyncIsNotRecorded checks that a failed sync returns its error and leaves the path due.
func TestFailedSyncIsNotRecorded(t *testing.T) { testenv.Virtual(t, testFailedSyncIsNotRecorded) }

func testFailedSyncIsNotRecorded(t *testing.T) {
	r, b := faultyFixture(t)
	r.put("f", "x")
	b.stat = "f"
	b.err = dfs.Errorf(dfs.Unavailable, "stat", "f", "the server went away")
	if err := r.s.Path(ctx, "/m/f"); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("%v", err)
	}
	if !r.due("/m/f", false, time.Hour) || r.s.inFlight.Len() != 0 {
		t.Errorf("due %v, %d syncs in flight", r.due("/m/f", false, time.Hour), r.s.inFlight.Len())
	}

	b.err = nil
	r.must(r.s.Path(ctx, "/m/f"))
	if r.due("/m/f", false, time.Hour) || r.peek("/m/f") == nil {
		t.Error("the successful sync was not recorded")
	}
}

// TestStoreCannotBeOpened checks that an error from opening the under store is returned, and that
// the failed sync releases its path lock and its share of the concurrency limit.
func TestStoreCannotBeOpened(t *testing.T) { testenv.Virtual(t, testStoreCannotBeOpened) }

func testStoreCannotBeOpened(t *testing.T) {
	r, _ := faultyFixture(t)
	refused := errors.New("connection refused")
	r.s.open = func(context.Context, *mounttable.Mount) (ufs.Store, error) { return nil, refused }

	for range 2 * maxConcurrent {
		if err := r.s.Path(ctx, "/m/f"); !errors.Is(err, refused) {
			t.Fatal(err)
		}
		if err := r.s.Children(ctx, "/m"); !errors.Is(err, refused) {
			t.Fatal(err)
		}
	}

	lock, err := r.e.LockPaths(ctx, "/m")
	r.must(err)
	lock.Unlock()
}

// TestOutsideOfMounts checks that paths outside any mount, and the root of a mount, cause no Stat.
func TestOutsideOfMounts(t *testing.T) { testenv.Virtual(t, testOutsideOfMounts) }

func testOutsideOfMounts(t *testing.T) {
	r, b := faultyFixture(t)
	for _, p := range []dfs.Path{"/", "/other", "/other/x", "/m"} {
		r.must(r.s.Path(ctx, p))
	}
	r.must(r.s.Children(ctx, "/other"))
	if b.stats != 0 {
		t.Errorf("Stat was called %d times", b.stats)
	}
}

// TestConcurrentCallersShareSync checks that concurrent callers share the result of one sync,
// whether it succeeds or fails.
func TestConcurrentCallersShareSync(t *testing.T) {
	for name, fail := range map[string]error{
		"success": nil, "failure": dfs.Errorf(dfs.Unavailable, "list", "", "the server went away"),
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			g := &gate{reached: make(chan struct{}), pass: make(chan struct{}), after: "f"}
			b := &faultyStore{after: -1}
			r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { b.Store = s; g.Store = b; return g })
			defer r.close(nil)

			r.put("f", "x")
			r.put("g", "x")
			if fail != nil {
				b.after, b.err = 1, fail
			}

			var wg sync.WaitGroup
			results := make(chan error, 20)
			ask := func() { results <- r.s.Children(ctx, "/m") }
			wg.Go(ask)
			<-g.reached

			for range cap(results) - 1 {
				wg.Go(ask)
			}

			gone, cancel := context.WithCancel(ctx)
			cancel()
			if err := r.s.Children(gone, "/m"); err == nil {
				t.Error("a canceled call succeeded")
			}

			close(g.pass)
			wg.Wait()

			for range cap(results) {
				if err := <-results; (err == nil) != (fail == nil) {
					t.Errorf("%v, but the sync returned %v", err, fail)
				}
			}

			if r.s.inFlight.Len() != 0 {
				t.Errorf("%d syncs are still in flight", r.s.inFlight.Len())
			}
		})
	}
}

// TestUnmappableNames checks that names that are invalid in a path are skipped without ending the
// listing.
func TestUnmappableNames(t *testing.T) { testenv.Virtual(t, testUnmappableNames) }

func testUnmappableNames(t *testing.T) {
	odd := &oddNames{}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { odd.Store = s; return odd })
	defer r.close(nil)
	r.put("b", "x")
	r.put("z", "x")
	r.must(r.s.Children(ctx, "/m"))
	if got := r.knownTree(); len(got) != 2 {
		t.Errorf("known %v", got)
	}
}

type oddNames struct{ ufs.Store }

func (o *oddNames) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for _, name := range []string{"", ".", "..", "a/b", "a\x00"} {
			if !yield(ufs.Entry{Name: name, Size: 1, Fingerprint: "f"}, nil) {
				return
			}
		}
		o.Store.List(ctx, dir, after)(yield)
	}
}
