package blockstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/packed"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/tier"
)

// packRig is a store of small files, which are numbered from 0.
type packRig struct {
	*Store
	t      testing.TB
	host   host.Host
	fs     vfs.FS
	config Config
	length func(i int) int64
}

// newPackRig returns a rig for files of 4 KiB on the real disk. The caller must call restart.
func newPackRig(t testing.TB, capacities ...int64) *packRig {
	r := &packRig{t: t, host: host.NewReal(), fs: disk.Real, length: func(int) int64 { return 4096 }}
	r.config = Config{FillWait: time.Minute, WriteWait: time.Minute, ScrubBytesPerSecond: -1}
	for _, capacity := range capacities {
		r.config.Tiers = append(r.config.Tiers,
			tier.Config{Name: "SSD", Dir: t.TempDir() + "/tier", CapacityBytes: capacity, StallTimeout: time.Hour})
	}
	t.Cleanup(func() { r.Close() })
	return r
}

// inVirtualTime starts the store and runs test. The evictor runs only while test waits.
func (r *packRig) inVirtualTime(test func()) {
	v := hosttest.NewVirtual(1)
	r.host = v
	r.must(v.Run(func() {
		r.restart()
		defer func() { r.Close() }()
		test()
	}))
}

func (r *packRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *packRig) restart() *packRig {
	if r.Store != nil {
		r.Close()
	}
	s, err := Open(r.t.Context(), memNode{r.host, r.fs}, r.config)
	r.must(err)
	r.Store = s
	return r
}

func (r *packRig) ref(i int) *Ref {
	ref := smallRef(dfs.InodeID(i+1), r.length(i))
	ref.Name = fmt.Sprintf("team%d/class%d/%d", i%2, i%100, i)
	return ref
}

func (r *packRig) content(i int) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint64(nil, ^uint64(i)), int(r.length(i)/8+1))[:r.length(i)]
}

func (r *packRig) fill(from, to int) {
	for i := from; i < to; i++ {
		if !r.Fill(r.t.Context(), r.ref(i), 0, r.content(i)) {
			r.t.Fatalf("file %d was not cached", i)
		}
	}
}

func (r *packRig) write(i int, data []byte, persisted bool) error {
	w, err := r.NewWriter(*r.ref(i))
	if err != nil {
		return err
	}
	defer w.Abort()

	if err := w.Append(r.t.Context(), 0, data); err != nil {
		return err
	}
	_, err = w.Commit(r.t.Context(), persisted)
	return err
}

// hits reads and verifies files, and returns how many were cached.
func (r *packRig) hits(from, to int) (n int) {
	for i := from; i < to; i++ {
		p := make([]byte, r.length(i))
		_, hit, err := r.Read(r.t.Context(), r.ref(i), 0, p)
		if err != nil || (hit && !bytes.Equal(p, r.content(i))) {
			r.t.Errorf("file %d has wrong bytes, or: %v", i, err)
		}
		if hit {
			n++
		}
	}
	return n
}

func (r *packRig) pin(i int, pinned bool) {
	if err := r.SetPinned(r.t.Context(), dfs.InodeID(i+1), 0, pinned); err != nil {
		r.t.Error(err)
	}
}

// await returns once done, which it calls under mu whenever space was freed, returns true.
func (r *packRig) await(what string, done func() bool) {
	r.t.Helper()
	ctx, cancel := r.h.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()

	for {
		r.index.mu.Lock()
		ok := done()
		freed := r.index.spaceFreed
		r.index.mu.Unlock()
		if ok {
			return
		}
		if freed.Wait(ctx) != nil {
			r.t.Fatalf("timed out waiting until %s: %v", what, r.Tiers())
		}
	}
}

// onDisk returns the files of the first tier and the space that they take.
func (r *packRig) onDisk() (files int, allocated int64) {
	r.must(filepath.Walk(r.config.Tiers[0].Dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			files++
			allocated += min(info.Sys().(*syscall.Stat_t).Blocks*512, diskUsage(info.Size())) // XFS preallocates.
		}
		return err
	}))
	return files, allocated
}

func (r *packRig) segmentFiles(suffix string) []string {
	names, err := filepath.Glob(filepath.Join(r.config.Tiers[0].Dir, SegmentDir, "*"+suffix))
	r.must(err)
	return names
}

// checkAccounts closes the store, and recomputes its counters from its entries.
func (r *packRig) checkAccounts() {
	r.t.Helper()
	r.Close()
	ix := r.index
	charged := map[*share]int64{}
	live := map[*segment]int64{}
	used := make([]int64, len(r.tiers))

	for slot := range ix.entries.Last() {
		p, ok := ix.packedAt(slot + 1)
		if !ok {
			continue
		}
		charged[p.share] += p.used()
		live[p.seg] += p.used()

		before := p.policy().Len()
		ix.offerToPolicy(&p)
		list, _ := p.share.usage.listOf(p.slot)
		if p.policy().Len() != before || int(list.tier) != p.seg.tier || !slices.Contains(p.seg.members, p.slot) {
			r.t.Errorf("%v is missing from its policy, its list or its segment", p.file())
		}
	}

	for _, f := range ix.allFiles() {
		charged[f.share] += f.charged
		for _, index := range f.indexes() {
			used[f.blocks.get(index).tier] += f.blocks.get(index).used
		}
	}

	for _, sh := range ix.shares.all {
		if sh.used() != charged[sh] {
			r.t.Errorf("share %d is charged %d bytes for %d", sh.id, sh.used(), charged[sh])
		}
	}

	for i, t := range r.tiers {
		dead := int64(0)
		for _, seg := range ix.segmentsOf(i) {
			used[i] += seg.reserved
			dead += seg.deadBytes
			if seg.refs != 0 || seg.live == 0 || seg.liveBytes != live[seg] || seg.deadBytes < 0 {
				r.t.Errorf("a segment with %d live bytes: %+v", live[seg], seg)
			}
		}

		if used[i] != t.Used() || dead != ix.packed.tiers[i].deadBytes {
			r.t.Errorf("tier %d counts %d bytes for %d, or not %d dead ones", i, t.Used(), used[i], dead)
		}
	}
}

// TestPackedFootprint checks inodes and space, and that freed files return their space.
func TestPackedFootprint(t *testing.T) { testenv.Virtual(t, testPackedFootprint) }

func testPackedFootprint(t *testing.T) {
	const files = 5000
	r := newPackRig(t, 256<<20)
	r.inVirtualTime(func() { // A pause between the frees would let compaction begin early.
		r.fill(0, files)
		inodes, allocated := r.onDisk()
		if used := r.tiers[0].Used(); inodes > files/100 || allocated > used || used > files*4096*21/20 {
			t.Errorf("%d inodes and %d bytes, which count as %d", inodes, allocated, used)
		}

		for i := range files {
			if i%10 != 0 {
				r.Free(dfs.InodeID(i+1), 0)
			}
		}
		r.restart().await("the space is free", func() bool { return r.tiers[0].Used() < allocated/8 })
		if n := r.hits(0, files); n != files/10 {
			t.Errorf("%d files are cached", n)
		}
		r.checkAccounts()
	})
}

// TestHolesSpareCompaction checks that larger files return their space at once and without copies,
// and that a restart counts the same space.
func TestHolesSpareCompaction(t *testing.T) { testenv.Virtual(t, testHolesSpareCompaction) }

func testHolesSpareCompaction(t *testing.T) {
	const files = 100
	r := newPackRig(t, 1<<30)
	r.length = func(int) int64 { return 100_000 }
	r.restart().fill(0, files)
	if seg := r.index.segmentsOf(0)[0]; !r.disk.punchSegment(hole{seg, maxSegmentBytes, minHoleBytes}) {
		t.Skip("the file system cannot punch small holes")
	}

	for i := range files / 2 {
		r.Free(dfs.InodeID(2*i+1), 0)
	}

	for range 2 {
		r.checkAccounts()
		_, allocated := r.onDisk()
		used := r.tiers[0].Used()
		written := r.Counters.WrittenBytes.Load()
		if used > files*53_000 || allocated > used+segmentOverheadBytes || written > files*101_000 {
			t.Errorf("%d bytes on disk count as %d, and %d were written", allocated, used, written)
		}
		if n := r.restart().hits(0, files); n != files/2 {
			t.Errorf("%d files are cached", n)
		}
	}
}

// TestDamagedSegments checks that damage costs only the files of that segment, and no unpersisted
// one.
func TestDamagedSegments(t *testing.T) { testenv.Virtual(t, testDamagedSegments) }

func testDamagedSegments(t *testing.T) {
	const files, perSegment = 500, 63
	rewrite := func(change func(b []byte) []byte) func([]string) error {
		return func(names []string) error {
			b, err := os.ReadFile(names[0])
			return errors.Join(err, os.WriteFile(names[0], change(b), 0o600))
		}
	}

	for name, test := range map[string]struct {
		damage  func(names []string) error
		maxLost int
	}{
		"removed":  {func(names []string) error { return os.Remove(names[0]) }, perSegment},
		"replaced": {func(names []string) error { return os.Rename(names[1], names[0]) }, 2 * perSegment},
		"torn":     {rewrite(func(b []byte) []byte { return b[:len(b)-7] }), 1},
		"zeroed":   {rewrite(func(b []byte) []byte { clear(b); return b }), perSegment},
		"flipped":  {rewrite(func(b []byte) []byte { b[len(b)-9] ^= 1; return b }), 1},
	} {
		for _, suffix := range []string{recordsSuffix, indexSuffix} {
			r := newPackRig(t, 16<<20).restart()
			r.must(r.write(files, r.content(files), false))
			r.fill(0, files)
			r.Close()
			r.must(test.damage(r.segmentFiles(suffix)))

			lost := files - r.restart().hits(0, files)
			r.fill(0, files)
			if n := r.restart().hits(0, files+1); lost == 0 || lost > test.maxLost || n != files+1 {
				t.Errorf("%s %s: %d files were lost, and %d are cached after a refill", name, suffix, lost, n)
			}
			r.checkAccounts()
		}
	}
}

// TestFreeRevokesLocation checks that a short-circuit reader cannot go on reading a freed file.
func TestFreeRevokesLocation(t *testing.T) { testenv.Virtual(t, testFreeRevokesLocation) }

func testFreeRevokesLocation(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	r.fill(0, 10)
	extent, _ := r.Locate(r.ref(3), 0)
	segment, err := os.Open(extent.Path)
	r.must(err)
	defer segment.Close()

	record := packed.Record{File: r.ref(3).File, Offset: extent.RecordOffset, Length: extent.Length}
	_, before := record.Read(segment, make([]byte, 1), 0)
	r.Free(record.File.Inode, 0)
	r.Close()
	if _, after := record.Read(segment, make([]byte, 1), 0); before != nil || !errors.Is(after, packed.ErrMismatch) {
		t.Errorf("a read before: %v; and after: %v", before, after)
	}
}

// TestScrubPacked checks that the scrubber and Check drop damaged files without a read.
func TestScrubPacked(t *testing.T) { testenv.Virtual(t, testScrubPacked) }

func testScrubPacked(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	r.fill(0, 10)
	r.must(os.Truncate(r.segmentFiles(recordsSuffix)[0], 7*packed.RecordBytes(4096)))

	if result, err := r.Check(t.Context(), r.ref(9).File); err != nil || result != (CheckResult{1, 1, 4096}) {
		t.Errorf("check: %+v, %v", result, err)
	}
	r.scrubPacked(host.NewTicker(r.h, time.Millisecond))
	if r.NumBlocks() != 7 {
		t.Errorf("%d files are left", r.NumBlocks())
	}
}

// TestPackedOncePersisted checks that written files end up in segments, with their pins.
func TestPackedOncePersisted(t *testing.T) { testenv.Virtual(t, testPackedOncePersisted) }

func testPackedOncePersisted(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	r.must(r.write(0, r.content(0), true))
	r.must(r.write(1, r.content(1), false))
	r.pin(1, true)
	if inodes, _ := r.onDisk(); inodes != 4 {
		t.Errorf("%d files on disk, want a segment and a pair", inodes)
	}

	r.must(r.SetPersisted(t.Context(), 2, 1))
	r.await("the file is packed", func() bool { return r.index.files.len() == 0 })
	if inodes, _ := r.onDisk(); inodes != 2 || r.restart().hits(0, 2) != 2 || r.UnevictableBytes()[0] == 0 {
		t.Errorf("%d files on disk, %d cached, %v bytes pinned", inodes, r.NumBlocks(), r.UnevictableBytes())
	}
}

// TestRewriteOfPackedFile checks that a power loss does not bring back an earlier attempt.
func TestRewriteOfPackedFile(t *testing.T) { testenv.Virtual(t, testRewriteOfPackedFile) }

func testRewriteOfPackedFile(t *testing.T) {
	r := newPackRig(t, 16<<20)
	memory := vfs.NewCrashableMem()
	r.fs = memory
	r.config.Tiers[0].Dir = "/tier"
	r.restart().fill(1, 2)
	r.must(r.write(0, make([]byte, 4096), true))

	seg := r.index.segmentsOf(0)[0]
	r.must(errors.Join(seg.records.file.Sync(), seg.index.file.Sync()))
	r.must(errors.Join(disk.SyncDir(memory, "/tier/"+SegmentDir), disk.SyncDir(memory, "/tier")))
	r.must(r.write(0, r.content(0), true))

	r.fs = memory.CrashClone(vfs.CrashCloneCfg{})
	if r.restart().hits(0, 2) == 0 {
		t.Error("the segment did not survive")
	}
}

// blockedFS blocks the opening of one file until resume is closed.
type blockedFS struct {
	vfs.FS
	path   string
	resume chan struct{}
}

func (b blockedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if name == b.path {
		<-b.resume
	}
	return b.FS.OpenReadWrite(name, c, o...)
}

// TestServeWhileLoading checks that a store serves before it has read all indexes, and that no
// command is lost meanwhile.
func TestServeWhileLoading(t *testing.T) { testenv.Virtual(t, testServeWhileLoading) }

func testServeWhileLoading(t *testing.T) {
	const files = 500
	r := newPackRig(t, 16<<20).restart()
	r.fill(0, files)
	before := r.tiers[0].Used()

	resume := make(chan struct{})
	r.fs = blockedFS{r.fs, r.segmentFiles(indexSuffix)[1], resume}
	r.config.EagerIndexBytes = 1
	if n := r.restart().hits(0, files); n == 0 || n == files || r.tiers[0].Used() < before*9/10 {
		t.Errorf("%d files are served, and %d of %d bytes are reserved", n, r.tiers[0].Used(), before)
	}

	r.fill(400, 410)
	r.Free(files, 0)
	r.pin(300, true)
	close(resume)
	r.must(r.AwaitLoaded())

	if n := r.hits(0, files); n != files-1 || r.NumBlocks() != n || r.UnevictableBytes()[0] == 0 {
		t.Errorf("%d of %d files are served, and %v bytes pinned", n, r.NumBlocks(), r.UnevictableBytes())
	}
	r.checkAccounts()
}

// TestRewriteWhileLoading checks that an earlier attempt that was not loaded yet does not return.
func TestRewriteWhileLoading(t *testing.T) { testenv.Virtual(t, testRewriteWhileLoading) }

func testRewriteWhileLoading(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	r.fill(1, 300)
	r.must(r.write(0, make([]byte, 4096), true))

	resume := make(chan struct{})
	r.fs = blockedFS{r.fs, r.segmentFiles(indexSuffix)[1], resume}
	r.config.EagerIndexBytes = 1
	r.must(r.restart().write(0, r.content(0), true))
	r.cancel()
	close(resume)

	r.must(r.restart().AwaitLoaded())
	if r.hits(0, 1) != 1 {
		t.Error("the write is not cached")
	}
}

// TestEvictSegment checks what the evictor does for starved writers.
func TestEvictSegment(t *testing.T) { testenv.Virtual(t, testEvictSegment) }

func testEvictSegment(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	r.fill(0, 500)
	r.Free(1, 0)
	r.pin(1, true)

	before := r.tiers[0].Used()
	r.space.evictSegment(0)
	r.await("the segment is free", func() bool { return before-r.tiers[0].Used() > r.index.segmentBytes(0)*9/10 })
	if r.hits(0, 50) != 1 || r.hits(100, 500) != 400 {
		t.Errorf("%d files are left", r.NumBlocks())
	}
}

// TestLoweredCapacity checks that a tier shrinks although a large segment has pinned files.
func TestLoweredCapacity(t *testing.T) { testenv.Virtual(t, testLoweredCapacity) }

func testLoweredCapacity(t *testing.T) {
	r := newPackRig(t, 1<<30).restart()
	r.fill(0, 2000)
	r.pin(0, true)
	r.config.Tiers[0].CapacityBytes = 4 << 20
	r.restart().await("the tier has shrunk", func() bool { return !r.tiers[0].OverHigh() })
	if r.hits(0, 1) != 1 || r.NumBlocks() < 500 {
		t.Errorf("%d files are left", r.NumBlocks())
	}
}

// TestPackedVersionsAreBounded checks that a file that is rewritten often keeps its last versions.
func TestPackedVersionsAreBounded(t *testing.T) { testenv.Virtual(t, testPackedVersionsAreBounded) }

func testPackedVersionsAreBounded(t *testing.T) {
	r := newPackRig(t, 16<<20).restart()
	ref := r.ref(0)
	for range 3 * maxPackedVersions.Default {
		ref.File.Version++
		r.Fill(t.Context(), ref, 0, r.content(0))
	}

	ref.File.Version -= uint64(maxPackedVersions.Default - 1)
	if r.NumBlocks() != maxPackedVersions.Default || !r.Has(ref, 0) {
		t.Errorf("%d versions are cached, or not the last ones", r.NumBlocks())
	}
}

func (r *packRig) randomOperation(rng *rand.Rand, i int) {
	ref := r.ref(i)
	ctx := r.t.Context()
	switch rng.IntN(16) {
	case 0:
		r.Free(ref.File.Inode, 0)
	case 1:
		r.pin(i, rng.IntN(4) == 0)
	case 2:
		_ = r.write(i, r.content(i), rng.IntN(8) > 0) // The tiers may be full.
		_ = r.SetPersisted(ctx, ref.File.Inode, 0)
	case 3:
		r.Promote(ref, 0)
	case 4:
		r.SetNextUse(dfs.BlockID{File: ref.File}, rng.Int64N(100)-50)
	case 5:
		ref.Name = "team0/renamed/file"
		r.MarkRead(ref, 0)
	case 6:
		if done, ok := r.AdmitSpeculative(ref, ref.Length); ok {
			ref.Prefetched = true
			r.Fill(ctx, ref, 0, r.content(i))
			done()
		}
	case 7:
		team := uint64(i % 2)
		r.SetShares(&proto.ShareTable{Version: team + 1, Entries: []*proto.ShareTable_Entry{{
			Id: team + 1, Guaranteed: 0.2, Max: 0.5,
			Roots: []*proto.ShareTable_Root{{UfsPath: fmt.Sprint("team", team)}},
		}}})
	default:
		if r.hits(i, i+1) == 0 {
			r.Fill(ctx, ref, 0, r.content(i))
		}
		r.AddReadVolume(ref, 0, ref.Length)
	}
}

// fillTiny caches tiny files, and returns the live heap that each adds.
func fillTiny(t testing.TB, files int) (r *packRig, bytesPerFile float64) {
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools of buffers
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}

	r = newPackRig(t, 1<<40)
	r.length = func(int) int64 { return 16 }
	r.restart()
	before := heap()
	r.fill(0, files)
	r.TakeChanges()
	return r, (heap() - before) / float64(files)
}

// BenchmarkTinyFiles measures memory and restarts. Give the number of files as in -benchtime
// 20000000x.
func BenchmarkTinyFiles(b *testing.B) {
	r, bytes := fillTiny(b, b.N)
	b.StopTimer()
	b.ReportMetric(bytes, "heap-B/file")

	began := time.Now()
	r.restart()
	b.ReportMetric(time.Since(began).Seconds(), "s-until-serving")
	r.must(r.AwaitLoaded())
	b.ReportMetric(time.Since(began).Seconds(), "s-until-loaded")
}
