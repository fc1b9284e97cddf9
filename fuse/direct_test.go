package fuse

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// directly is a new file that the kernel writes by itself.
type directly struct {
	*lending
	name string
	w    *os.File
}

func (l *lending) create(name string, flags int) *directly {
	l.Helper()
	w, err := os.OpenFile(filepath.Join(l.here, name), os.O_CREATE|os.O_WRONLY|flags, 0o644)
	ok(l.T, err)
	l.Cleanup(func() { _ = w.Close() })
	return &directly{l, name, w}
}

func (d *directly) path() string { return filepath.Join(d.here, d.name) }

func (d *directly) put(text string, at int64) {
	d.Helper()
	_, err := d.w.WriteAt([]byte(text), at)
	ok(d.T, err)
}

// shows fails unless this mount and the other one have such content.
func (d *directly) shows(here, there string) {
	d.Helper()
	d.has(d.path(), []byte(here))
	d.has(filepath.Join(d.there, d.name), []byte(there))
}

// TestDirect: no write is lost or seen late, though the mount's process hears of none.
func TestDirect(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], Options{PassWrites: true, StagingBytes: 8 << 20})
	there := mount(t, c[1], Options{})
	for name, test := range map[string]func(*directly){
		"unasked": writtenUnasked, "in place": overwrittenAtOnce, "while sent": writtenWhileSent, "appenders": appendedByMany,
		"cut": cutBetween, "dated": datedAfter, "mapped": mappedBeside, "moved": movedUnder, "elsewhere": writtenInTurns,
		"too much": beyondStaging, "refused": refusedAtClose, "set aside": writtenInVain, "synced": syncedEach, "set-ID": writtenWithoutPrivilege,
	} {
		t.Run(name, func(t *testing.T) {
			l := &lending{t, f, c[1], here, there}
			d := l.create(name, 0)
			if !l.lent(name) {
				t.Fatal("the kernel does not write it by itself")
			}
			test(d)
		})
		(&lending{T: t}).until("all is given back after "+name, func() bool { return f.staging.used.Load() == 0 && len(f.loans.nodes()) == 0 })
	}
}

func writtenUnasked(d *directly) {
	say(d.T, d.w, "first")
	c := &d.node(d.name).content
	c.mu.Lock() // a request would wait for ever
	say(d.T, d.w, " second")
	c.mu.Unlock()
	d.shows("first second", "")
	ok(d.T, d.w.Close())
	d.shows("first second", "first second")
}

// overwrittenAtOnce: neither the length nor, within a tick of the kernel's clock, the time would tell.
func overwrittenAtOnce(d *directly) {
	for i := range 10 {
		d.put(fmt.Sprint(i), 0)
		ok(d.T, d.w.Sync())
		d.shows(fmt.Sprint(i), fmt.Sprint(i))
	}
	before := d.node(d.name).content.last().Version
	if ok(d.T, d.w.Close()); d.node(d.name).content.last().Version != before {
		d.Error("it is sent again without a change")
	}
}

// writtenWhileSent: each close of a copy of the descriptor sends, and the writer does not wait for that.
func writtenWhileSent(d *directly) {
	want, closed := make([]byte, 3<<20), make(chan struct{})
	d.put(string(want), 0)
	go func() {
		defer close(closed)
		for range 5 {
			if fd, err := unix.Dup(int(d.w.Fd())); err != nil || unix.Close(fd) != nil {
				d.Error("a copy cannot be closed")
			}
		}
	}()
	for i, more := 0, true; more; i++ {
		at := i * 700_001 % (len(want) - 20)
		copy(want[at:], fmt.Sprint(i))
		d.put(fmt.Sprint(i), int64(at))
		select {
		case <-closed:
			more = false
		default:
		}
	}
	ok(d.T, d.w.Close())
	d.shows(string(want), string(want))
}

// appendedByMany: some append by the kernel and some by the mount's process.
func appendedByMany(d *directly) {
	const lines = 40
	var writers sync.WaitGroup
	for i, flags := range []int{os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_SYNC} {
		w := d.open(d.name, flags|os.O_APPEND)
		writers.Go(func() {
			for range lines {
				if _, err := fmt.Fprintln(w, i); err != nil {
					d.Error(err)
				}
			}
		})
	}
	writers.Wait()
	ok(d.T, d.w.Close())
	got, err := os.ReadFile(filepath.Join(d.there, d.name))
	for i := range 3 {
		if n := strings.Count(string(got), fmt.Sprintln(i)); n != lines {
			d.Errorf("%d lines of writer %d: %v", n, i, err)
		}
	}
}

func cutBetween(d *directly) {
	say(d.T, d.w, "long text")
	ok(d.T, d.w.Truncate(4))
	d.put("!", 5)
	if end, err := d.w.Seek(0, unix.SEEK_HOLE); end != 6 {
		d.Errorf("it ends at %d: %v", end, err)
	}
	ok(d.T, unix.Fallocate(int(d.w.Fd()), 0, 0, 7), d.w.Close())
	d.shows("long\x00!\x00", "long\x00!\x00")
}

// datedAfter is what tar and cp -p do.
func datedAfter(d *directly) {
	then := time.Unix(1e9, 0)
	say(d.T, d.w, "old")
	ok(d.T, os.Chtimes(d.path(), then, then), d.w.Chmod(0o400), d.w.Close())
	s, err := os.Stat(filepath.Join(d.there, d.name))
	if ok(d.T, err); !s.ModTime().Equal(then) || s.Mode() != 0o400 || s.Size() != 3 {
		d.Errorf("%d bytes of %v with mode %v", s.Size(), s.ModTime(), s.Mode())
	}
}

func mappedBeside(d *directly) {
	say(d.T, d.w, "....")
	mapped, err := unix.Mmap(int(d.open(d.name, os.O_RDWR).Fd()), 0, 4, unix.PROT_WRITE, unix.MAP_SHARED)
	ok(d.T, err)
	defer unix.Munmap(mapped)
	for _, text := range []string{"one.", "two."} {
		copy(mapped, text)
		ok(d.T, d.w.Sync())
		d.shows(text, text)
	}
}

func movedUnder(d *directly) {
	say(d.T, d.w, "one")
	ok(d.T, os.Rename(d.path(), d.path()+"2"))
	d.name += "2"
	ok(d.T, d.w.Sync())
	d.shows("one", "one")
	reader := d.open(d.name, os.O_RDONLY)
	ok(d.T, os.Remove(d.path()))
	say(d.T, d.w, "two")
	ok(d.T, d.w.Close())
	d.reads("its reader", reader, []byte("onetwo"))
	_, err := os.Stat(d.path())
	wantErr(d.T, "stat", err, unix.ENOENT)
}

// writtenInTurns: two mounts append under a lock.
func writtenInTurns(d *directly) {
	ours, theirs := d.open(d.name, os.O_WRONLY|os.O_APPEND), both(d.T, filepath.Join(d.there, d.name), os.O_APPEND)
	for i, w := range []*os.File{ours, theirs, ours, theirs, ours} {
		ok(d.T, unix.Flock(int(w.Fd()), unix.LOCK_EX))
		say(d.T, w, fmt.Sprint(i))
		ok(d.T, unix.Flock(int(w.Fd()), unix.LOCK_UN))
	}
	ok(d.T, ours.Close(), theirs.Close())
	d.shows("01234", "01234")
}

// beyondStaging: what could not be refused arrives, and others are refused meanwhile.
func beyondStaging(d *directly) {
	want := strings.Repeat("x", 9<<20)
	say(d.T, d.w, want)
	d.shows(want, "")
	_, err := d.create("one more", 0).w.WriteString("x")
	wantErr(d.T, "write", err, unix.ENOSPC)
	ok(d.T, d.w.Close())
	d.has(filepath.Join(d.there, d.name), []byte(want))
}

// refusedAtClose: the copy has no name, and gets one for people.
func refusedAtClose(d *directly) {
	say(d.T, d.w, "ours")
	put(d.T, filepath.Join(d.there, "next"), "theirs")
	ok(d.T, os.Rename(filepath.Join(d.there, "next"), filepath.Join(d.there, d.name)))
	wantErr(d.T, "close", d.w.Close(), unix.ESTALE)
	d.until("it is kept", func() bool {
		kept, _ := filepath.Glob(d.f.staging.dir + "/unsent-*-refused.*")
		got, _ := os.ReadFile(strings.Join(kept, ""))
		return bytes.Equal(got, []byte("ours"))
	})
	d.shows("theirs", "theirs")
}

// writtenInVain: as after a lost lock. The kernel cannot be stopped, so that close has to tell.
func writtenInVain(d *directly) {
	say(d.T, d.w, "before")
	c := &d.node(d.name).content
	c.mu.Lock()
	c.setAside(d.f)
	c.mu.Unlock()
	say(d.T, d.w, "after")
	wantErr(d.T, "close", d.w.Close(), unix.EIO)
	d.shows("", "")
}

func syncedEach(d *directly) {
	say(d.T, d.open(d.name, os.O_WRONLY|os.O_SYNC), "safe")
	d.shows("safe", "safe")
	first := d.create("synced first", unix.O_DSYNC)
	say(d.T, first.w, "safe")
	first.shows("safe", "safe")
}

// writtenWithoutPrivilege: root's writes leave the bits that lend rights, and anybody else's take them.
func writtenWithoutPrivilege(d *directly) {
	has := func(want os.FileMode) {
		ok(d.T, d.w.Sync())
		s, err := d.w.Stat()
		if ok(d.T, err); s.Mode() != want {
			d.Errorf("mode %v, want %v", s.Mode(), want)
		}
	}
	ok(d.T, d.w.Chmod(os.ModeSetuid|0o777))
	say(d.T, d.w, "root's")
	has(os.ModeSetuid | 0o777)
	wrote := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with it
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &make([]unix.CapUserData, 2)[0])
		if err == nil {
			_, err = d.w.WriteString("anybody's")
		}
		wrote <- err
	}()
	ok(d.T, <-wrote)
	has(0o777)
}

// directLocksEnd is a case of TestResumed: what the kernel writes for who has lost his lock, before the death or after it, is not sent.
func directLocksEnd(m *mortal) {
	l := &lending{T: m.T, here: m.Point}
	before, after := l.create("before", 0), l.create("after", 0)
	for _, d := range []*directly{before, after} {
		d.put("old", 0)
		ok(m.T, unix.Flock(int(d.w.Fd()), unix.LOCK_EX), d.w.Sync())
	}
	before.put("new", 0)
	m.kill()
	after.put("new", 0)
	for _, d := range []*directly{before, after} {
		wantErr(m.T, "close", d.w.Close(), unix.EIO)
		m.until("it is kept for people", func() bool {
			kept, _ := filepath.Glob(m.Staging + "/unsent-*-" + d.name + ".*")
			return len(kept) == 1
		})
		m.sent(d.name, "old")
	}
}

// directGoesOn is a case of TestResumed: the process dies without having seen the writes.
func directGoesOn(m *mortal) {
	d := (&lending{T: m.T, here: m.Point}).create("f", 0)
	for _, text := range []string{"one", "two", "longer"} {
		d.put(text, 0)
		m.kill()
		ok(m.T, d.w.Sync())
		m.sent("f", text)
	}
	if m.order("loans") != 1 {
		m.Error("the kernel does not write it by itself")
	}
}
