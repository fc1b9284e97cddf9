package blockstore

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/tier"
)

// memNode is a real host with a custom file system.

type memNode struct {
	host.Host
	fs vfs.FS
}

func (n memNode) FileSystem() host.FileSystem { return n.fs }

// WithSpare returns the capacity of a tier that has the given usable bytes.
func WithSpare(usable int64) int64 { return usable + usable/49 }

// openStore opens a store whose tiers have the given usable bytes.
func openStore(t *testing.T, fs vfs.FS, capacities ...int64) *Store {
	t.Helper()
	c := Config{WriteWait: 5 * time.Second, FillWait: 20 * time.Millisecond, ScrubBytesPerSecond: -1}
	for i, capacity := range capacities {
		name := []string{"MEM", "SSD"}[i]
		c.Tiers = append(c.Tiers, tier.Config{Name: name, Dir: "/" + name, CapacityBytes: WithSpare(capacity)})
	}

	s, err := Open(t.Context(), memNode{host.NewReal(), fs}, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func pages(n int) []byte { return make([]byte, n*dfs.PageSizeBytes) }

func smallRef(inode dfs.InodeID, length int64) *Ref {
	return &Ref{
		File: dfs.FileVersion{Inode: inode, Version: 1}, Length: length,
		BlockSize: 4 * dfs.PageSizeBytes, Persisted: true,
	}
}

func (s *Store) fileOf(inode dfs.InodeID) *file {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	f, _ := s.index.files.get(dfs.FileVersion{Inode: inode, Version: 1})
	return f
}

// TestCancelledCommitKeepsTheTier checks that a commit that times out waiting for the file's lock
// does not fail the tier.
func TestCancelledCommitKeepsTheTier(t *testing.T) {
	testenv.Virtual(t, testCancelledCommitKeepsTheTier)
}

func testCancelledCommitKeepsTheTier(t *testing.T) {
	for _, persisted := range []bool{true, false} {
		s := openStore(t, vfs.NewMem(), 16<<20)
		ref := smallRef(1, dfs.PageSizeBytes)
		w, err := s.NewWriter(*ref)
		if err != nil {
			t.Fatal(err)
		}

		if err := w.Append(t.Context(), 0, pages(1)); err != nil {
			t.Fatal(err)
		}

		f := s.fileOf(1)
		if err := s.index.lockFile(t.Context(), f); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err = w.Commit(ctx, persisted)
		cancel()
		s.index.unlockFile(f)
		if !dfs.IsKind(err, dfs.DeadlineExceeded) {
			t.Errorf("the commit: %v", err)
		}
		if failed := s.tiers[0].Failed(); failed != nil {
			t.Errorf("the tier was marked as failed: %v", failed)
		}

		w.Abort()
		if used := s.tiers[0].Used(); used != 0 {
			t.Errorf("%d bytes used after the abort", used)
		}
	}
}

// TestFailedCommitDoesNotPersist checks that a failed commit of persisted data does not make
// existing unpersisted data evictable.
func TestFailedCommitDoesNotPersist(t *testing.T) {
	testenv.Virtual(t, testFailedCommitDoesNotPersist)
}

func testFailedCommitDoesNotPersist(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	ref := *smallRef(1, 8*dfs.PageSizeBytes)
	write := func(ctx context.Context, offset int64, persisted bool, unlock func()) error {
		w, err := s.NewWriter(ref)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Abort()

		if err := w.Append(t.Context(), offset, pages(1)); err != nil {
			t.Fatal(err)
		}

		_, err = w.Commit(ctx, persisted)
		unlock()
		return err
	}

	if err := write(t.Context(), 0, false, func() {}); err != nil {
		t.Fatal(err)
	}

	f := s.fileOf(1)
	_ = s.index.lockFile(t.Context(), f)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := write(ctx, 4*dfs.PageSizeBytes, true, func() { s.index.unlockFile(f) })

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if err == nil || f.persisted {
		t.Errorf("commit: %v, persisted: %v", err, f.persisted)
	}
}

// TestSpaceFreedBeforeWait checks that waitForSpace notices space freed after the failed
// reservation but before the wait.
func TestSpaceFreedBeforeWait(t *testing.T) { testenv.Virtual(t, testSpaceFreedBeforeWait) }

func testSpaceFreedBeforeWait(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 4<<20)
	if !s.tiers[0].Reserve(4 << 20) {
		t.Fatal("cannot reserve space on an empty tier")
	}

	if _, ok := s.space.reserve(nil, 1<<20); ok {
		t.Fatal("reserved space on a full tier")
	}

	s.tiers[0].Release(2 << 20) // Free space, as a concurrent eviction would.
	done := make(chan bool, 1)
	go func() { done <- s.space.waitForSpace(t.Context(), 0, 1<<20, time.Minute) }()

	select {
	case ok := <-done:
		if !ok {
			t.Error("no room")
		}
	case <-time.After(10 * time.Second):
		t.Error("waitForSpace blocks although there is space")
	}
	s.tiers[0].Release(2 << 20)
}

// TestConcurrentUnrefPair checks that a file's data and meta files are removed when Free and
// SetPinned drop the last references to them concurrently.
func TestConcurrentUnrefPair(t *testing.T) { testenv.Virtual(t, testConcurrentUnrefPair) }

func testConcurrentUnrefPair(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs, 64<<20)
	for inode := dfs.InodeID(1); inode <= 300; inode++ {
		ref := smallRef(inode, 1000)
		if !s.Fill(t.Context(), ref, 0, make([]byte, 1000)) {
			t.Fatal("not filled")
		}
		var wg sync.WaitGroup
		wg.Go(func() { s.Free(inode, 0) })
		for range 3 {
			wg.Go(func() { _ = s.SetPinned(t.Context(), inode, 0, true) })
		}
		wg.Wait()
	}
	synctest.Wait() // The evictor may have taken over the removal of the last segment.

	if n := s.index.files.len(); n != 0 {
		t.Errorf("%d files in memory", n)
	}

	subs, _ := fs.List("/MEM")
	for _, sub := range subs {
		if names, _ := fs.List("/MEM/" + sub); len(names) > 0 {
			t.Errorf("left in %s: %v", sub, names)
		}
	}
}

// fullDiskFS blocks a write and then fails it with ENOSPC, so that a test can act during a move.
type fullDiskFS struct {
	vfs.FS
	mu      sync.Mutex
	prefix  string
	entered chan struct{} // closed when the write starts
	proceed chan struct{}
}

func (r *fullDiskFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := r.FS.OpenReadWrite(name, c, o...)
	return fullDiskFile{f, r, name}, err
}

type fullDiskFile struct {
	vfs.File
	r    *fullDiskFS
	name string
}

func (f fullDiskFile) WriteAt(p []byte, at int64) (int, error) {
	f.r.mu.Lock()
	hit := f.r.prefix != "" && len(f.name) > len(f.r.prefix) && f.name[:len(f.r.prefix)] == f.r.prefix && len(p) > 1<<10
	f.r.mu.Unlock()
	if hit {
		close(f.r.entered)
		<-f.r.proceed
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(p, at)
}

// TestPinnedDuringDemotion checks that a block selected for eviction is not dropped if it is pinned
// while its move to a slower tier is failing.
func TestPinnedDuringDemotion(t *testing.T) { testenv.Virtual(t, testPinnedDuringDemotion) }

func testPinnedDuringDemotion(t *testing.T) {
	fs := &fullDiskFS{FS: vfs.NewMem(), entered: make(chan struct{}), proceed: make(chan struct{})}
	s := openStore(t, fs, 16<<20, 64<<20)
	ref := smallRef(1, dfs.PageSizeBytes)
	if !s.Fill(t.Context(), ref, 0, pages(1)) {
		t.Fatal("not filled")
	}

	fs.mu.Lock()
	fs.prefix = "/SSD"
	fs.mu.Unlock()

	done := make(chan bool)
	go func() { done <- s.space.evictOne(0, false) }()
	<-fs.entered
	if err := s.SetPinned(t.Context(), 1, 0, true); err != nil {
		t.Error(err)
	}

	close(fs.proceed)
	<-done
	if !s.Has(ref, 0) || s.Counters.EvictedBlocks.Load() != 0 {
		t.Error("a pinned block was evicted")
	}
}

// TestMoveToFullDisk checks that an evicted block is dropped if its move to a slower tier fails,
// and that no space leaks on the slower tier.
func TestMoveToFullDisk(t *testing.T) { testenv.Virtual(t, testMoveToFullDisk) }

func testMoveToFullDisk(t *testing.T) {
	fs := &fullDiskFS{FS: vfs.NewMem(), prefix: "/SSD", entered: make(chan struct{}), proceed: make(chan struct{})}
	s := openStore(t, fs, 16<<20, 64<<20)
	ref := smallRef(1, dfs.PageSizeBytes)
	s.Fill(t.Context(), ref, 0, pages(1))
	close(fs.proceed)
	if !s.space.evictOne(0, false) || s.Has(ref, 0) || s.Counters.EvictedBlocks.Load() != 1 ||
		s.Counters.DemotedBlocks.Load() != 0 {
		t.Error("the block was not dropped")
	}
	if a, b := s.tiers[0].Used(), s.tiers[1].Used(); a != 0 || b != 0 || s.tiers[1].Failed() != nil {
		t.Errorf("%d and %d bytes used; the lower tier: %v", a, b, s.tiers[1].Failed())
	}
}

// TestAbortPunches checks that Abort punches a hole for its data when another writer keeps the data
// file in use, even though the file's length is still unknown.
func TestAbortPunches(t *testing.T) { testenv.Virtual(t, testAbortPunches) }

func testAbortPunches(t *testing.T) {
	punched := &punchFS{FS: vfs.NewMem()}
	s := openStore(t, punched, 64<<20)
	ref := *smallRef(1, 0)
	first, err := s.NewWriter(ref)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Abort()

	if err := errors.Join(first.Append(t.Context(), 0, pages(1))); err != nil {
		t.Fatal(err)
	}

	second, err := s.NewWriter(ref)
	if err != nil {
		t.Fatal(err)
	}

	if err := second.Append(t.Context(), 8*dfs.PageSizeBytes, pages(3)); err != nil {
		t.Fatal(err)
	}

	second.Abort()
	punched.mu.Lock()
	defer punched.mu.Unlock()

	if len(punched.holes) != 1 || punched.holes[0] != [2]int64{8 << 20, 3 << 20} {
		t.Errorf("holes: %v", punched.holes)
	}
}

// punchFS records calls to PunchHole.
type punchFS struct {
	vfs.FS
	mu    sync.Mutex
	holes [][2]int64
}

func (p *punchFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := p.FS.OpenReadWrite(name, c, o...)
	return punchFile{f, p}, err
}

type punchFile struct {
	vfs.File
	p *punchFS
}

func (f punchFile) PunchHole(offset, length int64) error {
	f.p.mu.Lock()
	defer f.p.mu.Unlock()
	f.p.holes = append(f.p.holes, [2]int64{offset, length})
	return nil
}

// TestRecoverDuplicates checks that if a crash during a move leaves a block on two tiers, recovery
// erases the copy on the slower tier and keeps the file's other blocks there.
func TestRecoverDuplicates(t *testing.T) { testenv.Virtual(t, testRecoverDuplicates) }

func testRecoverDuplicates(t *testing.T) {
	fs := &punchFS{FS: vfs.NewMem()}
	ref := smallRef(1, 8*dfs.PageSizeBytes)
	fillBoth := func(s *Store) {
		for at := int64(0); at < ref.Length; at += dfs.PageSizeBytes {
			s.Fill(context.Background(), ref, at, pages(1))
		}
	}

	s := openStore(t, fs, 64<<20, 64<<20)
	fillBoth(s)

	s.index.mu.Lock()
	f, _ := s.index.files.get(ref.File)
	b := f.blocks.get(1)
	s.index.pairFor(f, 1).refs += 2 // as if blocks 0 and 1 were being moved
	s.index.mu.Unlock()

	for _, b := range []*block{f.blocks.get(0), b} {
		if err := s.disk.copyBlock(t.Context(), blockHandle{f, b}, 1, true); err != nil {
			t.Fatal(err)
		}
	}

	s.index.mu.Lock()
	f.busy = map[uint32]*busyMarker{0: {done: s.h.NewEvent()}}
	s.index.mu.Unlock()

	s.disk.eraseBlock(f, f.blocks.get(0), 0) // Only the move of block 0 finished.
	s.Close()
	again := openStore(t, fs, 64<<20, 64<<20)
	if a, b := again.TierOf(ref, 0), again.TierOf(ref, 4*dfs.PageSizeBytes); a != 1 || b != 0 {
		t.Errorf("block 0 on tier %d, block 1 on tier %d", a, b)
	}
	if a, b := again.tiers[0].Used(), again.tiers[1].Used(); a != 4*pageUsage(1<<20) || b != a {
		t.Errorf("%d and %d bytes used", a, b)
	}

	fs.mu.Lock()
	defer fs.mu.Unlock()

	if last := fs.holes[len(fs.holes)-1]; last != [2]int64{4 << 20, 4 << 20} {
		t.Errorf("the duplicate's space was not freed: %v", fs.holes)
	}

	again.Free(1, 0)
	if a, b := again.tiers[0].Used(), again.tiers[1].Used(); a != 0 || b != 0 {
		t.Errorf("%d and %d bytes used after Free", a, b)
	}
}

// TestUpdateLength checks which changes of a file's length are accepted, given its cached pages.
func TestUpdateLength(t *testing.T) { testenv.Virtual(t, testUpdateLength) }

func testUpdateLength(t *testing.T) {
	const page = dfs.PageSizeBytes
	for _, test := range []struct {
		name     string
		old      int64
		held     []int // cached pages of block 0
		length   int64
		ok       bool
		becomes  int64
		reported bool // whether the block is reported as removed
	}{
		{"same", 2 * page, []int{0, 1}, 2 * page, true, 2 * page, false},
		{"unsaid", 2 * page, []int{0, 1}, 0, true, 2 * page, false},
		{"shorter, nothing cached", 2 * page, nil, page, true, page, false},
		{"shorter", 2 * page, []int{0, 1}, page, false, 2 * page, false},
		{"longer after full pages", 2 * page, []int{0, 1}, 3 * page, true, 3 * page, true},
		{"longer, not complete before", 2 * page, []int{1}, 3 * page, true, 3 * page, false},
		{"longer after a short page", page + 5, []int{0, 1}, 3 * page, false, page + 5, false},
		{"longer after an uncached short page", page + 5, []int{0}, 3 * page, true, 3 * page, false},
		{"longer after a full block", 4 * page, []int{0, 1, 2, 3}, 5 * page, true, 5 * page, false},
	} {
		s := openStore(t, vfs.NewMem(), 64<<20)
		ref := smallRef(1, test.old)
		for _, p := range test.held {
			start, end := ref.PageSpan(int64(p) * page)
			if !s.Fill(t.Context(), ref, start, make([]byte, end-start)) {
				t.Fatal(test.name)
			}
		}

		s.TakeChanges()
		s.index.mu.Lock()
		f := s.index.acquireFile(smallRef(1, 0), true)
		if len(test.held) == 0 {
			f.geometry.length = test.old
		}

		ok := s.index.updateLength(f, test.length)
		became := f.geometry.length
		s.index.releaseFile(f)
		s.index.mu.Unlock()

		_, removed, _ := s.TakeChanges()
		if ok != test.ok || became != test.becomes || (len(removed) > 0) != test.reported {
			t.Errorf("%s: %v, length %d, removed %v", test.name, ok, became, removed)
		}
	}
}
