package fuse

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// shelf is small files on a mount that lends them by its own rules.
type shelf struct {
	*lending
	names []string
}

const shelfBytes = minSmallBytes + 1000

func newShelf(t *testing.T) *shelf {
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], Options{minSmall: minSmallBytes, prepare: func(*fileSystem, *node, *dfs.FileStatus) {}}) // whatever the environment says
	s := &shelf{lending: &lending{T: t, f: f, c: c[1], here: here}}
	for i := range 2 * dropsInEra {
		s.names = append(s.names, fmt.Sprint(i))
		ok(t, s.c.WriteFile(t.Context(), dfs.Root.Join(s.names[i]), s.content(s.names[i]), client.WithWriteType(dfs.WriteCacheThrough)))
	}
	return s
}

func (s *shelf) content(name string) []byte {
	return bytes.Repeat([]byte(name+" "), shelfBytes)[:shelfBytes]
}

// epoch reads all files, and tells how many of them are lent.
func (s *shelf) epoch() (lent int) {
	s.Helper()
	for _, name := range s.names {
		s.has(filepath.Join(s.here, name), s.content(name))
	}
	for _, name := range s.names {
		if s.closed(name); s.lent(name) {
			lent++
		}
	}
	return lent
}

// hurry has the client take this for a program that reads many files, however slow the machine is.
func (s *shelf) hurry() {
	for range 200 {
		s.f.c.ReadNearby(s.Context(), &dfs.FileStatus{Length: 1, Persist: dfs.Persisted}, make([]byte, 1), nil)
	}
}

// drop has the kernel drop some files' pages.
func (s *shelf) drop(names []string) {
	for _, name := range names {
		f := s.open(name, os.O_RDONLY)
		ok(s.T, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
		s.closed(name)
	}
}

// lend drops pages until a file is lent, and tells where the worker has it.
func (s *shelf) lend(name string) string {
	s.Helper()
	s.until(name+" is lent", func() bool { // what the worker has written a moment ago does not count as compared
		s.drop(s.names)
		s.epoch()
		s.f.loans.drops.Add(dropsInEra) // files that are lent already tell of no drops
		s.has(filepath.Join(s.here, name), s.content(name))
		s.closed(name)
		return s.lent(name)
	})
	path, _, _ := s.node(name).content.compared.Load().checks.Whole()
	return path
}

// locked tells whether a loan has the lock of a worker's file.
func (s *shelf) locked(f *os.File) bool {
	defer unix.Flock(int(f.Fd()), unix.LOCK_UN)
	return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil
}

// TestSmallLentWhenDropped: files stay with the kernel's pages until it has dropped those of many. Then they are lent, without a descriptor, and read past the mount.
func TestSmallLentWhenDropped(t *testing.T) {
	s := newShelf(t)
	s.until("all was compared", func() bool {
		s.f.loans.drops.Store(0)
		for _, name := range s.names {
			s.drop([]string{name})
			s.has(filepath.Join(s.here, name), s.content(name))
			s.f.loans.drops.Store(0)
			if _, _, whole := s.node(name).content.compared.Load().checks.Whole(); !whole {
				return false
			}
		}
		return true
	})
	s.drop(s.names[:dropsInEra/2])
	if lent := s.epoch() + s.epoch(); lent > 0 {
		t.Fatalf("%d files are lent while the kernel keeps the pages of most", lent)
	}
	s.drop(s.names)
	if lent := s.epoch(); lent < len(s.names)-dropsInEra {
		t.Fatalf("%d files of %d are lent after their pages were dropped", lent, len(s.names))
	}
	last := s.names[len(s.names)-1]
	before := s.f.c.Stats().BytesRead
	s.drop([]string{last})
	s.has(filepath.Join(s.here, last), s.content(last))
	if read := s.f.c.Stats().BytesRead - before; read > 0 || s.node(last).content.loan.file != nil {
		t.Errorf("%d bytes of a lent file were read by the mount, or it has a descriptor", read)
	}
	s.closed(last)
	s.f.endIdle(time.Now().Add(-time.Minute))
	if s.f.recallEnding(time.Now()); !s.lent(last) {
		t.Error("a loan has ended that was in use a moment ago")
	}
	s.f.endIdle(time.Now())
	s.until("an idle loan ends", func() bool { return !s.lent(last) })
}

// TestSmallLentWhenForgotten: a kernel that is short of memory forgets nodes with their pages. Then files are lent at their first opening. Not so for removals.
func TestSmallLentWhenForgotten(t *testing.T) {
	s := newShelf(t)
	for i := range 2 * dropsInEra {
		path := filepath.Join(s.here, fmt.Sprint("removed", i))
		ok(t, s.c.WriteFile(t.Context(), dfs.Root.Join(filepath.Base(path)), s.content("x"), client.WithWriteType(dfs.WriteCacheThrough)))
		s.has(path, s.content("x"))
		ok(t, os.Remove(path))
	}
	if s.epoch(); s.f.loans.drops.Load() >= dropsInEra {
		t.Error("files that were removed count as dropped")
	}
	s.until("files are lent at their first opening", func() bool {
		for _, name := range s.names {
			s.closed(name)
			s.f.server.EntryNotify(rootNode, name)
		}
		for _, name := range s.names {
			s.until(name+" is forgotten", func() bool { return s.node(name) == nil })
		}
		s.hurry()
		return s.epoch() > len(s.names)/2
	})
}

// TestSmallLoans tries to make bare loans lie, or keep a worker's room.
func TestSmallLoans(t *testing.T) {
	s := newShelf(t)
	for i, test := range []func(*shelf, string){evictedWhenIdle, evictedWhenOpen, changedBehind, forgottenByKernel, chmodElsewhere, evictedWhenMapped, evictedWhenHot, remindsWorker, idleButMapped, notFoundAgain, lockedBefore} {
		s.names = []string{fmt.Sprint(i)}
		test(s, s.names[0])
	}
}

func (s *shelf) free(name, path string) {
	s.Helper()
	s.until("the worker removes "+name, func() bool {
		_, err := s.c.Free(s.Context(), dfs.Root.Join(name), false, false)
		ok(s.T, err)
		_, err = os.Stat(path)
		return err != nil
	})
}

// evictedWhenIdle: the worker has its room back without anybody's asking.
func evictedWhenIdle(s *shelf, name string) {
	path := s.lend(name)
	s.free(name, path)
	s.until("the loan ends", func() bool { return !s.lent(name) })
	s.has(filepath.Join(s.here, name), s.content(name))
}

// evictedWhenOpen: the file has no name at the worker any more when somebody writes to it, and its reader sees that all the same.
func evictedWhenOpen(s *shelf, name string) {
	path := s.lend(name)
	reader, want := s.open(name, os.O_RDONLY), s.content(name)
	s.free(name, path)
	s.reads("the reader", reader, want)
	w := s.open(name, os.O_WRONLY|os.O_APPEND)
	say(s.T, w, "more")
	s.reads("the reader", reader, append(want, "more"...))
	ok(s.T, w.Close(), reader.Close())
	s.f.sent(s.T, name, string(want)+"more")
	s.given(name)
}

// evictedWhenMapped: the file is locked all the time, however often its loan is looked at. The worker would punch its bytes out.
func evictedWhenMapped(s *shelf, name string) {
	path := s.lend(name)
	reader := s.open(name, os.O_RDONLY)
	mapped, err := unix.Mmap(int(reader.Fd()), 0, shelfBytes, unix.PROT_READ, unix.MAP_SHARED)
	ok(s.T, err, reader.Close())
	file, err := os.Open(path)
	ok(s.T, err)
	var looks sync.WaitGroup
	var over atomic.Bool
	s.closed(name)
	looks.Go(func() {
		defer over.Store(true)
		for range 200 {
			s.f.recallLoan(s.node(name), time.Now().Add(time.Hour))
		}
	})
	free := false
	for !over.Load() {
		free = free || !s.locked(file)
	}
	looks.Wait()
	s.free(name, path)
	if free || !bytes.Equal(mapped, s.content(name)) {
		s.Error("the file was without its lock, or the map has changed")
	}
	ok(s.T, unix.Munmap(mapped), file.Close())
	s.given(name)
}

// evictedWhenHot: programs that open a file again and again do not keep the worker's room.
func evictedWhenHot(s *shelf, name string) {
	path := s.lend(name)
	reader, first := s.open(name, os.O_RDONLY), s.node(name).content.loan
	s.free(name, path)
	ok(s.T, reader.Close())
	for end, c := time.Now().Add(idleLoan), &s.node(name).content; ; time.Sleep(10 * time.Millisecond) {
		s.has(filepath.Join(s.here, name), s.content(name))
		c.mu.RLock()
		ended := c.loan != first
		if c.mu.RUnlock(); ended {
			return
		} else if time.Now().After(end) {
			s.Fatal("the loan goes on")
		}
	}
}

// idleButMapped: such loans do not count among those that keep a worker's room.
func idleButMapped(s *shelf, name string) {
	s.lend(name)
	reader := s.open(name, os.O_RDONLY)
	mapped, err := unix.Mmap(int(reader.Fd()), 0, shelfBytes, unix.PROT_READ, unix.MAP_SHARED)
	ok(s.T, err, reader.Close())
	s.closed(name)
	s.f.endIdle(time.Now())
	s.until("it is not waited for", func() bool {
		s.f.loans.mu.Lock()
		defer s.f.loans.mu.Unlock()
		return !s.f.loans.ending[s.node(name)]
	})
	if !s.lent(name) {
		s.Error("the loan has ended under the map")
	}
	ok(s.T, unix.Munmap(mapped))
}

// notFoundAgain: a file can be written when the worker's disk does not give it any more.
func notFoundAgain(s *shelf, name string) {
	s.lend(name)
	c := &s.node(name).content
	c.mu.Lock()
	c.loan.origin.inode++
	c.mu.Unlock()
	put(s.T, filepath.Join(s.here, name), "anew")
	s.has(filepath.Join(s.here, name), []byte("anew"))
}

// remindsWorker: it sees no read of a lent file, and would evict that first.
func remindsWorker(s *shelf, name string) {
	s.lend(name)
	known := s.node(name).content.compared.Load()
	known.heard.Store(0)
	s.has(filepath.Join(s.here, name), s.content(name))
	if known.heard.Load() == 0 {
		s.Error("the worker is not told")
	}
	s.until("the reminder is taken", func() bool { return len(s.f.loans.reminders) == 0 })
}

// changedBehind: what was damaged after it was compared is not lent.
func changedBehind(s *shelf, name string) {
	path := s.lend(name)
	s.given(name)
	damage(s.T, path)
	s.has(filepath.Join(s.here, name), s.content(name))
	if s.lent(name) {
		s.Error("a file is lent that was changed since it was compared")
	}
}

// forgottenByKernel: the worker's file is free again when the kernel has forgotten the node.
func forgottenByKernel(s *shelf, name string) {
	file, err := os.Open(s.lend(name))
	ok(s.T, err)
	defer file.Close()
	if !s.locked(file) {
		s.Error("a file that is lent is not locked")
	}
	s.f.server.EntryNotify(rootNode, name)
	s.until("the lock is gone", func() bool { return !s.locked(file) })
}

// chmodElsewhere: a loan outlasts attributes, and a version does not.
func chmodElsewhere(s *shelf, name string) {
	s.lend(name)
	ok(s.T, s.c.SetAttr(s.Context(), dfs.Root.Join(name), client.Attributes{Mode: new(uint32(0o600))}))
	s.has(filepath.Join(s.here, name), s.content(name))
	if mode := s.node(name).content.last().Mode; mode != 0o600 || !s.lent(name) {
		s.Errorf("its mode is %o, or its loan has ended", mode)
	}
	longer := append(s.content(name), "more"...)
	ok(s.T, s.c.WriteFile(s.Context(), dfs.Root.Join(name), longer, client.WithOverwrite()))
	s.has(filepath.Join(s.here, name), longer)
}

// lockedBefore: a file that was locked here keeps its node when another client writes it, and must not keep its bytes.
func lockedBefore(s *shelf, name string) {
	s.lend(name)
	reader := s.open(name, os.O_RDONLY)
	ok(s.T, unix.Flock(int(reader.Fd()), unix.LOCK_SH), unix.Flock(int(reader.Fd()), unix.LOCK_UN))
	ok(s.T, s.c.WriteFile(s.Context(), dfs.Root.Join(name), []byte("another"), client.WithOverwrite()))
	s.has(filepath.Join(s.here, name), []byte("another"))
}

// TestRemovals: each removal is told once, and all are when the kernel has lost some. A directory that is made anew is followed anew.
func TestRemovals(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tier")
	ok(t, os.Mkdir(dir, 0o755))
	if err := findable(dir); err != nil {
		t.Skipf("files cannot be opened by their handles here: %v", err)
	}
	var r removals
	a, b, path := &node{}, &node{}, filepath.Join(dir, "a")
	if r.add(path, a) {
		t.Error("a file is followed without events")
	}
	ok(t, r.open(slog.Default()))
	defer r.close()
	gone := make(chan *node, 1)
	go r.hear(func(n *node) { gone <- n })
	for range 2 {
		ok(t, os.MkdirAll(dir, 0o755), os.WriteFile(path, nil, 0o644))
		if !r.add(path, a) || r.add(path, b) {
			t.Fatal("want a file followed for one node")
		}
		r.remove(path, b)
		if ok(t, os.RemoveAll(dir)); <-gone != a {
			t.Error("another node is told of")
		}
		(&lending{T: t}).until("the directory is forgotten", func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return len(r.watched) == 0
		})
	}
	ok(t, os.Mkdir(dir, 0o755))
	r.add(path, b)
	overflow, _ := binary.Append(nil, binary.NativeEndian, unix.InotifyEvent{Wd: -1, Mask: unix.IN_Q_OVERFLOW})
	if all := r.take(overflow); len(all) != 1 || len(r.nodes()) != 0 {
		t.Errorf("after an overflow %d nodes are told of", len(all))
	}
}

// TestDatasetByIndex: files of a data set that no listing has told of are found by the statuses that the client keeps.
func TestDatasetByIndex(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	s := &shelf{lending: &lending{T: t, c: c[1]}}
	s.here = mount(t, c[0], Options{Profile: Dataset, made: func(f *fileSystem) { s.f = f }})
	files := 0
	s.until("a file is read from nearby", func() bool {
		files++
		name := fmt.Sprint(files)
		ok(t, s.c.WriteFile(t.Context(), dfs.Root.Join(name), s.content(name), client.WithWriteType(dfs.WriteCacheThrough)))
		s.hurry()
		holds(t, filepath.Join(s.here, name), string(s.content(name))) // in one read
		return c[0].Stats().AccessesNoted > 0                          // which no other way to a file's first read does
	})
}

// TestMetadataTTL: the kernel of a data set is told the time that was asked for.
func TestMetadataTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{0: time.Minute, time.Hour: time.Hour} {
		if o, err := (Options{Profile: Dataset, MetadataTTL: ttl}).withDefaults(); err != nil || o.valid != want {
			t.Errorf("of %v it is told %v: %v", ttl, o.valid, err)
		}
	}
}
