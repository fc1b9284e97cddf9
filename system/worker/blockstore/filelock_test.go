package blockstore

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestFileLockIsFreed checks that canceled waiters do not affect a file lock's holder and that the
// last user frees the lock.
func TestFileLockIsFreed(t *testing.T) { testenv.Virtual(t, testFileLockIsFreed) }

func testFileLockIsFreed(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	f := &file{}
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for i := range 3 {
		if err := s.index.lockFile(ended, f); (err == nil) != (i == 0) {
			t.Fatalf("caller %d: %v", i, err)
		}
	}

	s.index.unlockFile(f)
	if f.lock != nil {
		t.Error("an unused lock was not freed")
	}
}

// TestPairPath checks the names of backing files, which are part of the disk format.
func TestPairPath(t *testing.T) { testenv.Virtual(t, testPairPath) }

func testPairPath(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	got := s.disk.pairPath(0, dfs.FileVersion{Inode: 0xabc0d01, Version: 0x1f})
	if want := s.disk.subdirPath(0, 0x0c) + "/000000000abc0d01-000000000000001f"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestFileLockExcludes checks mutual exclusion while the lock is repeatedly freed and reallocated.
func TestFileLockExcludes(t *testing.T) { testenv.Virtual(t, testFileLockExcludes) }

func testFileLockExcludes(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	f := &file{}
	var holders atomic.Int32
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			for i := 0; i < 1000 && !t.Failed(); i++ {
				if err := s.index.lockFile(t.Context(), f); err != nil {
					t.Error(err)
					return
				}
				if holders.Add(1) > 1 {
					t.Error("two goroutines hold the lock")
				}

				runtime.Gosched()
				holders.Add(-1)
				s.index.unlockFile(f)

				for range i % 8 { // Leave the lock unused at times.
					runtime.Gosched()
				}
			}
		})
	}
	all.Wait()
}
