package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
)

func (m *mortal) at(name string) string { return filepath.Join(m.Point, name) }

func (m *mortal) until(what string, is func() bool) {
	m.Helper()
	(&lending{T: m.T}).until(what, is)
}

func (m *mortal) reader(name string) *os.File {
	m.Helper()
	return (&lending{T: m.T, here: m.Point}).open(name, os.O_RDONLY)
}

// reads asks the mount, and not the kernel's pages.
func (m *mortal) reads(f *os.File, want string) {
	m.Helper()
	ok(m.T, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	(&lending{T: m.T}).reads(filepath.Base(f.Name()), f, []byte(want))
}

func (m *mortal) sent(name, want string) {
	m.Helper()
	(&fileSystem{c: m.c, o: Options{Root: m.Root}}).sent(m.T, name, want)
}

// TestResumed: what programs have of a mount when its process is killed.
func TestResumed(t *testing.T) {
	c, masters := clusterOf(t, 1, 1)
	for name, test := range map[string]struct {
		plan keptPlan
		run  func(*mortal)
	}{
		"files": {run: filesGoOn}, "directories": {run: directoriesGoOn}, "locks": {run: locksEnd},
		"stuck": {run: killedInNotify},
		"void":  {run: mountedAnew}, "storm": {run: killedAtWork}, "large writes": {run: killedInCopy},
		"versions": {run: versionsStay},
		"dataset":  {keptPlan{Profile: Dataset}, versionsStay}, "loans": {keptPlan{Lends: true}, loansGoOn},
		"passthrough storm": {keptPlan{Lends: true}, killedAtWork},
	} {
		t.Run(name, func(t *testing.T) {
			test.plan.Masters = masters
			test.run(mountMortal(t, c[0], test.plan))
		})
	}
}

// filesGoOn: what was written and not sent is all there, of files with a name and without, and
// nobody else sees it before it is closed.
func filesGoOn(m *mortal) {
	t := m.T
	put(t, m.at("read"), "to be read")
	put(t, m.at("removed"), "has no name")
	reader, removed := m.reader("read"), m.reader("removed")
	writers := []*os.File{
		both(t, m.at("w"), os.O_CREATE), both(t, m.at("a"), os.O_CREATE|os.O_APPEND), both(t, m.Point, unix.O_TMPFILE),
	}
	ok(t, os.Remove(m.at("removed")), os.Rename(m.at("w"), m.at("moved")))
	for i := 1; i <= 3; i++ {
		for _, w := range writers {
			say(t, w, "more")
		}
		m.kill()
		m.reads(reader, "to be read")
		m.reads(removed, "has no name")
		for _, w := range writers {
			m.reads(w, strings.Repeat("more", i))
		}
		m.sent("moved", "")
	}
	ok(t, unix.Linkat(int(writers[2].Fd()), "", unix.AT_FDCWD, m.at("named"), unix.AT_EMPTY_PATH))
	for i, name := range []string{"moved", "a", "named"} {
		ok(t, writers[i].Close())
		m.sent(name, "moremoremore")
	}
}

// directoriesGoOn: who removes what he lists, in a directory that was renamed, misses nothing.
func directoriesGoOn(m *mortal) {
	const files = 120
	ok(m.T, os.MkdirAll(m.at("a/d"), 0o755))
	for i := range files {
		ok(m.T, os.Symlink("x", m.at(fmt.Sprintf("a/d/%0200d", i))))
	}
	dir := m.reader("a/d")
	ok(m.T, os.Rename(m.at("a"), m.at("b")))
	for i := range files {
		names, err := dir.Readdirnames(1)
		ok(m.T, err)
		ok(m.T, unix.Unlinkat(int(dir.Fd()), names[0], 0))
		if i == files/2 {
			m.kill()
		}
	}
	ok(m.T, os.Remove(m.at("b/d")))
}

// locksEnd: who had a lock hears that it is lost, and what he wrote under it is kept for people.
// Who had given his back goes on.
func locksEnd(m *mortal) {
	t := m.T
	put(t, m.at("held"), "old")
	put(t, m.at("free"), "old")
	held, free := openFile(t, m.at("held")), openFile(t, m.at("free"))
	ok(t, unix.Flock(int(held.Fd()), unix.LOCK_EX), setLock(free, unix.F_SETLK, unix.F_WRLCK, 1, 1),
		setLock(free, unix.F_SETLK, unix.F_UNLCK, 0, 0))
	say(t, held, "new")
	m.kill()
	_, err := held.WriteString("more")
	wantErr(t, "write", err, unix.EIO)
	wantErr(t, "close", held.Close(), unix.EIO)
	holds(t, m.at("held"), "old")
	if kept, _ := filepath.Glob(m.Staging + "/unsent-*"); len(kept) != 1 {
		t.Errorf("kept for people: %v", kept)
	}
	say(t, free, "new")
	ok(t, free.Close())
	m.sent("free", "new")
}

// killedInNotify: the process cannot end, since a thread of it waits for a directory that is locked
// for a request which it has taken.
func killedInNotify(m *mortal) {
	put(m.T, m.at("f"), "")
	m.order("hang")
	removed := make(chan error, 1)
	go func() { removed <- unix.Unlink(m.at("f")) }()
	m.order("notify")
	waits := 0
	m.until("a thread waits", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", m.pid))
		for _, thread := range threads {
			if text, _ := os.ReadFile(thread); bytes.Contains(text, []byte(") D ")) {
				waits++
			}
		}
		return waits > 5
	})
	m.kill()
	ok(m.T, <-removed)
}

// mountedAnew: without a whole ledger descriptors fail, and the mount point serves.
func mountedAnew(m *mortal) {
	put(m.T, m.at("f"), "closed")
	f := openFile(m.T, m.at("f"))
	m.order("void")
	m.kill()
	_, err := f.WriteString("x")
	wantErr(m.T, "write", err, unix.ENOTCONN)
	f = openFile(m.T, m.at("f"))
	m.kill()
	m.reads(f, "closed")
}

// versionsStay: who has bytes of one version gets none of the next from a successor (INV-5).
func versionsStay(m *mortal) {
	first := patterned(1, 1, 100_000)
	for _, name := range []string{"same", "changed"} {
		ok(m.T, m.c.WriteFile(m.Context(), string(m.Root.Join(name)), first))
	}
	same, changed := m.reader("same"), m.reader("changed")
	m.reads(changed, string(first))
	m.kill()
	m.reads(same, string(first))
	ok(m.T, m.c.WriteFile(m.Context(), string(m.Root.Join("next")), patterned(1, 2, len(first))),
		m.c.Rename(m.Context(), string(m.Root.Join("next")), string(m.Root.Join("changed"))))
	ok(m.T, unix.Fadvise(int(changed.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := io.ReadAll(changed); !bytes.HasPrefix(first, got) || err != nil && !errors.Is(err, unix.ESTALE) {
		m.Errorf("read %.16q: %v", got, err)
	}
}

// loansGoOn: a file that the kernel reads by itself is opened again, taken over, and written by
// calls and by a map, with a death between each two.
func loansGoOn(m *mortal) {
	t, want := m.T, strings.Repeat("lent", 1<<10)
	put(t, m.at("f"), want)
	var reader *os.File
	m.until("it is lent", func() bool {
		reader = m.reader("f")
		return m.order("loans") == 1 || reader.Close() != nil
	})
	m.kill()
	holds(t, m.at("f"), want)
	writer := both(t, m.at("f"), os.O_APPEND)
	say(t, writer, "tail")
	m.kill()
	m.reads(reader, want+"tail")
	ok(t, writer.Sync())
	m.sent("f", want+"tail")
	mapped, err := unix.Mmap(int(writer.Fd()), 0, 4, unix.PROT_WRITE, unix.MAP_SHARED)
	ok(t, err)
	copy(mapped, "head")
	want = "head" + want[4:] + "tail"
	m.kill()
	ok(t, unix.Munmap(mapped), writer.Sync())
	m.sent("f", want)
	want = strings.Repeat("next", 1<<10)
	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte(want), client.WithOverwrite()))
	holds(t, m.at("f"), want)
	m.order("tear")
	m.kill()
	m.reads(reader, want)
}

// killedAtWork: programs that never rest meet no error, and nothing that they do happens twice.
func killedAtWork(m *mortal) {
	const deaths = 20
	var programs sync.WaitGroup
	var stop atomic.Bool
	var turns atomic.Int64
	end := func() { stop.Store(true); programs.Wait() }
	defer end()
	repeat := func(do func(i int) error) {
		programs.Go(func() {
			for i := 0; !stop.Load(); i++ {
				if err := do(i); err != nil {
					m.Error(err)
					stop.Store(true)
				}
			}
		})
	}
	log, lines := both(m.T, m.at("log"), os.O_CREATE|os.O_APPEND), &strings.Builder{}
	repeat(func(i int) error {
		_, err := fmt.Fprintln(io.MultiWriter(log, lines), i)
		return err
	})
	for p := range 3 {
		repeat(func(i int) error {
			defer turns.Add(1)
			return lifeOfFile(m.at(fmt.Sprintf("%d-%d", p, i)), patterned(p, i, 50_000))
		})
	}
	for range deaths {
		before := turns.Load()
		m.until("programs go on", func() bool { return turns.Load() > before+1 || stop.Load() })
		m.kill()
	}
	end()
	m.reads(log, lines.String())
}

// killedInCopy: the kernel is copying a write into a young process, whose memory is new, when that
// is killed.
func killedInCopy(m *mortal) {
	const deaths = 50
	var programs sync.WaitGroup
	var stop atomic.Bool
	defer programs.Wait()
	defer stop.Store(true)
	for p := range 6 {
		f, content := both(m.T, m.at(fmt.Sprint(p)), os.O_CREATE), patterned(p, 0, maxTransfer)
		programs.Go(func() {
			for !stop.Load() {
				if _, err := f.WriteAt(content, 0); err != nil {
					m.Error(err)
					return
				}
			}
		})
	}
	for range deaths {
		m.kill()
	}
}

// lifeOfFile is calls of which each fails if it, or the one before, happens twice or not at all.
func lifeOfFile(dir string, content []byte) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(dir+"/a", os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o444)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, os.Rename(dir+"/a", dir+"/b"), f.Close(), os.Link(dir+"/b", dir+"/c")); err != nil {
		return err
	}
	if got, err := os.ReadFile(dir + "/c"); err != nil || !bytes.Equal(got, content) {
		return fmt.Errorf("%s has %d other bytes: %w", dir, len(got), err)
	}
	return errors.Join(os.Remove(dir+"/c"), os.Remove(dir+"/b"), os.Remove(dir))
}
