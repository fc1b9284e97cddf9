package inodestore_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
	"github.com/forebay/forebay/system/testenv"
)

// TestCrashAtAnyWrite crashes at each write of two open, apply, flush and close cycles. It checks
// that the store reopens with a prefix of the entries that includes all flushed ones.
func TestCrashAtAnyWrite(t *testing.T) {
	for name, open := range faultDrivers {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			type crash struct {
				when    string
				disk    *vfs.MemFS
				flushed uint64
			}

			var (
				mu      sync.Mutex // Pebble writes from its own goroutines.
				crashes []crash
				flushed uint64
				fs, f   = vfs.NewCrashableMem(), &fault{}
				rng     = rand.New(rand.NewPCG(1, 2))
			)

			f.set(nil, func(op errorfs.Op) bool {
				if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
					mu.Lock()
					defer mu.Unlock()
					crashes = append(crashes, crash{fmt.Sprintf("write %d (%v %s)", len(crashes), op.Kind, op.Path),
						fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng}), flushed})
				}
				return false
			})

			for life := range uint64(2) {
				s, err := open(inodestoretest.NewDisk(errorfs.Wrap(fs, f)))
				if err != nil {
					t.Fatal(err)
				}

				for i := range uint64(4) {
					index := 4*life + i + 1
					putFile(t, s, index, fmt.Sprint("f", index))
					if i == 1 {
						if err := s.Flush(); err != nil {
							t.Fatal(err)
						}
						mu.Lock()
						flushed = index
						mu.Unlock()
					}
				}

				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}

			if len(crashes) < 10 {
				t.Errorf("only %d writes were seen", len(crashes))
			}

			for _, c := range crashes {
				s, err := open(inodestoretest.NewDisk(c.disk))
				if err != nil {
					t.Errorf("%s: %v", c.when, err)
					continue
				}

				at := s.AppliedIndex()
				if at < c.flushed {
					t.Errorf("%s: the store is at %d, and %d was flushed", c.when, at, c.flushed)
				}

				for index := uint64(1); index <= 8; index++ {
					if there := has(t, s, fmt.Sprint("f", index)); there != (index <= at) {
						t.Errorf("%s: the store is at %d, and entry %d is there: %v", c.when, at, index, there)
					}
				}

				putFile(t, s, at+1, "goes on")
				if err := s.Close(); err != nil {
					t.Errorf("%s: %v", c.when, err)
				}
			}
		})
	}
}

// TestFirstOpenFailsAtAnyWrite checks that a failed write during the first open does not prevent a
// later open.
func TestFirstOpenFailsAtAnyWrite(t *testing.T) {
	for name, open := range faultDrivers {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			for step, failed := 0, true; failed; step++ {
				disk, f, fs := faultyDisk()
				failed = false
				n, what := -1, ""
				f.set(syscall.ENOSPC, func(op errorfs.Op) bool { // called with f.mu held
					if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
						return false
					}
					n++
					if n == step {
						failed = true
						what = fmt.Sprint(op.Kind, " ", op.Path)
					}
					return n == step
				})

				if s, err := open(disk); err == nil {
					_ = s.Close()
				}

				f.set(nil, nil)
				s, err := open(inodestoretest.NewDisk(fs))
				if err != nil {
					t.Errorf("after write %d (%s) had failed: %v", step, what, err)
					continue
				}

				putFile(t, s, 1, "a")
				if err := s.Close(); err != nil {
					t.Errorf("after write %d (%s) had failed: %v", step, what, err)
				}
			}
		})
	}
}
