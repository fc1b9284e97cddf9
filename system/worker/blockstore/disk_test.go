package blockstore_test

import (
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// faultyDisk injects errors into a file system.
type faultyDisk struct {
	mu       sync.Mutex
	fails    func(op errorfs.Op) error // nil for no errors
	injected int                       // errors injected so far
}

// wrap returns fs with error injection, which is off until set is called.
func (d *faultyDisk) wrap(fs vfs.FS) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.fails == nil {
			return nil
		}
		err := d.fails(op)
		if err != nil {
			d.injected++
		}
		return err
	}))
}

func (d *faultyDisk) set(fails func(op errorfs.Op) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fails, d.injected = fails, 0
}

func (d *faultyDisk) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.injected
}

// failing returns an injector that fails the given kinds of operation, or all if none are given, on
// paths that contain part.
func failing(err error, part string, kinds ...errorfs.OpKind) func(errorfs.Op) error {
	return func(op errorfs.Op) error {
		if !strings.Contains(op.Path, part) {
			return nil
		}

		if slices.Contains(kinds, op.Kind) {
			return err
		}

		if len(kinds) == 0 {
			return err
		}
		return nil
	}
}

// pairName returns a substring of the paths of an inode's data and meta files.
func pairName(inode dfs.InodeID) string { return fmt.Sprintf("%016x-", uint64(inode)) }

// TestFailedDisk checks that a tier whose disk fails every operation is taken out of service within
// a few requests, that its blocks are reported as removed, and that the other tier takes over.
func TestFailedDisk(t *testing.T) { testenv.Virtual(t, testFailedDisk) }

func testFailedDisk(t *testing.T) {
	var disk faultyDisk
	s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(20, 20))
	r := ref(1, 2*mib, 2*mib)
	fill(t, s, r, 0, r.Length)
	s.TakeChanges()
	disk.set(failing(syscall.EIO, "/MEM"))

	refused := 0
	for inode := dfs.InodeID(10); !s.Tiers()[0].Failed; inode++ {
		if fill(t, s, ref(inode, mib, mib), 0, mib) == 0 {
			refused++
		}
		if inode > 30 {
			t.Fatal("the tier was not marked as failed")
		}
	}

	if refused > tier.MaxBadFiles {
		t.Errorf("%d fills failed before the tier was marked as failed", refused)
	}
	if n := readable(t, s, r); n != 0 {
		t.Errorf("%d pages from a failed disk", n)
	}
	if _, removed, _ := s.TakeChanges(); len(removed) != 1 || s.Tiers()[0].UsedBytes != 0 {
		t.Errorf("removed %+v, tiers %v", removed, s.Tiers())
	}
	if n := fill(t, s, r, 0, r.Length); n != 2 || s.TierOf(r, 0) != 1 {
		t.Errorf("%d pages on the other disk, tier %d", n, s.TierOf(r, 0))
	}
	if _, err := write(t, s, ref(3, mib, mib), false); err != nil {
		t.Errorf("a write beside a failed disk: %v", err)
	}

	met := disk.count()
	fill(t, s, ref(40, mib, mib), 0, mib)
	s.Free(1, 0)
	if n := disk.count(); n != met {
		t.Errorf("the failed disk received %d more operations", n-met)
	}
}

// TestOneBadFile checks that repeated I/O errors in one file do not fail the tier. A persisted page
// is dropped and can be refilled; an unpersisted page is kept.
func TestOneBadFile(t *testing.T) { testenv.Virtual(t, testOneBadFile) }

func testOneBadFile(t *testing.T) {
	var disk faultyDisk
	s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(40))
	cached := ref(1, 2*mib, 2*mib)
	owned := ref(2, 2*mib, 2*mib)
	other := ref(3, 2*mib, 2*mib)
	fill(t, s, cached, 0, cached.Length)
	fill(t, s, other, 0, other.Length)
	if _, err := write(t, s, owned, false); err != nil {
		t.Fatal(err)
	}

	owned.Persisted = false
	s.TakeChanges()

	disk.set(failing(syscall.EIO, pairName(2), errorfs.OpFileReadAt))
	p := make([]byte, mib)
	for range 3 * tier.MaxBadFiles {
		if _, hit, err := s.Read(t.Context(), owned, 0, p); hit || !dfs.IsKind(err, dfs.Unavailable) ||
			!strings.Contains(err.Error(), pairName(2)) {
			t.Fatalf("read of an unpersisted page: hit %v, %v", hit, err)
		}
	}

	if _, err := s.Check(t.Context(), owned.File); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("check: %v", err)
	}

	disk.set(failing(syscall.EIO, pairName(1), errorfs.OpFileReadAt))
	if _, hit, err := s.Read(t.Context(), cached, mib, p); hit || err != nil {
		t.Errorf("a cached page: hit %v, %v", hit, err)
	}
	if result, err := s.Check(t.Context(), cached.File); err != nil || result.BadPages != 1 || result.Pages != 1 {
		t.Errorf("check of the rest: %+v, %v", result, err)
	}

	disk.set(nil)
	if s.Tiers()[0].Failed {
		t.Fatal("two bad files failed the tier")
	}
	if n, m := readable(t, s, owned), readable(t, s, other); n != 2 || m != 2 {
		t.Errorf("%d pages of the unpersisted file and %d of the other are readable, want 2 each", n, m)
	}
	if n := fill(t, s, cached, 0, cached.Length); n != 2 || readable(t, s, cached) != 2 {
		t.Errorf("%d pages filled again", n)
	}
	if _, removed, _ := s.TakeChanges(); len(removed) != 0 {
		// The block was cached again, which cancels the report of its removal.
		t.Errorf("removed %+v", removed)
	}
}

// TestFailedWrites fails each step of a write. It checks that the write returns Unavailable, leaves
// nothing visible or reserved, does not fail the tier, and succeeds when retried.
func TestFailedWrites(t *testing.T) {
	for _, test := range []struct {
		name      string
		kinds     []errorfs.OpKind
		part      string
		persisted bool
	}{
		{"open", []errorfs.OpKind{errorfs.OpCreate, errorfs.OpOpen}, pairName(1), false},
		{"data", []errorfs.OpKind{errorfs.OpFileWriteAt}, ".data", false},
		{"data's sync", []errorfs.OpKind{errorfs.OpFileSync, errorfs.OpFileSyncData}, ".data", false},
		{"directory", []errorfs.OpKind{errorfs.OpMkdirAll}, "/MEM/", false},
		{"data of a write through", []errorfs.OpKind{errorfs.OpFileWriteAt}, ".data", true},
	} {
		testenv.RunVirtual(t, test.name, func(t *testing.T) {
			var disk faultyDisk
			s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(20))
			r := ref(1, 3*mib, 2*mib)
			disk.set(failing(syscall.EIO, test.part, test.kinds...))
			_, err := write(t, s, r, test.persisted)
			if disk.count() == 0 {
				t.Fatal("nothing failed")
			}
			if !dfs.IsKind(err, dfs.Unavailable) || !strings.Contains(err.Error(), "check the disk") {
				t.Errorf("got %v", err)
			}

			disk.set(nil)
			if used := s.Tiers()[0].UsedBytes; used != 0 || readable(t, s, r) != 0 || s.Tiers()[0].Failed {
				t.Errorf("%d bytes used, %d pages, failed %v", used, readable(t, s, r), s.Tiers()[0].Failed)
			}
			if blocks, err := write(t, s, r, test.persisted); err != nil || len(blocks) != 2 || readable(t, s, r) != 3 {
				t.Errorf("again: %v, %v", blocks, err)
			}
		})
	}
}

// TestCannotErase checks that a failed erase fails the tier immediately, because the data would
// reappear after a restart.
func TestCannotErase(t *testing.T) {
	for _, test := range []struct {
		name string
		kind errorfs.OpKind
		free func(*testing.T, *blockstore.Store)
	}{
		{"records", errorfs.OpFileWriteAt, func(t *testing.T, s *blockstore.Store) {
			// Rewriting one of two blocks erases that block's records but keeps the meta file.
			w, err := s.NewWriter(*ref(1, 0, mib))
			must(t, err)
			defer w.Abort()
			_ = w.Append(t.Context(), 0, content(1, 0, mib))
		}},
		{"pair", errorfs.OpRemove, func(_ *testing.T, s *blockstore.Store) { s.Free(1, 0) }},
	} {
		testenv.RunVirtual(t, test.name, func(t *testing.T) {
			var disk faultyDisk
			s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(20))
			fill(t, s, ref(1, 2*mib, mib), 0, 2*mib)
			disk.set(failing(syscall.EIO, ".meta", test.kind))
			test.free(t, s)
			if !s.Tiers()[0].Failed {
				t.Error("the tier was not marked as failed")
			}
		})
	}
}

// TestFullDisk checks that ENOSPC and EDQUOT make fills fail and writes return NoSpace, without
// failing the tier or losing pinned data, and that the tier evicts the rest and grows again.
func TestFullDisk(t *testing.T) { testenv.Virtual(t, testFullDisk) }

func testFullDisk(t *testing.T) {
	for _, errno := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		var disk faultyDisk
		s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(60))
		held := ref(1, 2*mib, 2*mib)
		held.Pinned = true
		fill(t, s, held, 0, held.Length)
		used := s.Tiers()[0].UsedBytes
		fill(t, s, ref(50, mib, mib), 0, mib)
		disk.set(failing(errno, "", errorfs.OpFileWriteAt, errorfs.OpCreate))

		for inode := dfs.InodeID(2); inode < 20; inode++ {
			if n := fill(t, s, ref(inode, mib, mib), 0, mib); n != 0 {
				t.Errorf("%d pages stored on a full disk", n)
			}
			if _, err := write(t, s, ref(100+inode, mib, mib), false); !dfs.IsKind(err, dfs.NoSpace) ||
				!strings.Contains(err.Error(), "free space on") {
				t.Fatalf("a write to a full disk: %v", err)
			}
		}

		if ti := s.Tiers()[0]; ti.Failed || ti.UsedBytes != used || readable(t, s, held) != 2 {
			t.Errorf("%v: tier %v, %d bytes before", errno, ti, used)
		}

		disk.set(nil)
		time.Sleep(tier.CeilingLifetime + 2*time.Second)
		if n := fill(t, s, ref(2, mib, mib), 0, mib); n != 1 {
			t.Error("a fill failed after the disk had space again")
		}
	}
}

// TestReadOnlyDisk checks that a tier stops accepting writes after the first EROFS.
func TestReadOnlyDisk(t *testing.T) { testenv.Virtual(t, testReadOnlyDisk) }

func testReadOnlyDisk(t *testing.T) {
	var disk faultyDisk
	s := open(t, newNode(disk.wrap(vfs.NewMem())), tiers(20, 20))
	disk.set(failing(syscall.EROFS, "/MEM", errorfs.OpFileWriteAt, errorfs.OpCreate, errorfs.OpMkdirAll))
	fill(t, s, ref(1, mib, mib), 0, mib)
	if !s.Tiers()[0].Failed || s.Tiers()[1].Failed {
		t.Errorf("tiers %v", s.Tiers())
	}
	if n := fill(t, s, ref(1, mib, mib), 0, mib); n != 1 || s.TierOf(ref(1, mib, mib), 0) != 1 {
		t.Errorf("%d pages on the other tier", n)
	}
}

// TestRecoverBesideBadFile checks that recovery skips an unreadable meta file without removing it,
// and recovers its pages at a later start.
func TestRecoverBesideBadFile(t *testing.T) { testenv.Virtual(t, testRecoverBesideBadFile) }

func testRecoverBesideBadFile(t *testing.T) {
	memory := vfs.NewMem()
	s := open(t, newNode(memory), tiers(40))
	for inode := dfs.InodeID(1); inode <= 6; inode++ {
		if _, err := write(t, s, ref(inode, mib, mib), false); err != nil {
			t.Fatal(err)
		}
	}

	s.Close()
	pages := func(bad ...dfs.InodeID) (n int, failed bool, err error) {
		var disk faultyDisk
		disk.set(func(op errorfs.Op) error {
			for _, inode := range bad {
				if err := failing(syscall.EIO, pairName(inode), errorfs.OpFileReadAt)(op); err != nil &&
					strings.HasSuffix(op.Path, ".meta") {
					return err
				}
			}
			return nil
		})

		s, err := blockstore.Open(t.Context(), newNode(disk.wrap(memory)), tiers(40))
		if err != nil {
			return 0, true, err
		}
		defer s.Close()

		disk.set(nil)
		for inode := dfs.InodeID(1); inode <= 6; inode++ {
			r := ref(inode, mib, mib)
			r.Persisted = false
			n += readable(t, s, r)
		}
		return n, s.Tiers()[0].Failed, nil
	}

	if n, failed, err := pages(2, 5); n != 4 || failed || err != nil {
		t.Errorf("%d pages beside two bad files, failed %v, %v", n, failed, err)
	}
	if n, failed, err := pages(); n != 6 || failed || err != nil {
		t.Errorf("%d pages when all can be read again, failed %v, %v", n, failed, err)
	}
	if _, _, err := pages(1, 2, 3, 4, 5, 6); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("the only disk fails for every file: %v", err)
	}
}

// TestOpenBesideFailedTier checks that a tier that cannot be listed is marked as failed, and that
// Open fails only if all tiers are.
func TestOpenBesideFailedTier(t *testing.T) { testenv.Virtual(t, testOpenBesideFailedTier) }

func testOpenBesideFailedTier(t *testing.T) {
	for _, test := range []struct {
		part   string
		fails  int // number of failed tiers
		opened bool
	}{{"/MEM", 1, true}, {"/SSD", 1, true}, {"/", 2, false}} {
		var disk faultyDisk
		disk.set(failing(syscall.EIO, test.part, errorfs.OpList))
		s, err := blockstore.Open(t.Context(), newNode(disk.wrap(vfs.NewMem())), tiers(20, 20))
		if (err == nil) != test.opened || (err != nil && !dfs.IsKind(err, dfs.Unavailable)) {
			t.Errorf("%s: %v", test.part, err)
		}
		if err != nil {
			continue
		}

		failed := 0
		for _, ti := range s.Tiers() {
			if ti.Failed {
				failed++
			}
		}

		if failed != test.fails || fill(t, s, ref(1, mib, mib), 0, mib) != 1 {
			t.Errorf("%s: tiers %v", test.part, s.Tiers())
		}
		s.Close()
	}
}

// TestSurvivesEveryFailure fails each disk operation of a workload in turn. It checks that nothing
// hangs or panics, no wrong data is served, no acknowledged write is lost and no space leaks.
func TestSurvivesEveryFailure(t *testing.T) { testenv.Virtual(t, testSurvivesEveryFailure) }

func testSurvivesEveryFailure(t *testing.T) {
	for _, errno := range []error{syscall.EIO, syscall.ENOSPC} {
		for at := 0; ; at++ {
			var disk faultyDisk
			memory := vfs.NewMem()
			c := tiers(4, 4)
			c.FillWait, c.WriteWait = 1, 1
			s := open(t, newNode(disk.wrap(memory)), c)
			n, reached := 0, false
			disk.set(func(op errorfs.Op) error {
				n++
				if n <= at {
					return nil
				}
				if reached || (errno == syscall.ENOSPC && op.Kind == errorfs.OpRemove) {
					// Remove cannot fail with ENOSPC.
					return nil
				}
				reached = true
				return errno
			})

			acknowledged := map[dfs.InodeID]*blockstore.Ref{}
			for inode := dfs.InodeID(1); inode <= 2; inode++ {
				r := ref(inode, 100_000, 64<<10)
				fill(t, s, r, 0, r.Length)
				if _, err := write(t, s, ref(10+inode, 100_000, 64<<10), false); err == nil {
					acknowledged[10+inode] = ref(10+inode, 100_000, 64<<10)
				}
				_ = s.SetPinned(t.Context(), inode, 0, true)
				_ = s.SetPinned(t.Context(), inode, 0, false)
				if inode == 2 {
					_ = s.SetPersisted(t.Context(), 11, 1)
				}
			}

			s.Free(1, 0)
			s.Free(12, 0)
			delete(acknowledged, 12)
			failed := s.Tiers()[0].Failed || s.Tiers()[1].Failed
			disk.set(nil)

			check := func(s *blockstore.Store, when string) {
				for inode := dfs.InodeID(1); inode <= 12; inode++ {
					r := ref(inode, 100_000, 64<<10)
					r.Persisted = acknowledged[inode] == nil
					if n := readable(t, s, r); acknowledged[inode] != nil && n != 2 && !failed {
						t.Errorf("operation %d (%v), %s: %d pages of an acknowledged write", at, errno, when, n)
					}
				}
				if bad := s.Counters.BadPages.Load(); bad > 0 && errno == syscall.ENOSPC {
					t.Errorf("operation %d: %d bad pages on a full disk", at, bad)
				}
			}

			synctest.Wait() // ENOSPC makes the evictor move blocks.
			check(s, "afterwards")
			for inode := dfs.InodeID(1); inode <= 12; inode++ {
				s.Free(inode, 0)
			}

			for _, ti := range s.Tiers() {
				if ti.UsedBytes != 0 {
					t.Errorf("operation %d (%v): %d bytes left in use on %s", at, errno, ti.UsedBytes, ti.Name)
				}
			}

			s.Close()
			if !failed && !t.Failed() {
				left := files(memory)
				for _, name := range left {
					t.Errorf("operation %d (%v): %s is left", at, errno, filepath.Base(name))
				}
			}

			if !reached {
				t.Logf("%d operations", at)
				break
			}
			if t.Failed() {
				return
			}
		}
	}
}

// TestMisread checks that a transient checksum mismatch is retried rather than treated as
// corruption.
func TestMisread(t *testing.T) { testenv.Virtual(t, testMisread) }

func testMisread(t *testing.T) {
	const at = 1*mib + 70_000
	for _, persisted := range []bool{false, true} {
		var disk faultyDisk
		fs := vfs.NewMem()
		s := open(t, newNode(disk.wrap(fs)), tiers(40))
		r := ref(1, 2*mib, 2*mib)
		if _, err := write(t, s, r, persisted); err != nil {
			t.Fatal(err)
		}

		r.Persisted = persisted
		for wrong := range 5 {
			reads := 0
			disk.set(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".data") {
					reads++
					if (reads == 1 && wrong > 0) || (reads == wrong+1 && wrong > 0) {
						// This runs twice: once to flip a bit, and once to flip it back.
						damage(t, fs, at, false)
					}
				}
				return nil
			})

			p := make([]byte, 100)
			crc, hit, err := s.Read(t.Context(), r, at-50, p)
			disk.set(nil)

			if wrong < 3 {
				if want := content(1, at-50, 100); !hit || err != nil || string(p) != string(want) ||
					crc != crc32.Checksum(want, crc32.MakeTable(crc32.Castagnoli)) {
					t.Errorf("persisted %v, %d corrupt reads: hit %v, %v", persisted, wrong, hit, err)
				}
				continue
			}

			if hit || dfs.IsKind(err, dfs.Corrupted) == persisted || s.Counters.BadPages.Load() != 1 {
				t.Errorf("persisted %v, %d corrupt reads: hit %v, %v, %d bad pages",
					persisted, wrong, hit, err, s.Counters.BadPages.Load())
			}
			break
		}
	}
}
