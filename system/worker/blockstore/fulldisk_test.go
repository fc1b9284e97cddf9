package blockstore_test

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

const smallDiskBytes = 80 * mib

// smallDisk is a disk of smallDiskBytes, which the store shares with another program.
type smallDisk struct {
	vfs.FS
	memory     *vfs.MemFS
	otherBytes atomic.Int64
}

func newSmallDisk() *smallDisk {
	d := &smallDisk{memory: vfs.NewMem()}
	d.FS = errorfs.Wrap(d.memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWriteAt && strings.HasSuffix(op.Path, ".data") && d.free() < mib {
			return syscall.ENOSPC
		}
		return nil
	}))
	return d
}

func (d *smallDisk) free() int64 {
	free := smallDiskBytes - d.otherBytes.Load()
	for _, name := range files(d.memory) {
		if info, err := d.memory.Stat(name); err == nil {
			free -= info.Size()
		}
	}
	return max(free, 0)
}

// fill has the other program take all free space.
func (d *smallDisk) fill() { d.otherBytes.Add(d.free()) }

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: smallDiskBytes, AvailBytes: uint64(d.free())}, nil
}

// fillFiles caches count files of 1 MiB, and returns how many the store has accepted.
func fillFiles(t *testing.T, s *blockstore.Store, first dfs.InodeID, count int) (stored int) {
	t.Helper()
	for i := range dfs.InodeID(count) {
		stored += fill(t, s, ref(first+i, mib, mib), 0, mib)
	}
	return stored
}

func hasProblem(s *blockstore.Store, text string) bool {
	return strings.Contains(strings.Join(s.Problems(), "\n"), text)
}

// TestCapacityFollowsDisk checks that a tier gives way to another program down to a floor, keeps
// caching there, and grows again.
func TestCapacityFollowsDisk(t *testing.T) { testenv.Virtual(t, testCapacityFollowsDisk) }

func testCapacityFollowsDisk(t *testing.T) {
	d := newSmallDisk()
	s := open(t, newNode(d), tiers(60))
	if n := fillFiles(t, s, 1, 40); n != 40 || len(s.Problems()) > 0 {
		t.Fatalf("%d files are cached on an empty disk: %q", n, s.Problems())
	}

	d.fill()
	time.Sleep(2 * time.Second)
	if d.free() < 4*mib || !hasProblem(s, "limits it to") {
		t.Errorf("the idle tier has left %d bytes free: %q", d.free(), s.Problems())
	}
	if capacity := s.Tiers()[0].CapacityBytes; capacity != 60*mib {
		t.Errorf("the weight for the placement has changed to %d", capacity)
	}

	for d.free() > 0 && s.CapacityBytes() > smallDiskBytes/8 {
		d.fill()
		time.Sleep(2 * time.Second)
	}
	if n := fillFiles(t, s, 100, 30); n != 30 {
		t.Errorf("%d of 30 new files were cached at the floor", n)
	}

	d.otherBytes.Store(0)
	time.Sleep(2 * time.Second)
	if s.CapacityBytes() != 60*mib || len(s.Problems()) > 0 {
		t.Errorf("the capacity is %d after the disk was emptied: %q", s.CapacityBytes(), s.Problems())
	}
}

// TestWriteEvictsOnFullDisk checks that a write gets its space from the cache, even before the tier
// has measured its disk again.
func TestWriteEvictsOnFullDisk(t *testing.T) { testenv.Virtual(t, testWriteEvictsOnFullDisk) }

func testWriteEvictsOnFullDisk(t *testing.T) {
	d := newSmallDisk()
	s := open(t, newNode(d), tiers(60))
	fillFiles(t, s, 1, 40)
	d.fill()

	r := ref(100, 20*mib, 4*mib)
	r.Persisted = false
	if _, err := write(t, s, r, false); err != nil || readable(t, s, r) != 20 {
		t.Errorf("a write to a disk that is full of cached data: %v", err)
	}
}

// TestYield checks that the cache gives all of its space to a writer that takes precedence.
func TestYield(t *testing.T) { testenv.Virtual(t, testYield) }

func testYield(t *testing.T) {
	d := newSmallDisk()
	s := open(t, newNode(d), tiers(60))
	fillFiles(t, s, 1, 40)
	d.fill()

	for _, bytes := range []int64{8 * mib, 39 * mib} {
		s.Yield(t.Context(), bytes)
		if free := d.free(); free < bytes || free > bytes+16*mib {
			t.Errorf("%d bytes are free after yielding %d", free, bytes)
		}
	}
}

// TestFillsSpill checks that pinned blocks are completed on the second tier, and that the store
// reports when its pins no longer fit.
func TestFillsSpill(t *testing.T) { testenv.Virtual(t, testFillsSpill) }

func testFillsSpill(t *testing.T) {
	s := open(t, newNode(vfs.NewMem()), tiers(10, 30))
	pin := func(inode dfs.InodeID) int {
		r := ref(inode, 4*mib, 4*mib)
		r.Pinned = true
		r.Prefetched = inode%2 == 0
		fill(t, s, r, 0, r.Length)
		return readable(t, s, r)
	}

	for inode := dfs.InodeID(1); inode <= 7; inode++ {
		if n := pin(inode); n != 4 || len(s.Problems()) > 0 {
			t.Errorf("%d pages of file %d are cached: %q", n, inode, s.Problems())
		}
	}

	for inode := dfs.InodeID(8); inode <= 11; inode++ {
		pin(inode)
	}
	if !hasProblem(s, "pins do not fit") {
		t.Errorf("44 MiB are pinned in 40 MiB: %q", s.Problems())
	}
	if err := s.CheckRoom(t.Context()); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("a load behind the pins: %v", err)
	}
}

// TestHopelessWrite checks that a write fails early, and without asking for a retry, if only a user
// can make room for it.
func TestHopelessWrite(t *testing.T) { testenv.Virtual(t, testHopelessWrite) }

func testHopelessWrite(t *testing.T) {
	for _, test := range []struct {
		name    string
		earlier dfs.WriteType
		length  int64
		within  time.Duration
		retry   bool
	}{
		{"larger than the cache", dfs.WriteAsyncThrough, 30 * mib, time.Second, false},
		{"behind MUST_CACHE", dfs.WriteMustCache, 8 * mib, 3 * time.Second, false},
		{"behind a pending file", dfs.WriteAsyncThrough, 8 * mib, 6 * time.Second, true},
	} {
		c := tiers(20)
		c.WriteWait = 5 * time.Second
		s := open(t, newNode(vfs.NewMem()), c)
		if test.length < 20*mib {
			earlier := ref(1, 16*mib, 4*mib)
			earlier.WriteType = test.earlier
			_, err := write(t, s, earlier, false)
			must(t, err)
		}

		start := time.Now()
		_, err := write(t, s, ref(2, test.length, 4*mib), false)
		retry := dfs.RetryAfter(err) > 0
		if took := time.Since(start); !dfs.IsKind(err, dfs.NoSpace) || took > test.within || retry != test.retry {
			t.Errorf("%s: after %v, with retry %v: %v", test.name, took, retry, err)
		}
	}
}
