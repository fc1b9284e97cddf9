package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestTakenOver: another mount writes a file that the kernel reads by itself here, and programs here write it too. Nothing of a version that is gone comes back, and
// nothing that was written is lost.
func TestTakenOver(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], lendAll(Options{StagingBytes: 8 << 20}))
	there, _ := mountLending(t, c[1], lendAll(Options{}))
	for name, test := range map[string]func(l *lending){
		"cut after a lock":           func(l *lending) { cutNewer(l, "lock", false) },
		"cut beside a writer":        func(l *lending) { cutNewer(l, "write", true) },
		"read while it is mapped":    readWhileMapped,
		"former without an heir":     formerWithoutHeir,
		"cut by its number":          cutByNumber,
		"cut without room":           cutWithoutRoom,
		"read without room":          readWithoutRoom,
		"forgotten while it is sent": forgottenWhileSent,
	} {
		t.Run(name, func(t *testing.T) { test(&lending{t, f, c[1], here, there}) })
	}
}

// TestMapsInMemory: tiers in memory do not tell when a page is written to for the second time.
func TestMapsInMemory(t *testing.T) {
	dir, err := os.MkdirTemp("/dev/shm", "forebay-test-")
	if err != nil {
		t.Skip("no file system in memory here: ", err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	t.Setenv("TMPDIR", dir)
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], lendAll(Options{}))
	there, _ := mountLending(t, c[1], lendAll(Options{}))
	l := &lending{t, f, c[1], here, there}
	want, _ := l.write("f", "0123456789abcdef")
	w := l.open("f", os.O_RDWR)
	m := l.mapped(w, len(want))
	for _, text := range []string{"first", "again", "third"} {
		copy(m, text)
		copy(want, text)
		ok(t, w.Sync())
		l.has(there+"/f", want)
	}
}

// mapped is a file's content, to be written to.
func (l *lending) mapped(f *os.File, length int) []byte {
	l.Helper()
	m, err := unix.Mmap(int(f.Fd()), 0, length, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	ok(l.T, err)
	l.Cleanup(func() { _ = unix.Munmap(m) })
	return m
}

// lockOnce leaves the node locked in this process's eyes: it does not change then.
func lockOnce(l *lending, reader *os.File) {
	ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_SH), unix.Flock(int(reader.Fd()), unix.LOCK_UN))
}

func cutNewer(l *lending, name string, writer bool) {
	_, w := l.write(name, "0123456789abcdef")
	lockOnce(l, w)
	if writer {
		w = l.open(name, os.O_WRONLY)
	}
	newer := bytes.Repeat([]byte("B"), 1<<20)
	ok(l.T, os.WriteFile(l.there+"/"+name, newer, 0), os.Truncate(l.here+"/"+name, 5000), w.Close())
	l.has(l.there+"/"+name, newer[:5000])
}

// readWhileMapped: what was written through a map stays readable while another mount writes the file.
// The mount does not see such writes, so it cannot merge them, and fsync says so.
func readWhileMapped(l *lending) {
	want, _ := l.write("map", "0123456789abcdef")
	w := l.open("map", os.O_RDWR)
	m := l.mapped(w, len(want))
	copy(m, "mine")
	copy(want, "mine")
	ok(l.T, os.WriteFile(l.there+"/map", bytes.Repeat([]byte("B"), len(want)), 0))
	time.Sleep(1100 * time.Millisecond) // for as long the kernel knows the file
	l.reads("who opens it now", l.open("map", os.O_RDONLY), want)
	if err := w.Sync(); !errors.Is(err, unix.ESTALE) {
		l.Errorf("fsync: %v", err)
	}
	l.has(l.there+"/map", bytes.Repeat([]byte("B"), len(want)))
}

// TestPassthroughAppendsMerge: appends to a passthrough file are merged in place, where its readers see them.
func TestPassthroughAppendsMerge(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], lendAll(Options{}))
	l := &lending{t, f, c[1], here, mount(t, c[1], Options{})}
	for name, flags := range map[string]int{"log": os.O_WRONLY, "rwlog": os.O_RDWR} {
		want, reader := l.write(name, "0123456789abcdef")
		ours, theirs := l.open(name, flags|os.O_APPEND), both(l.T, l.there+"/"+name, os.O_APPEND)
		say(l.T, ours, "ours")
		say(l.T, theirs, "theirs")
		ok(l.T, theirs.Close(), ours.Close())
		want = append(want, "theirsours"...)
		l.reads("the reader", reader, want)
		l.has(l.there+"/"+name, want)
	}
}

// formerWithoutHeir: a program asks about a version that is gone and closes it before anybody looks the new one up.
func formerWithoutHeir(l *lending) {
	_, reader := l.write("former", "0123456789abcdef")
	n := l.node("former")
	ok(l.T, os.WriteFile(l.there+"/former", []byte("newer"), 0))
	l.until("the reader's version is known to be gone", func() bool {
		_, err := reader.Stat()
		ok(l.T, err)
		return n.old.Load()
	})
	ok(l.T, reader.Close())
	l.until("the loan ends", func() bool {
		l.f.recallLoan(n, time.Now().Add(time.Hour))
		n.content.mu.Lock()
		defer n.content.mu.Unlock()
		return n.content.loan == nil
	})
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if _, err := os.ReadFile(l.here + "/former"); err != nil {
				l.Errorf("reader %d: %v", i, err)
			}
		})
	}
	all.Wait()
	ok(l.T, os.WriteFile(l.here+"/former", []byte("mine"), 0))
	l.has(l.there+"/former", []byte("mine"))
}

func cutByNumber(l *lending) {
	_, reader := l.write("number", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.there+"/number", []byte("another"), 0))
	l.has(l.here+"/number", []byte("another"))
	f, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", reader.Fd()), os.O_WRONLY|os.O_TRUNC, 0)
	ok(l.T, err, f.Close())
}

// cutWithoutRoom: `> file` needs no room for what the file had.
func cutWithoutRoom(l *lending) {
	ok(l.T, os.WriteFile(l.there+"/large", make([]byte, 12<<20), 0o644))
	l.until("the kernel reads it by itself", func() bool {
		l.f.loans.mu.Lock()
		clear(l.f.loans.refused)
		l.f.loans.mu.Unlock()
		ok(l.T, l.open("large", os.O_RDONLY).Close())
		return l.lent("large")
	})
	ok(l.T, os.WriteFile(l.here+"/large", []byte("new"), 0))
	l.has(l.there+"/large", []byte("new"))
}

func readWithoutRoom(l *lending) {
	_, reader := l.write("read", "0123456789abcdef")
	lockOnce(l, reader)
	ok(l.T, reader.Close())
	l.until("it is closed", func() bool {
		c := &l.node("read").content
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.handles == 0
	})
	newer := bytes.Repeat([]byte("B"), 7<<20)
	ok(l.T, os.WriteFile(l.there+"/read", newer, 0))
	l.has(l.here+"/read", newer)
}

// forgottenWhileSent: the kernel forgets files whose contents are busy, and all other programs go on.
func forgottenWhileSent(l *lending) {
	ok(l.T, os.WriteFile(l.here+"/other", []byte("x"), 0o644))
	var busy []*node
	for i := range 4 {
		name := fmt.Sprint("busy", i)
		_, reader := l.write(name, "0123456789abcdef")
		ok(l.T, reader.Close())
		busy = append(busy, l.node(name))
	}
	for i, n := range busy {
		l.until("it is closed", func() bool {
			n.content.mu.Lock()
			if n.content.handles == 0 {
				return true // and stays locked
			}
			n.content.mu.Unlock()
			return false
		})
		defer n.content.mu.Unlock()
		if no := l.f.server.EntryNotify(rootNode, fmt.Sprint("busy", i)); !no.Ok() {
			l.Error(no)
		}
		time.Sleep(20 * time.Millisecond) // or the kernel tells of several at once, which takes one of go-fuse's tasks only
	}
	done := make(chan error, 1)
	go func() {
		_, err := os.ReadFile(l.here + "/other")
		done <- errors.Join(err, syscall.Access(l.here, 0))
	}()
	select {
	case err := <-done:
		ok(l.T, err)
	case <-time.After(10 * time.Second):
		l.Error("the mount hangs")
	}
}
