package ufs_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

// awayStore fails all requests while it is down, and always those for the path "broken".
type awayStore struct {
	ufs.Store
	down     atomic.Bool
	requests atomic.Int64
}

func (s *awayStore) request(path string) error {
	s.requests.Add(1)
	if s.down.Load() || path == "broken" {
		return dfs.Errorf(dfs.Unavailable, "request", path, "connection refused")
	}
	return nil
}

func (s *awayStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if err := s.request(path); err != nil {
		return ufs.Entry{}, err
	}
	return s.Store.Stat(ctx, path)
}

func (s *awayStore) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	if err := s.request(path); err != nil {
		return err
	}
	return s.Store.Mkdir(ctx, path, a)
}

func (s *awayStore) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	if err := s.request(path); err != nil {
		return nil, err
	}
	return s.Store.Create(ctx, path, o)
}

func newAwayStore(t *testing.T) (*awayStore, ufs.Store) {
	h := host.NewReal()
	inner := &awayStore{Store: mem.New(h)}
	s := ufs.Final(ufs.Retry(h, inner, ufs.RetryOptions{ProbeInterval: time.Second}))
	t.Cleanup(func() { _ = s.Close() })
	return inner, s
}

// TestOutageCostsOneProbe checks that many waiting callers cause one request a second, and that
// they all succeed soon after the store's return.
func TestOutageCostsOneProbe(t *testing.T) { testenv.Virtual(t, testOutageCostsOneProbe) }

func testOutageCostsOneProbe(t *testing.T) {
	inner, s := newAwayStore(t)
	inner.down.Store(true)

	var callers sync.WaitGroup
	for i := range 100 {
		callers.Go(func() {
			_, err := s.Stat(t.Context(), "")
			for ; dfs.IsKind(err, dfs.StoreUnavailable); _, err = s.Stat(t.Context(), "") {
				time.Sleep(100 * time.Millisecond)
			}
			if err != nil {
				t.Error(err)
			}
		})

		callers.Go(func() {
			w, err := s.Create(t.Context(), fmt.Sprint(i), ufs.CreateOptions{WaitForStore: true})
			if err != nil {
				t.Error(err)
				return
			}
			w.Abort()
		})
	}

	time.Sleep(5 * time.Second)
	inner.requests.Store(0)
	time.Sleep(time.Minute)
	if n := inner.requests.Load(); n < 30 || n > 61 {
		t.Errorf("the store got %d requests in a minute", n)
	}
	if failing, _ := ufs.CheckAvailable(t.Context(), s); !failing {
		t.Error("the store counts as available")
	}

	inner.down.Store(false)
	returned := time.Now()
	callers.Wait()
	if took := time.Since(returned); took > 3*time.Second {
		t.Errorf("the callers resumed after %v", took)
	}
}

// TestChangeWaitsOnlyIfSent checks that a change fails with StoreUnavailable only if it cannot have
// reached the store. The leader relies on that when it drops the change's intent.
func TestChangeWaitsOnlyIfSent(t *testing.T) { testenv.Virtual(t, testChangeWaitsOnlyIfSent) }

func testChangeWaitsOnlyIfSent(t *testing.T) {
	inner, s := newAwayStore(t)
	inner.down.Store(true)

	first := make(chan error)
	go func() { first <- s.Mkdir(t.Context(), "first", ufs.Attributes{Mode: 0o755}) }()
	time.Sleep(time.Minute)
	if calls, cause := ufs.Waiting(s); calls != 1 || cause == nil {
		t.Errorf("%d calls wait, for %v", calls, cause)
	}
	if err := s.Mkdir(t.Context(), "second", ufs.Attributes{}); !dfs.IsKind(err, dfs.StoreUnavailable) {
		t.Errorf("a change during the outage: %v", err)
	}

	inner.down.Store(false)
	if err := <-first; err != nil {
		t.Error(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.Mkdir(ctx, "broken", ufs.Attributes{}); !dfs.IsKind(err, dfs.DeadlineExceeded) {
		t.Errorf("a change that was sent and has timed out: %v", err)
	}
}

// TestBrokenObjectIsNoOutage checks that the failures of one path do not affect the others.
func TestBrokenObjectIsNoOutage(t *testing.T) { testenv.Virtual(t, testBrokenObjectIsNoOutage) }

func testBrokenObjectIsNoOutage(t *testing.T) {
	_, s := newAwayStore(t)
	for range 100 {
		if _, err := s.Stat(t.Context(), "broken"); !dfs.IsKind(err, dfs.StoreUnavailable) {
			t.Fatalf("the broken object: %v", err)
		}
		time.Sleep(100 * time.Millisecond)
		if _, err := s.Stat(t.Context(), "missing"); !dfs.IsKind(err, dfs.NotFound) {
			t.Fatalf("another object: %v", err)
		}
	}
}

// hungStore answers no Stat.
type hungStore struct{ ufs.Store }

func (hungStore) Stat(ctx context.Context, _ string) (ufs.Entry, error) {
	<-ctx.Done()
	return ufs.Entry{}, ctx.Err()
}

// TestHungStoreIsSilent checks that a hung store is reported at any time, also between two probes.
func TestHungStoreIsSilent(t *testing.T) { testenv.Virtual(t, testHungStoreIsSilent) }

func testHungStoreIsSilent(t *testing.T) {
	h := host.NewReal()
	s := ufs.Retry(h, hungStore{mem.New(h)}, ufs.RetryOptions{ProbeInterval: time.Second})
	defer s.Close()

	for i := range 30 {
		if failing, silent := ufs.CheckAvailable(t.Context(), s); failing || !silent {
			t.Fatalf("check %d: failing is %v, and silent is %v", i, failing, silent)
		}
		time.Sleep(300 * time.Millisecond)
	}
}
