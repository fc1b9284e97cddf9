package fuse

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	processes "github.com/forebay/forebay/system/node"
)

// lendAll has the kernel read every file by itself that may be: it is compared when it is opened,
// in place of when it was read.
func lendAll(o Options) Options {
	o.minLent = 1
	o.prepare = func(f *fileSystem, _ *node, s *dfs.FileStatus) { compare(f.c, s, f.checksOf(s)) }
	return o
}

// compare reads a file until all of it was compared, if it can be.
func compare(c *client.Client, s *dfs.FileStatus, checks *fuseclient.VerifiedSet) {
	for i := 0; i < 10 && checks != nil; i++ {
		if _, _, whole := checks.Whole(); whole {
			return
		}
		if file, err := c.OpenStatus(context.Background(), s, client.WithThisVersion(),
			fuseclient.WithVerifiedSet(checks)); err == nil {
			_, _ = io.Copy(io.Discard, file)
			_ = file.Close()
		}
		time.Sleep(5 * time.Millisecond) // files that were changed a moment ago do not count
	}
}

// mountLending is mount for tests of what the kernel reads by itself.
func mountLending(t testing.TB, c *client.Client, o Options) (string, *fileSystem) {
	t.Helper()
	var made *fileSystem
	o.made = func(f *fileSystem) { made = f }
	point := mount(t, c, o)
	if !made.loans.on.Load() {
		t.Skip("the kernel reads no file by itself here")
	}
	return point, made
}

// lending is a directory of a mount whose kernel reads by itself, and the same one on another mount
// of the machine.
type lending struct {
	*testing.T
	f           *fileSystem
	c           *client.Client // the other mount's
	here, there string
}

// write makes a file of some pages, and opens it to read: the kernel does so by itself.
func (l *lending) write(name, pattern string) (content []byte, reader *os.File) {
	l.Helper()
	content = bytes.Repeat([]byte(pattern), 3<<20/len(pattern))
	ok(l.T, os.WriteFile(filepath.Join(l.here, name), content, 0o644))
	l.until(name+" is lent", func() bool { // the worker may be busy with it, or the mount with other files
		reader = l.open(name, os.O_RDONLY)
		if l.lent(name) {
			return true
		}
		l.f.loans.mu.Lock()
		clear(l.f.loans.refused)
		l.f.loans.mu.Unlock()
		ok(l.T, reader.Close())
		return false
	})
	return content, reader
}

func (l *lending) open(name string, flags int) *os.File {
	l.Helper()
	f, err := os.OpenFile(filepath.Join(l.here, name), flags, 0)
	ok(l.T, err)
	l.Cleanup(func() { _ = f.Close() })
	return f
}

func (l *lending) node(name string) *node { return l.f.tree.at(rootNode, name) }

func (l *lending) lent(name string) bool {
	n := l.node(name)
	n.content.mu.Lock()
	defer n.content.mu.Unlock()
	return n.content.loan != nil
}

// reads fails unless the whole file has that content for who has it open.
func (l *lending) reads(who string, f *os.File, want []byte) {
	l.Helper()
	got, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30))
	if err != nil || !bytes.Equal(got, want) {
		at := 0
		for at < min(len(got), len(want)) && got[at] == want[at] {
			at++
		}
		l.Errorf("%s has %d bytes, which differ from the %d at %d: %v", who, len(got), len(want), at, err)
	}
}

// has fails unless a path holds that content.
func (l *lending) has(path string, want []byte) {
	l.Helper()
	f, err := os.Open(path)
	ok(l.T, err)
	defer f.Close()
	l.reads(path, f, want)
	if s, err := f.Stat(); err != nil || s.Size() != int64(len(want)) {
		l.Errorf("%s is said to have %d bytes: %v", path, s.Size(), err)
	}
}

// until waits for what the kernel or the cluster does by itself.
func (l *lending) until(what string, is func() bool) {
	l.Helper()
	for end := time.Now().Add(20 * time.Second); !is(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			l.Fatalf("%s: not within 20 seconds", what)
		}
	}
}

// closed waits until the kernel has told that nobody has a file open.
func (l *lending) closed(name string) {
	l.Helper()
	c := &l.node(name).content
	l.until(name+" is closed", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.handles == 0
	})
}

// recalled looks whether the loan of a file that is closed can end.
func (l *lending) recalled(name string) {
	l.Helper()
	l.closed(name)
	l.f.recallLoan(l.node(name), time.Now().Add(time.Hour))
}

// given waits for the end of the loan of a file that nobody has open.
func (l *lending) given(name string) {
	l.Helper()
	l.until("the loan of "+name+" ends", func() bool {
		l.f.recallLoan(l.node(name), time.Now().Add(time.Hour))
		return !l.lent(name)
	})
}

// TestLent: whatever happens to a file that the kernel reads by itself, programs read what they
// would on a local disk.
func TestLent(t *testing.T) {
	o := lendAll(Options{})
	c, _ := clusterOf(t, 1, 2)
	here, f := mountLending(t, c[0], o)
	there, _ := mountLending(t, c[1], o)
	for name, test := range map[string]func(l *lending){
		"appended to":        appendedTo,
		"cut":                cutUnder,
		"written in place":   writtenInPlace,
		"written by a map":   writtenByMap,
		"mapped and closed":  mappedAndClosed,
		"removed":            removedUnder,
		"removed elsewhere":  removedElsewhere,
		"replaced":           replacedUnder,
		"freed":              freedUnder,
		"written elsewhere":  writtenElsewhere,
		"two mounts":         readByTwo,
		"locked":             lockedUnder,
		"descriptors":        descriptorsOf,
		"reopened by number": reopenedByNumber,
	} {
		t.Run(name, func(t *testing.T) { test(&lending{t, f, c[1], here, there}) })
	}
}

// appendedTo: who follows a log sees each line at once.
func appendedTo(l *lending) {
	want, reader := l.write("log", "line\n")
	for range 3 {
		w := l.open("log", os.O_WRONLY|os.O_APPEND)
		for _, line := range []string{"more\n", "and more\n"} {
			say(l.T, w, line)
			want = append(want, line...)
			l.reads("the follower", reader, want)
			if s, err := reader.Stat(); err != nil || s.Size() != int64(len(want)) {
				l.Errorf("it is said to have %d bytes of %d: %v", s.Size(), len(want), err)
			}
		}
		ok(l.T, w.Close())
		l.has(l.here+"/log", want)
		l.has(l.there+"/log", want)
	}
}

func cutUnder(l *lending) {
	want, reader := l.write("cut", "0123456789abcdef")
	ok(l.T, os.Truncate(l.here+"/cut", 5000))
	l.reads("the reader", reader, want[:5000])
	l.has(l.there+"/cut", want[:5000])
	ok(l.T, os.WriteFile(l.here+"/cut", []byte("anew"), 0)) // by O_TRUNC
	l.reads("the reader", reader, []byte("anew"))
	l.has(l.there+"/cut", []byte("anew"))
	ok(l.T, os.Truncate(l.here+"/cut", 10))
	l.reads("the reader", reader, []byte("anew\x00\x00\x00\x00\x00\x00"))
	l.has(l.there+"/cut", []byte("anew\x00\x00\x00\x00\x00\x00"))
}

func writtenInPlace(l *lending) {
	want, reader := l.write("db", "0123456789abcdef")
	mapped, err := unix.Mmap(int(reader.Fd()), 0, len(want), unix.PROT_READ, unix.MAP_SHARED)
	ok(l.T, err)
	defer unix.Munmap(mapped)
	w := l.open("db", os.O_RDWR)
	for i, at := range []int64{0, 1 << 20, 2<<20 + 777} {
		text := []byte(strings.Repeat(string(rune('A'+i)), 5000))
		_, err := w.WriteAt(text, at)
		ok(l.T, err)
		copy(want[at:], text)
		l.reads("the reader", reader, want)
		l.reads("the writer", w, want)
		if !bytes.Equal(mapped, want) {
			l.Error("who has mapped it sees something else")
		}
	}
	ok(l.T, w.Sync())
	l.has(l.there+"/db", want)
}

// writtenByMap: what is written through a map after all have closed the file is sent as well.
func writtenByMap(l *lending) {
	want, reader := l.write("map", "0123456789abcdef")
	w := l.open("map", os.O_RDWR)
	mapped, err := unix.Mmap(int(w.Fd()), 0, len(want), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	ok(l.T, err)
	for i, after := range []func() error{w.Sync, w.Close, reader.Close} {
		text := strings.Repeat(string(rune('A'+i)), 5000)
		copy(mapped[i<<20:], text)
		copy(want[i<<20:], text)
		l.has(l.here+"/map", want)
		ok(l.T, after())
		if i < 2 {
			l.has(l.there+"/map", want)
		}
	}
	copy(mapped[100:], "the last word")
	copy(want[100:], "the last word")
	ok(l.T, unix.Munmap(mapped))
	l.has(l.here+"/map", want)
	l.until("other mounts see it", func() bool {
		got, err := os.ReadFile(l.there + "/map")
		return err == nil && bytes.Equal(got, want)
	})
}

// mappedAndClosed: the kernel tells nobody that a map is there, and the worker keeps its bytes all
// the same.
func mappedAndClosed(l *lending) {
	want, reader := l.write("library", "0123456789abcdef")
	mapped, err := unix.Mmap(int(reader.Fd()), 0, len(want), unix.PROT_READ, unix.MAP_SHARED)
	ok(l.T, err, reader.Close())
	l.recalled("library")
	_, err = l.c.Free(l.Context(), "/library", false, false)
	ok(l.T, err)
	if _, err := os.Stat(l.here + "/library"); err != nil || !bytes.Equal(mapped, want) {
		l.Errorf("the map has changed: %v", err)
	}
	w := l.open("library", os.O_WRONLY)
	say(l.T, w, "written")
	copy(want, "written")
	if !bytes.Equal(mapped, want) {
		l.Error("the map does not show what was written")
	}
	ok(l.T, w.Close())
	l.recalled("library")
	if !l.lent("library") {
		l.Error("the loan ended while the file was mapped")
	}
	ok(l.T, unix.Munmap(mapped))
	l.given("library")
	l.has(l.here+"/library", want)
}

func removedUnder(l *lending) {
	want, reader := l.write("gone", "0123456789abcdef")
	ok(l.T, os.Remove(l.here+"/gone"))
	_, err := l.c.Stat(l.Context(), "/gone")
	if err == nil {
		l.Error("it is still there")
	}
	ok(l.T, os.WriteFile(l.here+"/gone", []byte("another"), 0o644))
	l.reads("the reader", reader, want)
	l.has(l.here+"/gone", []byte("another"))
}

func removedElsewhere(l *lending) {
	want, reader := l.write("taken", "0123456789abcdef")
	ok(l.T, os.Remove(l.there+"/taken"))
	l.reads("the reader", reader, want)
	ok(l.T, os.WriteFile(l.there+"/taken", []byte("another"), 0o644))
	l.reads("the reader", reader, want)
	l.has(l.here+"/taken", []byte("another"))
}

func replacedUnder(l *lending) {
	want, reader := l.write("old", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.here+"/new", []byte("another"), 0o644), os.Rename(l.here+"/new", l.here+"/old"))
	l.reads("the reader", reader, want)
	l.has(l.here+"/old", []byte("another"))
}

// freedUnder: `forebay fs free` takes a worker's copy away from the cluster and not from who reads
// it.
func freedUnder(l *lending) {
	want, reader := l.write("free", "0123456789abcdef")
	_, err := l.c.Free(l.Context(), "/free", false, false)
	ok(l.T, err)
	l.has(l.there+"/free", want) // which has the worker fetch it anew
	l.reads("the reader", reader, want)
	l.has(l.here+"/free", want)
	w := l.open("free", os.O_WRONLY)
	say(l.T, w, "written")
	l.has(l.there+"/free", want) // of the version before
	copy(want, "written")
	l.reads("the reader", reader, want)
	ok(l.T, w.Close())
	l.has(l.there+"/free", want)
}

// writtenElsewhere: who had the file open keeps it; who opens it now gets what is there now.
func writtenElsewhere(l *lending) {
	want, reader := l.write("shared", "0123456789abcdef")
	for i := range 3 {
		text := bytes.Repeat([]byte{byte('A' + i)}, 2<<20+i)
		ok(l.T, os.WriteFile(l.there+"/shared", text, 0))
		l.has(l.here+"/shared", text)
		l.reads("the reader", reader, want)
		if s, err := reader.Stat(); err != nil || s.Size() != int64(len(want)) {
			l.Errorf("the reader is told of %d bytes: %v", s.Size(), err)
		}
		ok(l.T, os.Chmod(l.here+"/shared", 0o600), reader.Chmod(0o640))
		if s, err := l.c.Stat(l.Context(), "/shared"); err != nil || s.Mode != 0o640 {
			l.Errorf("its mode is %v: %v", s, err)
		}
	}
	ok(l.T, os.WriteFile(l.there+"/shared", []byte("short"), 0), os.Truncate(l.here+"/shared", 2))
	l.has(l.there+"/shared", []byte("sh"))
	l.reads("the reader", reader, want)
}

// readByTwo: only one of them can lend a file, and the other one never sees what is being written
// there.
func readByTwo(l *lending) {
	want, reader := l.write("both", "0123456789abcdef")
	other, err := os.Open(l.there + "/both")
	ok(l.T, err)
	defer other.Close()
	l.reads("the other mount", other, want)
	w := l.open("both", os.O_WRONLY)
	say(l.T, w, "written")
	l.has(l.there+"/both", want)
	l.reads("the other mount", other, want)
	copy(want, "written")
	l.reads("the reader", reader, want)
	ok(l.T, w.Close())
	l.has(l.there+"/both", want)
}

// lockedUnder: who gets a lock after another mount had it reads what was written under that one, by
// the descriptor that it has.
func lockedUnder(l *lending) {
	_, reader := l.write("locked", "0123456789abcdef")
	for i, length := range []int{2 << 20, 4 << 20, 100} {
		text := bytes.Repeat([]byte{byte('A' + i)}, length)
		other, err := os.OpenFile(l.there+"/locked", os.O_RDWR, 0)
		ok(l.T, err, unix.Flock(int(other.Fd()), unix.LOCK_EX), other.Truncate(0))
		_, err = other.Write(text)
		ok(l.T, err, unix.Flock(int(other.Fd()), unix.LOCK_UN))
		ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
		l.reads("who has the lock", reader, text)
		ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_UN), other.Close())
	}
}

// descriptorsOf: a mount has no more files open when all is over.
func descriptorsOf(l *lending) {
	open := func() int {
		names, err := os.ReadDir("/proc/self/fd")
		ok(l.T, err)
		n := 0
		for _, name := range names {
			if to, _ := os.Readlink("/proc/self/fd/" + name.Name()); strings.Contains(to, ".data") {
				n++
			}
		}
		return n
	}
	_, reader := l.write("once", "0123456789abcdef") // the worker keeps its own files open
	ok(l.T, reader.Close())
	l.given("once")
	before := open()
	_, reader = l.write("one", "0123456789abcdef")
	_, written := l.write("two", "0123456789abcdef")
	w := l.open("two", os.O_RDWR)
	say(l.T, w, "written")
	ok(l.T, w.Close(), reader.Close(), written.Close())
	l.given("one")
	l.given("two")
	ok(l.T, os.Remove(l.here+"/one"), os.Remove(l.here+"/two"))
	l.until("the descriptors are closed", func() bool { return open() <= before })
	if used := l.f.staging.used.Load(); used != 0 && len(l.f.loans.nodes()) == 0 {
		l.Errorf("%d bytes of the staging folder are used by nobody", used)
	}
}

// reopenedByNumber: /proc/self/fd leads to what is open, and not to what has its name.
func reopenedByNumber(l *lending) {
	want, reader := l.write("number", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.there+"/number", []byte("another"), 0))
	number := fmt.Sprintf("/proc/self/fd/%d", reader.Fd())
	for range 2 {
		f, err := os.Open(number)
		ok(l.T, err)
		l.reads("who opens it again", f, want)
		ok(l.T, f.Close())
	}
	l.has(l.here+"/number", []byte("another"))
	ok(l.T, os.Remove(l.here+"/number"))
	f, err := os.Open(number)
	ok(l.T, err)
	l.reads("who opens it again", f, want)
	ok(l.T, f.Close())
}

// TestLentWithoutCluster: who reads a file of a worker's past everybody goes on when nobody is
// left, and nothing of it is kept open in the end.
func TestLentWithoutCluster(t *testing.T) {
	port, err := hosttest.FreePorts(portsOfCluster)
	ok(t, err)
	cl, err := processes.StartCluster(host.NewReal(),
		processes.UpConfig{Dir: t.TempDir(), Masters: 1, Workers: 1, Port: port, Capacity: "512MiB"})
	ok(t, err)
	ok(t, cl.Ready(t.Context()))
	c, err := client.New(client.Config{
		Host: host.NewReal(), Masters: cl.Masters(), Identity: dfs.Identity{User: "root"}, Timeout: time.Second,
	})
	ok(t, err)
	t.Cleanup(func() { _ = c.Close() })
	here, f := mountLending(t, c, lendAll(Options{}))
	l := &lending{T: t, f: f, c: c, here: here}
	want, reader := l.write("f", "0123456789abcdef")
	ok(t, cl.Stop(t.Context()))
	l.reads("the reader", reader, want)
	ok(t, reader.Close())
	l.given("f")
}

// TestPassthroughAllSizes checks that files of any size above the threshold use passthrough once
// they have been verified, and that a cache file that changed afterwards is not used.
func TestPassthroughAllSizes(t *testing.T) {
	c := cluster(t)
	here, f := mountLending(t, c, Options{minLent: 1000})
	l := &lending{T: t, f: f, c: c, here: here}
	for _, size := range []int{999, 1000, 100_000, 5 << 20} {
		name, want := fmt.Sprint(size), patterned(size, 0, size)
		path := filepath.Join(here, name)
		ok(t, c.WriteFile(t.Context(), string(dfs.Root.Join(name)), want, client.WithWriteType(dfs.WriteCacheThrough)))
		read := func() bool {
			drop(t, path)
			l.has(path, want)
			l.closed(name)
			return l.lent(name)
		}
		if size < 1000 {
			if time.Sleep(50 * time.Millisecond); read() || read() {
				t.Error("a file below the threshold uses passthrough")
			}
			continue
		}
		l.until(name+" uses passthrough", read)
		before := c.Stats().BytesRead
		if read(); c.Stats().BytesRead != before {
			t.Errorf("%s: the daemon read a passthrough file", name)
		}
		cacheFile, _, _ := f.checksOf(l.node(name).content.last()).Whole()
		l.given(name)
		damage(t, cacheFile)
		if l.has(path, want); l.lent(name) {
			t.Errorf("%s: a modified cache file is used for passthrough", name)
		}
	}
}
