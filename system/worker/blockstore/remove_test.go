package blockstore

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// pausingFS blocks the first Remove below a directory.
type pausingFS struct {
	vfs.FS
	prefix  string
	once    sync.Once
	entered chan struct{}
	proceed chan struct{}
}

func newPausingFS(prefix string) *pausingFS {
	return &pausingFS{FS: vfs.NewMem(), prefix: prefix, entered: make(chan struct{}), proceed: make(chan struct{})}
}

func (r *pausingFS) Remove(name string) error {
	if strings.HasPrefix(name, r.prefix) {
		r.once.Do(func() { close(r.entered); <-r.proceed })
	}
	return r.FS.Remove(name)
}

func (r *pausingFS) left() (n int) {
	for _, root := range []string{"/MEM", "/SSD"} {
		subs, _ := r.List(root)
		for _, sub := range subs {
			names, _ := r.List(root + "/" + sub)
			n += len(names)
		}
	}
	return n
}

// TestFreedAtTheEndOfAMove frees a block just as its move to another tier is erasing the source
// copy. It checks that the new copy is reclaimed too.
func TestFreedAtTheEndOfAMove(t *testing.T) { testenv.Virtual(t, testFreedAtTheEndOfAMove) }

func testFreedAtTheEndOfAMove(t *testing.T) {
	fs := newPausingFS("/MEM")
	s := openStore(t, fs, 16<<20, 64<<20)
	ref := smallRef(1, dfs.PageSizeBytes)
	if !s.Fill(t.Context(), ref, 0, pages(1)) {
		t.Fatal("not filled")
	}

	done := make(chan bool)
	go func() { done <- s.space.evictOne(0, false) }()
	<-fs.entered
	s.Free(1, 0)
	close(fs.proceed)
	<-done
	if a, b := s.tiers[0].Used(), s.tiers[1].Used(); a != 0 || b != 0 || fs.left() != 0 || s.index.files.len() != 0 {
		t.Errorf("%d and %d bytes used, %d files on the disks, %d in memory", a, b, fs.left(), s.index.files.len())
	}
}

// TestRecreateDuringRemoval writes a file version while unretainPair is still removing its old data
// and meta files. It checks that the newly created files survive.
func TestRecreateDuringRemoval(t *testing.T) { testenv.Virtual(t, testRecreateDuringRemoval) }

func testRecreateDuringRemoval(t *testing.T) {
	fs := newPausingFS("/MEM")
	s := openStore(t, fs, 16<<20)
	ref := smallRef(1, dfs.PageSizeBytes)
	if !s.Fill(t.Context(), ref, 0, pages(1)) {
		t.Fatal("not filled")
	}

	f := s.fileOf(1)
	s.index.mu.Lock()
	s.index.retainPair(f, f.pairs[0]) // as updateFlags does
	s.index.mu.Unlock()

	s.Free(1, 0)
	var wg sync.WaitGroup
	wg.Go(func() { s.disk.unretainPair(f, 0) })
	<-fs.entered
	if s.Has(ref, 0) {
		t.Error("held after Free")
	}

	wg.Go(func() {
		w, err := s.NewWriter(*ref)
		if err != nil {
			t.Error(err)
			return
		}
		defer w.Abort()

		if err := w.Append(t.Context(), 0, pages(1)); err != nil {
			t.Error(err)
		}
		if _, err := w.Commit(t.Context(), false); err != nil {
			t.Error(err)
		}
	})

	time.Sleep(20 * time.Millisecond) // Let the write proceed until it blocks.
	close(fs.proceed)
	wg.Wait()
	if !s.Has(ref, 0) || fs.left() != 2 {
		t.Errorf("held %v, %d files on the disk, want 2", s.Has(ref, 0), fs.left())
	}
}

// onSet calls a function when the event is set.
type onSet struct {
	host.Event
	then func()
}

func (e onSet) Set() {
	e.then()
	e.Event.Set()
}

// TestFreedAtTheEndOfACommit checks that no space leaks if a file is freed just as Commit starts to
// wake waiting goroutines. By then, Commit must have cleared the busy markers of all its blocks.
func TestFreedAtTheEndOfACommit(t *testing.T) { testenv.Virtual(t, testFreedAtTheEndOfACommit) }

func testFreedAtTheEndOfACommit(t *testing.T) {
	fs := newPausingFS("nowhere")
	s := openStore(t, fs, 16<<20)
	w, err := s.NewWriter(*smallRef(1, 0))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()

	if err := w.Append(t.Context(), 0, pages(12)); err != nil {
		t.Fatal(err)
	}

	s.index.mu.Lock()
	s.index.spaceFreed = onSet{s.index.spaceFreed, func() { s.Free(1, 0) }}
	s.index.mu.Unlock()

	if complete, err := w.Commit(t.Context(), true); err != nil || len(complete) != 3 {
		t.Fatalf("%v complete, %v", complete, err)
	}

	w.Abort()
	if used := s.tiers[0].Used(); used != 0 || fs.left() != 0 || s.index.files.len() != 0 {
		t.Errorf("%d bytes used, %d files on the disk, %d in memory", used, fs.left(), s.index.files.len())
	}
}
