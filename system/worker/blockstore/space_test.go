package blockstore_test

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestBlockIsNotEvictedDuringRead fills the cache several times over while a read waits for the
// disk.
func TestBlockIsNotEvictedDuringRead(t *testing.T) {
	testenv.Virtual(t, testBlockIsNotEvictedDuringRead)
}

func testBlockIsNotEvictedDuringRead(t *testing.T) {
	var duringNextRead atomic.Pointer[func()]
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpFileReadAt {
			return nil
		}
		if f := duringNextRead.Swap(nil); f != nil {
			(*f)()
		}
		return nil
	}))

	s := open(t, newNode(fs), tiers(8))
	first := ref(1, mib, mib)
	fill(t, s, first, 0, mib)

	duringNextRead.Store(new(func() {
		for i := range 50 {
			other := ref(dfs.InodeID(100+i), mib, mib)
			fill(t, s, other, 0, mib)
		}

		if !s.Has(first, 0) {
			t.Error("the block that is being read was evicted")
		}
	}))

	if readable(t, s, first) != 1 {
		t.Error("the read missed")
	}
	if s.Counters.EvictedBlocks.Load() == 0 {
		t.Error("no other block was evicted")
	}
}

// TestEviction checks that a store under pressure stays within its capacity and never evicts pinned
// or unpersisted data.
func TestEviction(t *testing.T) { testenv.Virtual(t, testEviction) }

func testEviction(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, newNode(fs), tiers(3, 4))
	pinned, unpersisted := ref(1, 3*mib/8, 2*mib/8), ref(2, 3*mib/8, 2*mib/8)
	pinned.Pinned = true
	fill(t, s, pinned, 0, pinned.Length)
	if _, err := write(t, s, unpersisted, false); err != nil {
		t.Fatal(err)
	}

	unpersisted.Persisted = false
	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			for i := range 60 {
				r := ref(dfs.InodeID(100+g*1000+i), 3*mib/8, 2*mib/8)
				fill(t, s, r, 0, r.Length)
				readable(t, s, r)
				for _, ti := range s.Tiers() {
					if ti.UsedBytes > ti.CapacityBytes {
						t.Errorf("%s over its capacity: %d", ti.Name, ti.UsedBytes)
					}
				}
			}
		})
	}

	wg.Wait()
	if n, m := readable(t, s, pinned), readable(t, s, unpersisted); n != 2 || m != 2 {
		t.Errorf("pinned %d, unpersisted %d pages of 2", n, m)
	}

	c := &s.Counters
	if c.EvictedBlocks.Load() == 0 || c.DemotedBlocks.Load() == 0 || c.Filled.Load() < 300 {
		t.Errorf("evicted %d, demoted %d, filled %d, refused %d",
			c.EvictedBlocks.Load(), c.DemotedBlocks.Load(), c.Filled.Load(), c.FillsRefused.Load())
	}

	time.Sleep(50 * time.Millisecond)
	s.Close()
	if bad := c.BadPages.Load(); bad != 0 {
		t.Errorf("%d bad pages", bad)
	}

	again := open(t, newNode(fs), tiers(3, 4))
	if n := readable(t, again, pinned); n != 2 {
		t.Errorf("after a restart: %d pinned pages", n)
	}

	for i, ti := range again.Tiers() {
		if was := s.Tiers()[i].UsedBytes; ti.UsedBytes != was {
			t.Errorf("%s: %d bytes used after a restart, %d before", ti.Name, ti.UsedBytes, was)
		}
	}
}

// TestBackPressure checks that a write to a store full of unpersisted data waits and then fails,
// and succeeds if a file is persisted while it waits.
func TestBackPressure(t *testing.T) {
	v := hosttest.NewVirtual(1)
	must(t, v.Run(func() { testBackPressure(t, v) }))
}

func testBackPressure(t *testing.T, h host.Host) {
	c := tiers(6)
	c.Tiers[0].CapacityBytes = blockstore.WithSpare(6 * page)
	s := open(t, h, c)
	defer s.Close()

	for inode := dfs.InodeID(1); inode <= 3; inode++ {
		if _, err := write(t, s, ref(inode, 2*mib, 2*mib), false); err != nil {
			t.Fatal(err)
		}
	}

	start := h.Now()
	_, err := write(t, s, ref(4, 2*mib, 2*mib), false)
	if took := h.Now().Sub(start); !dfs.IsKind(err, dfs.NoSpace) || dfs.RetryAfter(err) == 0 ||
		took < 150*time.Millisecond {
		t.Errorf("a full store, after %v: %v", took, err)
	}

	if s.Fill(t.Context(), ref(9, mib, mib), 0, content(9, 0, mib)) {
		t.Error("a full store accepted a fill")
	}

	h.Go("persist", func() {
		must(t, h.Sleep(t.Context(), 50*time.Millisecond))
		must(t, s.SetPersisted(t.Context(), 1, 1))
	})
	if _, err := write(t, s, ref(5, 2*mib, 2*mib), false); err != nil {
		t.Errorf("write after space was freed: %v", err)
	}
}

// TestPromote checks that a promoted block is on the fastest tier with its data intact.
func TestPromote(t *testing.T) { testenv.Virtual(t, testPromote) }

func testPromote(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, newNode(fs), tiers(10, 30))
	var on int64 = -1
	for inode := dfs.InodeID(1); inode <= 12; inode++ {
		fill(t, s, ref(inode, 2*mib, 2*mib), 0, 2*mib)
	}

	for range 100 { // until the evictor has demoted something
		for inode := dfs.InodeID(1); inode <= 12 && on < 0; inode++ {
			if s.TierOf(ref(inode, 2*mib, 2*mib), 0) == 1 {
				on = int64(inode)
			}
		}
		time.Sleep(5 * time.Millisecond)
	}

	if on < 0 {
		t.Fatal("nothing on the lower tier")
	}

	r := ref(dfs.InodeID(on), 2*mib, 2*mib)
	ok := false
	for range 50 {
		ok = s.Promote(r, 0)
		if ok {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}

	if !ok || s.TierOf(r, 0) != 0 || readable(t, s, r) != 2 {
		t.Errorf("promoted %v, tier %d, %d pages", ok, s.TierOf(r, 0), readable(t, s, r))
	}
}

// TestReadersAndFree checks that reads concurrent with Free see either a correct page or a miss.
func TestReadersAndFree(t *testing.T) { testenv.Virtual(t, testReadersAndFree) }

func testReadersAndFree(t *testing.T) {
	s := open(t, newNode(vfs.NewMem()), tiers(50))
	r := ref(1, 4*mib, 2*mib)

	var pages atomic.Int64
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for pages.Load() < 100 {
				pages.Add(int64(readable(t, s, r)))
				fill(t, s, r, 0, r.Length)
			}
		})
	}

	// Free the file whenever a reader has finished, while the others are in the middle of a call.
	wg.Go(func() {
		for freedAt := int64(0); freedAt < 100; runtime.Gosched() {
			if n := pages.Load(); n > freedAt {
				freedAt = n
				s.Free(1, 1)
			}
		}
	})

	wg.Wait()
	s.Free(1, 0)
	if used, bad := s.Tiers()[0].UsedBytes, s.Counters.BadPages.Load(); used != 0 || bad != 0 {
		t.Errorf("%d bytes used, %d bad pages", used, bad)
	}
}

// TestRealDisk checks eviction and recovery on the real file system with a low limit on open files.
func TestRealDisk(t *testing.T) { testenv.Virtual(t, testRealDisk) }

func testRealDisk(t *testing.T) {
	c := tiers(64)
	c.Tiers[0].Dir = t.TempDir()
	c.MaxOpenFiles = 4
	s := open(t, host.NewReal(), c)
	for inode := dfs.InodeID(1); inode <= 30; inode++ {
		r := ref(inode, 5*mib/2, mib)
		if _, err := write(t, s, r, inode%10 == 0); err != nil &&
			!errors.Is(err, &dfs.Error{Kind: dfs.NoSpace}) {
			t.Fatal(err)
		}
		must(t, s.SetPersisted(t.Context(), inode, 1))
		readable(t, s, r)
	}

	s.Close()
	again := open(t, host.NewReal(), c)
	if got, was := again.Tiers()[0].UsedBytes, s.Tiers()[0].UsedBytes; got != was || got > 64*mib || got < 20*mib {
		t.Errorf("%d bytes after a restart, %d before", got, was)
	}
}

// TestScrub checks that the scrubber finds corruption in pages that are never read.
func TestScrub(t *testing.T) { testenv.Virtual(t, testScrub) }

func testScrub(t *testing.T) {
	fs := vfs.NewMem()
	c := tiers(100)
	s := open(t, newNode(fs), c)
	r := ref(1, 4*mib, 2*mib)
	fill(t, s, r, 0, r.Length)
	s.Close()
	damage(t, fs, mib+5, false)
	c.ScrubBytesPerSecond = 1 << 40
	s = open(t, newNode(fs), c)
	for range 500 {
		if s.Counters.ScrubbedPages.Load() == 4 {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}

	if bad, pages := s.Counters.BadPages.Load(), s.Counters.ScrubbedPages.Load(); bad != 1 || pages != 4 {
		t.Errorf("%d bad of %d pages, want 1 of 4", bad, pages)
	}
	if n := readable(t, s, r); n != 3 {
		t.Errorf("%d pages left", n)
	}
}

// TestReadingEndsReadaheadProtection checks that new files displace the blocks that a scan has just
// read.
func TestReadingEndsReadaheadProtection(t *testing.T) {
	testenv.Virtual(t, testReadingEndsReadaheadProtection)
}

func testReadingEndsReadaheadProtection(t *testing.T) {
	c := tiers(40)
	c.Policy = "lru"
	s := open(t, newNode(vfs.NewMem()), c)
	for i := range 8 {
		r := ref(dfs.InodeID(1+i), 4*mib, mib)
		s.ProtectReadahead(r, r.Length, 0)
		fill(t, s, r, 0, r.Length)
		s.AddReadVolume(r, 0, r.Length)
	}

	fresh := ref(20, 16*mib, mib)
	if filled := fill(t, s, fresh, 0, fresh.Length); readable(t, s, fresh) != filled {
		t.Error("the new file has displaced its own pages")
	}
}
