package blockstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// virtualNode is a virtual-time host with a custom file system.
type virtualNode struct {
	*hosttest.Virtual
	fs vfs.FS
}

func (n virtualNode) FileSystem() host.FileSystem { return n.fs }

const modelBlock = 64 << 10 // block and page size; 48 blocks fill both tiers

// modelFile is the expected state of one file. Its content is a function of its inode.
type modelFile struct {
	ref   *blockstore.Ref
	owned bool // the file is unpersisted, so the store must not lose any page
	pins  map[int64]bool
}

// model tracks which pages of a store must be readable.
type model struct {
	*testing.T
	h        virtualNode
	r        *rand.Rand
	s        *blockstore.Store
	files    map[dfs.InodeID]*modelFile
	versions [21]uint64           // latest version of each inode
	reported map[dfs.BlockID]bool // the master's view, built from reported changes
	config   blockstore.Config
}

func (m *model) fail(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (m *model) open() {
	var err error
	m.s, err = blockstore.Open(context.Background(), m.h, m.config)
	if err != nil {
		m.fail("open: %v", err)
	}
	m.reported = map[dfs.BlockID]bool{}
	m.s.TakeChanges()
	m.scan(func(id dfs.BlockID) { m.reported[id] = true })
}

// scan lists all complete blocks, in small batches.
func (m *model) scan(visit func(dfs.BlockID)) {
	var cursor blockstore.Cursor
	for more := true; more; {
		var batch []blockstore.CachedFile
		batch, cursor, more = m.s.ListBlocks(cursor, 7)
		for _, h := range batch {
			for _, index := range h.Blocks {
				visit(dfs.BlockID{File: h.File, Index: index})
			}
		}
	}
}

// pick returns a random file, creating it if needed.
func (m *model) pick() *modelFile {
	inode := dfs.InodeID(1 + m.r.IntN(20))
	if m.files[inode] == nil {
		r := ref(inode, 1+m.r.Int64N(4*modelBlock), modelBlock)
		// Use a new version, because a version's length must never change. If a freed version were
		// reused with another length, a crash could restore the old header, and the new last page
		// would then fail its checksum.
		m.versions[inode]++
		r.File.Version = m.versions[inode]
		r.Persisted = m.r.IntN(3) > 0
		m.files[inode] = &modelFile{ref: r, pins: map[int64]bool{}}
	}
	return m.files[inode]
}

// cachedPages returns the readable pages of a file and verifies their content.
func (m *model) cachedPages(f *modelFile) map[int64]bool {
	pages := map[int64]bool{}
	for at := int64(0); at < f.ref.Length; at += modelBlock {
		start, end := f.ref.PageSpan(at)
		p := make([]byte, end-start)
		_, hit, err := m.s.Read(context.Background(), f.ref, start, p)
		if err != nil {
			m.fail("read %v at %d: %v", f.ref.File, at, err)
		}
		if hit && !bytes.Equal(p, content(f.ref.File.Inode, start, end-start)) {
			m.fail("wrong bytes of %v at %d", f.ref.File, at)
		}
		if hit {
			pages[at] = true
		}
	}
	return pages
}

// check verifies that all required pages of a file are readable.
func (m *model) check(f *modelFile) {
	held := m.cachedPages(f)
	for at := int64(0); at < f.ref.Length; at += modelBlock {
		if (f.owned || f.pins[at]) && !held[at] {
			m.fail("%v at %d is gone: owned %v, pinned %v", f.ref.File, at, f.owned, f.pins[at])
		}
	}
}

func (m *model) write(f *modelFile) {
	w, err := m.s.NewWriter(*f.ref)
	if err != nil {
		m.fail("writer: %v", err)
	}
	defer w.Abort()

	f.owned, f.pins = false, map[int64]bool{} // Even a failed write drops the previous data.
	for at := int64(0); at < f.ref.Length; at += 50_000 {
		if w.Append(context.Background(), at, content(f.ref.File.Inode, at, min(50_000, f.ref.Length-at))) != nil {
			return // no space
		}
	}

	if m.r.IntN(4) == 0 {
		return // Simulate a client crash.
	}
	if _, err := w.Commit(context.Background(), f.ref.Persisted); err != nil {
		m.fail("commit: %v", err)
	}
	f.owned = !f.ref.Persisted
}

func (m *model) step() {
	f := m.pick()
	inode := f.ref.File.Inode
	ctx := context.Background()
	switch op := m.r.IntN(19); op {
	case 0, 1, 2, 3:
		if f.ref.Persisted {
			start, end := f.ref.PageSpan(m.r.Int64N(f.ref.Length))
			r := *f.ref
			r.Extra = op < 2
			m.s.Fill(ctx, &r, start, content(inode, start, end-start))
		}
	case 4, 5:
		m.write(f)
	case 6:
		m.s.Free(inode, 0)
		if n := len(m.cachedPages(f)); n > 0 {
			m.fail("%d pages of %v after Free", n, f.ref.File)
		}
		delete(m.files, inode)
	case 7:
		if err := m.s.SetPinned(ctx, inode, 0, true); err != nil {
			m.fail("pin: %v", err)
		}
		if held := m.cachedPages(f); len(held) > 0 {
			maps.DeleteFunc(held, func(at int64, _ bool) bool { return m.s.IsExtra(blockAt(f.ref, at)) })
			f.pins = held
			f.ref.Pinned = true
		}
	case 8, 9:
		if err := m.s.SetPinned(ctx, inode, 0, false); err != nil {
			m.fail("unpin: %v", err)
		}
		f.pins, f.ref.Pinned = map[int64]bool{}, false
	case 10:
		if err := m.s.SetPersisted(ctx, inode, 0); err != nil {
			m.fail("persisted: %v", err)
		}
		f.owned, f.ref.Persisted = false, true
	case 11:
		m.s.Promote(f.ref, m.r.Int64N(f.ref.Length))
	case 12:
		if got, err := m.s.Check(ctx, f.ref.File); err != nil || got.BadPages > 0 {
			m.fail("check: %+v, %v", got, err)
		}
	case 13:
		_ = m.h.Sleep(ctx, time.Duration(m.r.IntN(1500))*time.Millisecond)
	case 14, 15, 16:
		at, _ := f.ref.PageSpan(m.r.Int64N(f.ref.Length))
		m.s.SetExtra(blockAt(f.ref, at), op == 14)
		if op == 14 {
			delete(f.pins, at)
		}
		_ = m.h.Sleep(ctx, time.Millisecond) // The evictor saves the change.
	default:
		m.check(f)
	}
}

// checkAll verifies all files, the space accounting and the master's view.
func (m *model) checkAll() {
	_ = m.h.Sleep(context.Background(), 3*time.Second)
	for inode := range dfs.InodeID(21) {
		if f := m.files[inode]; f != nil {
			m.check(f)
		}
	}

	added, removed, overflow := m.s.TakeChanges()
	if overflow {
		m.fail("overflow")
	}

	for _, change := range []struct {
		held []blockstore.CachedFile
		in   bool
	}{{removed, false}, {added, true}} {
		for _, h := range change.held {
			for _, index := range h.Blocks {
				id := dfs.BlockID{File: h.File, Index: index}
				delete(m.reported, id)
				if change.in {
					m.reported[id] = true
				}
			}
		}
	}

	count := 0
	m.scan(func(id dfs.BlockID) {
		count++
		if m.s.IsExtra(id) {
			m.fail("the extra copy %v is listed", id)
		}
		if !m.reported[id] {
			m.fail("block %v is held and was not reported", id)
		}
	})

	if count != len(m.reported) {
		m.fail("%d blocks reported, %d held", len(m.reported), count)
	}

	for _, ti := range m.s.Tiers() {
		if ti.UsedBytes > ti.CapacityBytes || ti.Failed {
			m.fail("tier %v", ti)
		}
	}

	if bad := m.s.Counters.BadPages.Load(); bad > 0 {
		m.fail("%d bad pages", bad)
	}
}

// crashed returns what a crash leaves of fs: everything synced, and a random part of the rest.
// CrashClone could do the same, but it uses its random numbers in map iteration order, so runs
// would not be reproducible.
func (m *model) crashed(fs *vfs.MemFS) *vfs.MemFS {
	const blockBytes = 4096
	after := fs.CrashClone(vfs.CrashCloneCfg{})
	all := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
	percent := m.r.IntN(101)
	lucky := func() bool { return m.r.IntN(100) < percent }

	read := func(fs vfs.FS, name string) (data []byte, found bool) {
		f, err := fs.Open(name)
		if err != nil {
			return nil, false
		}
		defer f.Close()
		data, _ = io.ReadAll(f) // cannot fail in memory
		return data, true
	}

	for _, name := range slices.Sorted(slices.Values(files(all))) {
		data, synced := read(after, name)
		if !synced && !lucky() {
			continue
		}

		written, _ := read(all, name)
		for at := 0; at < len(written); at += blockBytes {
			if end := min(at+blockBytes, len(written)); lucky() {
				data = append(data, make([]byte, max(end-len(data), 0))...)
				copy(data[at:], written[at:end])
			}
		}

		f, err := after.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			m.fail("crash: %v", err)
		}

		_, err = f.Write(data)
		dir, dirErr := after.OpenDir(after.PathDir(name))
		if err = errors.Join(err, dirErr, f.Sync(), f.Close(), dir.Sync(), dir.Close()); err != nil {
			m.fail("crash: %v", err)
		}
	}
	return after
}

// restart closes or crashes the store and opens it again.
func (m *model) restart(crash bool) {
	if crash {
		fs := m.crashed(m.h.fs.(*vfs.MemFS))
		m.s.Close()
		m.h.fs = fs
	} else {
		m.s.Close()
	}

	m.open()
	for inode := range dfs.InodeID(21) { // Resend the commands that a master would.
		f := m.files[inode]
		if f == nil {
			m.s.Free(inode, 0) // A crash may restore freed files.
			continue
		}

		for version := uint64(1); version < f.ref.File.Version; version++ {
			m.s.Free(inode, version)
		}

		if crash {
			f.pins, f.ref.Pinned = map[int64]bool{}, false
			if m.s.SetPinned(context.Background(), inode, 0, false) != nil ||
				(f.ref.Persisted && m.s.SetPersisted(context.Background(), inode, 0) != nil) {
				m.fail("headers")
			}
		}

		if crash && !f.owned { // Drop torn pages of persisted data.
			_, _ = m.s.Check(context.Background(), f.ref.File)
		}
		m.check(f)
	}

	if lost := m.s.Counters.LostPages.Load(); lost > 0 && !crash {
		m.fail("%d pages lost", lost)
	}
	m.s.Counters.BadPages.Store(0)
}

func (m *model) run(steps int) {
	m.open()
	defer func() { m.s.Close() }()

	for i := range steps {
		m.step()
		switch {
		case i%40 == 39:
			m.checkAll()
		case i%97 == 96:
			m.restart(i%2 == 0)
		}
	}

	for inode := range m.files {
		m.s.Free(inode, 0)
	}

	for _, ti := range m.s.Tiers() {
		if ti.UsedBytes != 0 {
			m.fail("%d bytes used on %s after everything was freed", ti.UsedBytes, ti.Name)
		}
	}

	if shares, _ := m.s.Shares(); shares[0].UsedBytes|shares[0].PinnedBytes|m.s.Counters.ExtraBytes.Load() != 0 {
		m.fail("still charged: %v", shares)
	}
	if left := files(m.h.fs); len(left) > 0 {
		m.fail("left on the disks: %v", left)
	}
}

// TestConcurrentOperations runs all operations concurrently on four files, mainly for the race
// detector. It checks that no page is bad and that no space or files leak.
func TestConcurrentOperations(t *testing.T) { testenv.Virtual(t, testConcurrentOperations) }

func testConcurrentOperations(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, host.Host(newNode(fs)), tiers(1, 2))
	bg := t.Context()
	var wg sync.WaitGroup
	for g := range uint64(6) {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(g, 5))
			for range 1500 {
				rf := ref(dfs.InodeID(1+r.IntN(4)), 5*modelBlock+77, modelBlock)
				start, end := rf.PageSpan(r.Int64N(rf.Length))
				switch r.IntN(15) {
				case 0, 1, 2:
					rf.Extra = r.IntN(2) == 0
					s.Fill(bg, rf, start, content(rf.File.Inode, start, end-start))
				case 3, 4:
					p := make([]byte, end-start)
					if _, hit, err := s.Read(bg, rf, start, p); err != nil ||
						(hit && !bytes.Equal(p, content(rf.File.Inode, start, end-start))) {
						t.Errorf("read: %v, %v", hit, err)
					}
				case 5:
					if w, err := s.NewWriter(*rf); err == nil {
						short, done := context.WithTimeout(bg, time.Duration(r.IntN(3000))*time.Microsecond)
						if w.Append(short, start, content(rf.File.Inode, start, end-start)) == nil && r.IntN(2) == 0 {
							_, _ = w.Commit(short, true)
						}
						done()
						w.Abort()
					}
				case 6:
					s.Free(rf.File.Inode, 0)
				case 7:
					_ = s.SetPinned(bg, rf.File.Inode, 0, r.IntN(2) == 0)
				case 8:
					_ = s.SetPersisted(bg, rf.File.Inode, 0)
				case 9:
					s.Promote(rf, start)
				case 10:
					_, _ = s.Check(bg, rf.File)
				case 11:
					s.ListBlocks(blockstore.Cursor{}, 3)
					s.TakeChanges()
				case 12, 13:
					s.SetExtra(blockAt(rf, start), r.IntN(2) == 0)
				case 14:
					s.DropExtra(rf.File)
				}
			}
		})
	}

	wg.Wait()
	for inode := range dfs.InodeID(5) {
		s.Free(inode, 0)
	}

	// A move keeps its block's space until it ends, and the rewrite of a header keeps the files.
	time.Sleep(5 * time.Second)

	for _, ti := range s.Tiers() {
		if ti.UsedBytes != 0 || ti.Failed {
			t.Errorf("after everything was freed: %v", ti)
		}
	}

	if shares, _ := s.Shares(); shares[0].UsedBytes|shares[0].PinnedBytes|s.Counters.ExtraBytes.Load() != 0 {
		t.Errorf("still charged: %v", shares)
	}
	if left := files(fs); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	if bad := s.Counters.BadPages.Load(); bad > 0 {
		t.Errorf("%d bad pages", bad)
	}
}
