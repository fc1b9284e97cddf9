package blockstore

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// TestFileLockComesAndGoes: waiters that give up leave the lock with its holder, and the last user takes it away.
func TestFileLockComesAndGoes(t *testing.T) {
	s, f := openInside(t, vfs.NewMem(), 16<<20), &file{}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for i := range 3 {
		if err := s.lockFile(ended, f); (err == nil) != (i == 0) {
			t.Fatalf("caller %d: %v", i, err)
		}
	}
	s.unlockFile(f)
	if f.lock != nil {
		t.Error("a lock that nobody uses stays in memory")
	}
}

// TestNameOfPair: the names are on disks, and must stay as they are.
func TestNameOfPair(t *testing.T) {
	s := openInside(t, vfs.NewMem(), 16<<20)
	got := s.nameOf(0, dfs.FileVersion{Inode: 0xabc0d01, Version: 0x1f})
	if want := s.dirOf(0, 0x0c) + "/000000000abc0d01-0000001f"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestFileLockExcludes: there is one holder at a time, also while the lock is taken off the file and made anew.
func TestFileLockExcludes(t *testing.T) {
	s, f := openInside(t, vfs.NewMem(), 16<<20), &file{}
	var holders atomic.Int32
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			for i := 0; i < 1000 && !t.Failed(); i++ {
				if err := s.lockFile(t.Context(), f); err != nil {
					t.Error(err)
					return
				}
				if holders.Add(1) > 1 {
					t.Error("two hold the lock")
				}
				runtime.Gosched()
				holders.Add(-1)
				s.unlockFile(f)
				for range i % 8 { // so that at times nobody wants it
					runtime.Gosched()
				}
			}
		})
	}
	all.Wait()
}
