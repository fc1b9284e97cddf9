package blockstore_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// startPassthrough opens and locks a data file and calls AcquirePassthrough, as a FUSE mount does.
func startPassthrough(t *testing.T, s *blockstore.Store, r *blockstore.Ref) (*os.File, bool) {
	t.Helper()
	part, ok := s.Locate(r, 0)
	if !ok {
		t.Fatal("the file is not cached")
	}

	f, err := os.OpenFile(part.Path, os.O_RDWR, 0)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })

	must(t, syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
	path, ok := s.AcquirePassthrough(r)
	if ok && path != part.Path {
		t.Errorf("passthrough path is %s, want %s", path, part.Path)
	}
	return f, ok
}

// realDiskStore returns a store on the real file system, which supports flock.
func realDiskStore(t *testing.T, capacity int64) *blockstore.Store {
	c := tiers(capacity)
	// for a predictable eviction order
	c.Tiers[0].Dir = t.TempDir()
	c.Policy = "lru"
	return open(t, host.NewReal(), c)
}

// checkUnchanged checks that an open passthrough file still has its original content.
func checkUnchanged(t *testing.T, f *os.File, r *blockstore.Ref) {
	t.Helper()
	got := make([]byte, r.Length+1)
	if n, _ := f.ReadAt(got, 0); int64(n) != r.Length || !bytes.Equal(got[:n], content(r.File.Inode, 0, r.Length)) {
		t.Errorf("the passthrough file has changed: read %d bytes", n)
	}
}

// TestPassthrough checks that a data file in passthrough is neither evicted nor modified, and that
// the store can modify and evict the file again once it is unlocked.
func TestPassthrough(t *testing.T) { testenv.Virtual(t, testPassthrough) }

func testPassthrough(t *testing.T) {
	s := realDiskStore(t, 32)
	r := ref(1, 9*mib+5, 4*mib)
	fill(t, s, r, 0, r.Length)
	f, ok := startPassthrough(t, s, r)
	if !ok {
		t.Fatal("passthrough was denied")
	}

	for inode := range 8 { // Evict everything else.
		other := ref(dfs.InodeID(10+inode), 8*mib, 4*mib)
		fill(t, s, other, 0, other.Length)
	}

	if n := readable(t, s, r); n != 10 {
		t.Errorf("%d of 10 pages of the passthrough file are left", n)
	}
	checkUnchanged(t, f, r)

	_, err := f.WriteAt([]byte("damage"), 5*mib)
	must(t, err)
	if found, err := s.Check(t.Context(), r.File); err != nil || found.BadPages != 1 {
		t.Errorf("%+v, %v", found, err)
	}
	if fill(t, s, r, 5*mib, 6*mib) != 0 {
		t.Error("a passthrough file was written to")
	}
	if _, ok := s.AcquirePassthrough(r); ok {
		t.Error("passthrough was granted for an incomplete file")
	}

	_, err = f.WriteAt(content(1, 5*mib, 6), 5*mib)
	must(t, err)
	must(t, syscall.Flock(int(f.Fd()), syscall.LOCK_UN))
	if fill(t, s, r, 5*mib, 6*mib) != 1 || readable(t, s, r) != 10 {
		t.Error("the page cannot be refilled after passthrough ended")
	}

	for inode := range 8 {
		other := ref(dfs.InodeID(20+inode), 8*mib, 4*mib)
		fill(t, s, other, 0, other.Length)
	}

	if n := readable(t, s, r); n != 0 {
		t.Errorf("%d pages were not evicted after passthrough ended", n)
	}
}

// TestPassthroughFreed checks that freeing a file in passthrough unlinks it without changing it,
// and that caching the version again creates a new file.
func TestPassthroughFreed(t *testing.T) {
	for name, free := range map[string]func(*blockstore.Store, *blockstore.Ref){
		"freed":   func(s *blockstore.Store, r *blockstore.Ref) { s.Free(r.File.Inode, 0) },
		"adopted": func(s *blockstore.Store, r *blockstore.Ref) { s.ReleaseForAdoption(r.File) },
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			s := realDiskStore(t, 64)
			r := ref(1, 5*mib+5, 4*mib)
			fill(t, s, r, 0, r.Length)
			f, ok := startPassthrough(t, s, r)
			if !ok {
				t.Fatal("passthrough was denied")
			}

			if s.ReleaseForAdoption(r.File) || readable(t, s, r) != 6 {
				t.Fatal("a file that no mount has claimed was released")
			}

			must(t, disk.Claim(f.Fd()))
			free(s, r)
			if readable(t, s, r) != 0 {
				t.Error("the file is still cached")
			}

			checkUnchanged(t, f, r)
			_, err := f.WriteAt([]byte("the mount writes to it"), 4*mib)
			must(t, err)
			fill(t, s, r, 0, r.Length)
			if readable(t, s, r) != 6 {
				t.Error("the file cannot be cached again")
			}

			again, ok := startPassthrough(t, s, r) // a new data file
			if !ok {
				t.Error("the second passthrough was denied")
			}
			checkUnchanged(t, again, r)
		})
	}
}

// TestPassthroughDenied checks that passthrough is granted only for complete, persisted files and
// for at most half of a tier.
func TestPassthroughDenied(t *testing.T) { testenv.Virtual(t, testPassthroughDenied) }

func testPassthroughDenied(t *testing.T) {
	s := realDiskStore(t, 32)
	part, limit := ref(1, 3*mib, 4*mib), ref(2, 12*mib, 4*mib)
	fill(t, s, part, 0, 2*mib)
	fill(t, s, limit, 0, limit.Length)
	only := ref(3, mib, 4*mib)
	only.Persisted = false
	_, err := write(t, s, only, false)
	must(t, err)
	if _, ok := startPassthrough(t, s, part); ok {
		t.Error("passthrough was granted for an incomplete file")
	}
	if _, ok := startPassthrough(t, s, only); ok || s.ReleaseForAdoption(only.File) {
		t.Error("an unpersisted file was granted for passthrough or adoption")
	}

	f, ok := startPassthrough(t, s, limit)
	if !ok {
		t.Error("passthrough was denied below half of the tier")
	}

	more := ref(4, 5*mib, 4*mib)
	fill(t, s, more, 0, more.Length)
	if _, ok := startPassthrough(t, s, more); ok {
		t.Error("passthrough was granted beyond half of the tier")
	}

	must(t, f.Close())
	if _, ok := s.AcquirePassthrough(more); !ok {
		t.Error("a closed passthrough file still counts against the limit")
	}
}

// grant is a data file that a FUSE mount has opened and locked for passthrough.
type grant struct {
	ref   *blockstore.Ref
	file  *os.File
	freed bool // the store has unlinked the file
}

// TestPassthroughRandom checks, under random operations, that files in passthrough keep their
// content, stay cached unless freed, and never exceed half of the tier.
func TestPassthroughRandom(t *testing.T) { testenv.Virtual(t, testPassthroughRandom) }

func testPassthroughRandom(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	const capacity = 12
	for seed := range uint64(2) {
		rnd := rand.New(rand.NewPCG(seed, 31))
		c := tiers(capacity)

		// Skip fills quickly when the tier is full.
		c.Tiers[0].Dir = t.TempDir()
		c.FillWait = time.Millisecond
		s := open(t, host.NewReal(), c)
		var refs []*blockstore.Ref
		for i := range 8 {
			refs = append(refs, ref(dfs.InodeID(1+i), int64(1+i%3)*mib+int64(i), mib))
		}

		var grants []*grant
		granted := 0
		for step := range 100 {
			r := refs[rnd.IntN(len(refs))]
			current := slices.IndexFunc(grants, func(l *grant) bool { return l.ref == r && !l.freed })
			switch rnd.IntN(8) {
			case 0, 1, 2:
				fill(t, s, r, 0, r.Length)
			case 3, 4:
				part, held := s.Locate(r, 0)
				if !held || current >= 0 {
					break
				}

				f, err := os.OpenFile(part.Path, os.O_RDWR, 0)
				must(t, err)

				if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
					// The store holds the lock.
					must(t, f.Close())
				} else if _, ok := s.AcquirePassthrough(r); ok {
					grants = append(grants, &grant{ref: r, file: f})
					granted++
				} else {
					must(t, f.Close())
				}
			case 5:
				if len(grants) > 0 {
					i := rnd.IntN(len(grants))
					must(t, grants[i].file.Close())
					grants = slices.Delete(grants, i, i+1)
				}
			case 6:
				if rnd.IntN(2) == 0 || current < 0 {
					s.Free(r.File.Inode, r.File.Version)
				} else if disk.Claim(grants[current].file.Fd()) != nil || !s.ReleaseForAdoption(r.File) {
					t.Fatalf("seed %d, step %d: a persisted file was not released for adoption", seed, step)
				}
				if current >= 0 {
					grants[current].freed = true
				}
			case 7:
				s.CloseIdle(r.File)
			}

			total := int64(0)
			for _, l := range grants {
				checkUnchanged(t, l.file, l.ref)
				if l.freed {
					continue
				}
				total += l.ref.Length
				if pages := readable(t, s, l.ref); int64(pages) != (l.ref.Length+mib-1)/mib {
					t.Fatalf("seed %d, step %d: only %d pages are left of the %d bytes of inode %d, which is in "+
						"passthrough", seed, step, pages, l.ref.Length, l.ref.File.Inode)
				}
			}

			if total > capacity*mib/2 {
				t.Fatalf("seed %d, step %d: %d bytes are in passthrough", seed, step, total)
			}
		}

		if granted < 5 {
			t.Errorf("seed %d: only %d passthrough grants, too few for a meaningful test", seed, granted)
		}
	}
}

// TestReaderCannotAdopt checks that no lock that a short-circuit reader can take counts as a claim.
func TestReaderCannotAdopt(t *testing.T) { testenv.Virtual(t, testReaderCannotAdopt) }

func testReaderCannotAdopt(t *testing.T) {
	s := realDiskStore(t, 32)
	r := ref(1, mib, mib)
	fill(t, s, r, 0, r.Length)

	path, _ := s.AcquirePassthrough(r)
	f, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })

	must(t, syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
	must(t, syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_RDLCK}))
	if disk.Claim(f.Fd()) == nil || s.ReleaseForAdoption(r.File) || readable(t, s, r) != 1 {
		t.Error("a reader has dropped the file")
	}
}
