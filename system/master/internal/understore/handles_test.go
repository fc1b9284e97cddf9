package understore

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

// TestStoresAgainstModel checks, for random sequences of mounts, uses and unmounts, that exactly
// one handle is open for each mount in use.
func TestStoresAgainstModel(t *testing.T) { testenv.Virtual(t, testStoresAgainstModel) }

func testStoresAgainstModel(t *testing.T) {
	h := host.NewReal()
	ctx := context.Background()
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 3))
		var open atomic.Int64
		fails := false
		s := NewHandles(h, func(_ context.Context, _ dfs.Path, uri string, _ map[string]string) (ufs.Store, error) {
			if fails {
				return nil, dfs.Errorf(dfs.Unavailable, "open", uri, "refused")
			}
			open.Add(1)
			return &counting{mem.New(h), &open}, nil
		})

		var mounts []*mounttable.Mount
		used := map[dfs.MountID]ufs.Store{}
		for step := range 100 {
			switch rng.IntN(4) {
			case 0:
				mounts = append(mounts,
					&mounttable.Mount{ID: dfs.MountID(step + 1), Path: dfs.Path(fmt.Sprint("/", step))})
			case 1:
				if len(mounts) > 0 {
					i := rng.IntN(len(mounts))
					delete(used, mounts[i].ID)
					mounts = append(mounts[:i:i], mounts[i+1:]...)
				}
				s.Retain(mounttable.New(mounts))
			default:
				if len(mounts) == 0 {
					continue
				}

				m := mounts[rng.IntN(len(mounts))]
				fails = rng.IntN(3) == 0
				got, err := s.Get(ctx, m)
				if want := used[m.ID]; want != nil && (got != want || err != nil) {
					t.Fatalf("seed %d, step %d: another handle, %v", seed, step, err)
				}
				if used[m.ID] == nil && fails != dfs.IsKind(err, dfs.Unavailable) {
					t.Fatalf("seed %d, step %d: opening fails %v: %v", seed, step, fails, err)
				}
				if err == nil {
					used[m.ID] = got
				}
			}

			if int(open.Load()) != len(used) {
				t.Fatalf("seed %d, step %d: %d handles are open and %d known, want %d",
					seed, step, open.Load(), len(s.byID), len(used))
			}
		}

		s.Close()
		s.Close()
		if open.Load() != 0 {
			t.Errorf("seed %d: %d handles are open at the end", seed, open.Load())
		}
	}
}

// TestStoresAreOpenedOnce checks that concurrent callers share one handle, failures are not cached,
// a canceled caller does not wait, and an unmount closes the handle.
func TestStoresAreOpenedOnce(t *testing.T) { testenv.Virtual(t, testStoresAreOpenedOnce) }

func testStoresAreOpenedOnce(t *testing.T) {
	h := host.NewReal()
	var opened, closed atomic.Int64
	fail, pass := true, make(chan struct{})
	s := NewHandles(h, func(context.Context, dfs.Path, string, map[string]string) (ufs.Store, error) {
		<-pass
		opened.Add(1)
		if fail {
			return nil, dfs.Errorf(dfs.Unavailable, "open", "", "not yet")
		}
		return &counted{mem.New(h), &closed}, nil
	})

	m := &mounttable.Mount{ID: 7, Path: "/m"}
	first := make(chan error, 1)
	go func() { _, err := s.Get(context.Background(), m); first <- err }()
	gone, cancel := context.WithCancel(context.Background())
	cancel()

	// Wait until the first caller is opening the store.
	for handle, _ := s.lookup(m); handle.opening.TryLock(); {
		handle.opening.Unlock()
		time.Sleep(time.Microsecond)
	}

	if _, err := s.Get(gone, m); err == nil {
		t.Error("a caller who gave up got a handle")
	}

	close(pass)
	if err := <-first; !dfs.IsKind(err, dfs.Unavailable) || !strings.Contains(err.Error(), "/m") {
		t.Errorf("a store that cannot be opened: %v", err)
	}

	fail = false
	got := make(chan ufs.Store, 20)
	for range cap(got) {
		go func() { store, _ := s.Get(context.Background(), m); got <- store }()
	}

	handle := <-got
	for range cap(got) - 1 {
		if <-got != handle {
			t.Error("two handles of one mount")
		}
	}

	if opened.Load() != 2 {
		t.Errorf("opened %d times, want one failure and one handle", opened.Load())
	}

	s.Retain(mounttable.New([]*mounttable.Mount{m}))
	if closed.Load() != 0 {
		t.Error("a handle in use was closed")
	}

	s.Retain(mounttable.New(nil))
	if closed.Load() != 1 || s.byID[7] != nil {
		t.Errorf("closed %d times after the unmount", closed.Load())
	}
}

type counted struct {
	ufs.Store
	closed *atomic.Int64
}

func (c *counted) Close() error { c.closed.Add(1); return c.Store.Close() }

// counting is a store that decrements a counter when it is closed.
type counting struct {
	ufs.Store
	open *atomic.Int64
}

func (c *counting) Close() error {
	c.open.Add(-1)
	return dfs.Errorf(dfs.Unavailable, "close", "", "injected close failure")
}
