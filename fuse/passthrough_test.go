//go:build e2e

package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// alwaysPassthrough makes every eligible file use passthrough from its first open.
func alwaysPassthrough(o Options) Options {
	o.PassthroughMinBytes = 1
	o.beforePassthrough = verifyWhole
	return o
}

// verifyWhole reads a file so that the client verifies all of its checksums, which passthrough
// requires. It gives up after ten attempts.
func verifyWhole(c *client.Client, s *dfs.FileStatus, checks *fuseclient.VerifiedSet) {
	for i := 0; i < 10 && checks != nil; i++ {
		path, verified, whole := checks.Whole()
		if info, err := os.Stat(path); whole && err == nil {
			if current, _ := host.StampOf(info); current == verified { // It may have been only partly cached.
				return
			}
		}
		if file, err := c.OpenStatus(context.Background(), s, client.WithThisVersion(),
			fuseclient.WithVerifiedSet(checks)); err == nil {
			_, _ = io.Copy(io.Discard, file)
			_ = file.Close()
		}
		time.Sleep(5 * time.Millisecond) // a recently modified cache file does not count as verified
	}
}

// mountPassthrough is like mount, but skips the test if passthrough is unavailable.
func mountPassthrough(t testing.TB, c *client.Client, o Options) (string, *testFS) {
	t.Helper()
	m := mounted(t, c, o)
	if m.Passthrough() != nil {
		testenv.Missing(t, "passthrough is unavailable")
	}
	return m.point, testFSOf(m)
}

// passthroughTest holds a mount that uses passthrough, and a second mount on the same machine.
type passthroughTest struct {
	*testing.T
	f           *testFS
	c           *client.Client // the second mount's client
	here, there string
}

// write creates a 3 MiB file and opens it for reading with passthrough.
func (l *passthroughTest) write(name, pattern string) (data []byte, reader *os.File) {
	l.Helper()
	data = bytes.Repeat([]byte(pattern), 3<<20/len(pattern))
	ok(l.T, os.WriteFile(filepath.Join(l.here, name), data, 0o644))

	// Retry, because passthrough is refused while the worker is still using the file.
	testenv.Until(l.T, name+" uses passthrough", func() bool {
		reader = l.open(name, os.O_RDONLY)
		if l.usesPassthrough(name) {
			return true
		}
		l.f.m.backingFiles.ClearRetryDelays()
		ok(l.T, reader.Close())
		return false
	})
	return data, reader
}

func (l *passthroughTest) open(name string, flags int) *os.File {
	l.Helper()
	f, err := os.OpenFile(filepath.Join(l.here, name), flags, 0)
	ok(l.T, err)
	l.Cleanup(func() { _ = f.Close() })
	return f
}

func (l *passthroughTest) node(name string) *inode.Node { return l.f.nodeAt(name) }

func (l *passthroughTest) usesPassthrough(name string) bool {
	return l.f.infoOf(l.node(name)).Backing != nil
}

// checkRead fails the test unless the open file holds want.
func (l *passthroughTest) checkRead(who string, f *os.File, want []byte) {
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

// checkFile fails the test unless the path has the content and size of want.
func (l *passthroughTest) checkFile(path string, want []byte) {
	l.Helper()
	f, err := os.Open(path)
	ok(l.T, err)
	defer f.Close()
	l.checkRead(path, f, want)
	if s, err := f.Stat(); err != nil || s.Size() != int64(len(want)) {
		l.Errorf("stat of %s reports %d bytes: %v", path, s.Size(), err)
	}
}

// waitClosed waits until the file has no handles.
func (l *passthroughTest) waitClosed(name string) {
	l.Helper()
	n := l.node(name)
	testenv.Until(l.T, name+" is closed", func() bool { return l.f.infoOf(n).Handles == 0 })
}

// tryRelease makes one attempt to release a closed file's backing file.
func (l *passthroughTest) tryRelease(name string) {
	l.Helper()
	l.waitClosed(name)
	l.f.Files.Of(l.node(name)).ReleaseBackingIfDue(time.Now().Add(time.Hour))
}

// waitReleased waits until a closed file's backing file is released.
func (l *passthroughTest) waitReleased(name string) {
	l.Helper()
	testenv.Until(l.T, "the backing file of "+name+" is released", func() bool {
		l.f.Files.Of(l.node(name)).ReleaseBackingIfDue(time.Now().Add(time.Hour))
		return !l.usesPassthrough(name)
	})
}

// TestPassthrough checks that passthrough files behave as on a local disk while they are changed,
// removed or evicted.
func TestPassthrough(t *testing.T) {
	o := alwaysPassthrough(Options{})
	c, _ := clusterWith(t, withoutPacking, 2)
	here, f := mountPassthrough(t, c[0], o)
	there, _ := mountPassthrough(t, c[1], o)
	for name, test := range map[string]func(l *passthroughTest){
		"appended to":               appendedTo,
		"followed":                  followed,
		"cut":                       truncatedUnder,
		"written in place":          writtenInPlace,
		"written through a mapping": writtenByMap,
		"mapped and closed":         mappedAndClosed,
		"removed":                   removedUnder,
		"removed elsewhere":         removedElsewhere,
		"replaced":                  replacedUnder,
		"freed":                     freedUnder,
		"written elsewhere":         writtenElsewhere,
		"two mounts":                readByTwo,
		"locked":                    lockedUnder,
		"descriptors":               noLeakedDescriptors,
		"written through proc":      writtenThroughProc,
		"reopened through proc":     reopenedThroughProc,
	} {
		t.Run(name, func(t *testing.T) { test(&passthroughTest{t, f, c[1], here, there}) })
	}
}

// appendedTo checks that a reader sees each append at once.
func appendedTo(l *passthroughTest) {
	want, reader := l.write("log", "line\n")
	for range 3 {
		w := l.open("log", os.O_WRONLY|os.O_APPEND)
		for _, line := range []string{"more\n", "and more\n"} {
			writeString(l.T, w, line)
			want = append(want, line...)
			l.checkRead("the follower", reader, want)
			if s, err := reader.Stat(); err != nil || s.Size() != int64(len(want)) {
				l.Errorf("stat reports %d bytes, want %d: %v", s.Size(), len(want), err)
			}
		}

		ok(l.T, w.Close())
		l.checkFile(l.here+"/log", want)
		l.checkFile(l.there+"/log", want)
	}
}

// followed checks that a reader that only calls read sees another mount's appends.
func followed(l *passthroughTest) {
	want, reader := l.write("followed", "line\n")
	w := openRW(l.T, l.there+"/followed", os.O_APPEND)
	for range 2 {
		writeString(l.T, w, "more\n")
		ok(l.T, w.Sync())

		got := make([]byte, 10)
		testenv.Until(l.T, "the reader has the line", func() bool {
			n, _ := reader.ReadAt(got, int64(len(want)))
			return string(got[:n]) == "more\n"
		})
		want = append(want, "more\n"...)
	}
	l.checkRead("the reader", reader, want)
}

func truncatedUnder(l *passthroughTest) {
	want, reader := l.write("cut", "0123456789abcdef")
	ok(l.T, os.Truncate(l.here+"/cut", 5000))
	l.checkRead("the reader", reader, want[:5000])
	l.checkFile(l.there+"/cut", want[:5000])
	ok(l.T, os.WriteFile(l.here+"/cut", []byte("next"), 0)) // uses O_TRUNC
	l.checkRead("the reader", reader, []byte("next"))
	l.checkFile(l.there+"/cut", []byte("next"))
	ok(l.T, os.Truncate(l.here+"/cut", 10))
	l.checkRead("the reader", reader, []byte("next\x00\x00\x00\x00\x00\x00"))
	l.checkFile(l.there+"/cut", []byte("next\x00\x00\x00\x00\x00\x00"))
}

func writtenInPlace(l *passthroughTest) {
	want, reader := l.write("db", "0123456789abcdef")
	mapped := mapFile(l.T, reader, len(want), unix.PROT_READ)

	w := l.open("db", os.O_RDWR)
	for i, at := range []int64{0, 1 << 20, 2<<20 + 777} {
		text := []byte(strings.Repeat(string(rune('A'+i)), 5000))
		_, err := w.WriteAt(text, at)
		ok(l.T, err)
		copy(want[at:], text)
		l.checkRead("the reader", reader, want)
		l.checkRead("the writer", w, want)
		if !bytes.Equal(mapped.read(), want) {
			l.Error("the mapping has other content")
		}
	}

	ok(l.T, w.Sync())
	l.checkFile(l.there+"/db", want)
}

// writtenByMap checks that writes through a mapping are flushed, even after all descriptors are
// closed.
func writtenByMap(l *passthroughTest) {
	want, reader := l.write("map", "0123456789abcdef")
	w := l.open("map", os.O_RDWR)
	mapped := mapFile(l.T, w, len(want), unix.PROT_READ|unix.PROT_WRITE)

	for i, after := range []func() error{w.Sync, w.Close, reader.Close} {
		text := strings.Repeat(string(rune('A'+i)), 5000)
		mapped.write(i<<20, text)
		copy(want[i<<20:], text)
		l.checkFile(l.here+"/map", want)
		ok(l.T, after())
		if i < 2 {
			l.checkFile(l.there+"/map", want)
		}
	}

	mapped.write(100, "the last word")
	copy(want[100:], "the last word")
	mapped.unmap()
	l.checkFile(l.here+"/map", want)
	testenv.Until(l.T, "other mounts see it", func() bool {
		got, err := os.ReadFile(l.there + "/map")
		return err == nil && bytes.Equal(got, want)
	})
}

// mappedAndClosed checks that a backing file is not released, and still shows new writes, while it
// is mmapped after all its descriptors were closed.
func mappedAndClosed(l *passthroughTest) {
	want, reader := l.write("library", "0123456789abcdef")
	mapped := mapFile(l.T, reader, len(want), unix.PROT_READ)
	ok(l.T, reader.Close())
	l.tryRelease("library")
	_, err := l.c.Free(l.Context(), "/library", client.FreeOptions{})
	ok(l.T, err)
	if _, err := os.Stat(l.here + "/library"); err != nil || !bytes.Equal(mapped.read(), want) {
		l.Errorf("the map has changed: %v", err)
	}

	w := l.open("library", os.O_WRONLY)
	writeString(l.T, w, "written")
	copy(want, "written")
	if !bytes.Equal(mapped.read(), want) {
		l.Error("the map does not show what was written")
	}

	ok(l.T, w.Close())
	l.tryRelease("library")
	if !l.usesPassthrough("library") {
		l.Error("the backing file was released while it was mapped")
	}

	mapped.unmap()
	l.waitReleased("library")
	l.checkFile(l.here+"/library", want)
}

func removedUnder(l *passthroughTest) {
	want, reader := l.write("gone", "0123456789abcdef")
	ok(l.T, os.Remove(l.here+"/gone"))
	_, err := l.c.Stat(l.Context(), "/gone")
	if err == nil {
		l.Error("it is still there")
	}
	ok(l.T, os.WriteFile(l.here+"/gone", []byte("another"), 0o644))
	l.checkRead("the reader", reader, want)
	l.checkFile(l.here+"/gone", []byte("another"))
}

func removedElsewhere(l *passthroughTest) {
	want, reader := l.write("taken", "0123456789abcdef")
	ok(l.T, os.Remove(l.there+"/taken"))
	l.checkRead("the reader", reader, want)
	ok(l.T, os.WriteFile(l.there+"/taken", []byte("another"), 0o644))
	l.checkRead("the reader", reader, want)
	l.checkFile(l.here+"/taken", []byte("another"))
}

func replacedUnder(l *passthroughTest) {
	want, reader := l.write("old", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.here+"/new", []byte("another"), 0o644), os.Rename(l.here+"/new", l.here+"/old"))
	l.checkRead("the reader", reader, want)
	l.checkFile(l.here+"/old", []byte("another"))
}

// freedUnder checks that evicting the file from the worker does not affect its readers.
func freedUnder(l *passthroughTest) {
	want, reader := l.write("free", "0123456789abcdef")
	_, err := l.c.Free(l.Context(), "/free", client.FreeOptions{})
	ok(l.T, err)
	l.checkFile(l.there+"/free", want) // the worker fetches it again
	l.checkRead("the reader", reader, want)
	l.checkFile(l.here+"/free", want)
	w := l.open("free", os.O_WRONLY)
	writeString(l.T, w, "written")
	l.checkFile(l.there+"/free", want) // still the previous version
	copy(want, "written")
	l.checkRead("the reader", reader, want)
	ok(l.T, w.Close())
	l.checkFile(l.there+"/free", want)
}

// writtenElsewhere checks that an open handle keeps its version while new opens get the current
// one.
func writtenElsewhere(l *passthroughTest) {
	want, reader := l.write("shared", "0123456789abcdef")
	for i := range 3 {
		text := bytes.Repeat([]byte{byte('A' + i)}, 2<<20+i)
		ok(l.T, os.WriteFile(l.there+"/shared", text, 0))
		l.checkFile(l.here+"/shared", text)
		l.checkRead("the reader", reader, want)
		if s, err := reader.Stat(); err != nil || s.Size() != int64(len(want)) {
			l.Errorf("the reader's fstat reports %d bytes: %v", s.Size(), err)
		}

		ok(l.T, os.Chmod(l.here+"/shared", 0o600), reader.Chmod(0o640))
		if s, err := l.c.Stat(l.Context(), "/shared"); err != nil || s.Mode != 0o640 {
			l.Errorf("its mode is %v: %v", s, err)
		}
	}

	ok(l.T, os.WriteFile(l.there+"/shared", []byte("short"), 0), os.Truncate(l.here+"/shared", 2))
	l.checkFile(l.there+"/shared", []byte("sh"))
	l.checkRead("the reader", reader, want)
}

// readByTwo checks that a second mount never sees unflushed writes to the first mount's backing
// file.
func readByTwo(l *passthroughTest) {
	want, reader := l.write("both", "0123456789abcdef")
	other, err := os.Open(l.there + "/both")
	ok(l.T, err)
	defer other.Close()

	l.checkRead("the other mount", other, want)
	w := l.open("both", os.O_WRONLY)
	writeString(l.T, w, "written")
	l.checkFile(l.there+"/both", want)
	l.checkRead("the other mount", other, want)
	copy(want, "written")
	l.checkRead("the reader", reader, want)
	ok(l.T, w.Close())
	l.checkFile(l.there+"/both", want)
}

// lockedUnder checks that acquiring a lock shows the previous holder's writes through an open
// descriptor.
func lockedUnder(l *passthroughTest) {
	_, reader := l.write("locked", "0123456789abcdef")
	for i, length := range []int{2 << 20, 4 << 20, 100} {
		text := bytes.Repeat([]byte{byte('A' + i)}, length)
		other, err := os.OpenFile(l.there+"/locked", os.O_RDWR, 0)
		ok(l.T, err, unix.Flock(int(other.Fd()), unix.LOCK_EX), other.Truncate(0))
		_, err = other.Write(text)
		ok(l.T, err, unix.Flock(int(other.Fd()), unix.LOCK_UN))
		ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
		l.checkRead("the lock holder", reader, text)
		ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_UN), other.Close())
	}
}

// noLeakedDescriptors checks that released backing files leave no descriptors open.
func noLeakedDescriptors(l *passthroughTest) {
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

	// Warm up first, so that descriptors that the worker keeps open are not counted as leaks.
	_, reader := l.write("once", "0123456789abcdef")
	ok(l.T, reader.Close())
	l.waitReleased("once")
	before := open()
	_, reader = l.write("one", "0123456789abcdef")
	_, written := l.write("two", "0123456789abcdef")
	w := l.open("two", os.O_RDWR)
	writeString(l.T, w, "written")
	ok(l.T, w.Close(), reader.Close(), written.Close())
	l.waitReleased("one")
	l.waitReleased("two")
	ok(l.T, os.Remove(l.here+"/one"), os.Remove(l.here+"/two"))
	testenv.Until(l.T, "the descriptors are closed", func() bool { return open() <= before })
	if used := l.f.Files.Staging.Used(); used != 0 && len(l.f.Files.ActiveFiles()) == 0 {
		l.Errorf("%d staging bytes are leaked", used)
	}
}

// reopenedThroughProc checks that reopening a descriptor through /proc/self/fd reads the version
// that the descriptor has open, even after another mount has overwritten the file.
func reopenedThroughProc(l *passthroughTest) {
	want, reader := l.write("number", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.there+"/number", []byte("another"), 0))

	number := fmt.Sprintf("/proc/self/fd/%d", reader.Fd())
	for range 2 {
		f, err := os.Open(number)
		ok(l.T, err)
		l.checkRead("the reopened descriptor", f, want)
		ok(l.T, f.Close())
	}

	l.checkFile(l.here+"/number", []byte("another"))
	ok(l.T, os.Remove(l.here+"/number"))
	f, err := os.Open(number)
	ok(l.T, err)
	l.checkRead("the reopened descriptor", f, want)
	ok(l.T, f.Close())
}

// writtenThroughProc checks a node that cannot be looked up again, as that of a bind mount, while
// it has a backing file and after a writer has got another node.
func writtenThroughProc(l *passthroughTest) {
	want, reader := l.write("bound", "0123456789abcdef")
	bound, err := os.OpenFile(l.here+"/bound", unix.O_PATH, 0)
	ok(l.T, err)
	defer bound.Close()

	path := fmt.Sprintf("/proc/self/fd/%d", bound.Fd())
	appendTo := func(path, text string) {
		w, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		ok(l.T, err)
		writeString(l.T, w, text)
		ok(l.T, w.Close())
		want = append(want, text...)
		l.checkFile(l.here+"/bound", want)
	}

	appendTo(path, "first")
	appendTo(l.here+"/bound", "second")
	l.checkRead("the reader", reader, want)
	ok(l.T, reader.Close())
	l.waitReleased("bound")
	appendTo(path, "third")
	l.checkFile(path, want)
}

// TestPassthroughWithoutCluster checks that passthrough reads continue after the cluster has
// stopped, and that the backing file is still released.
func TestPassthroughWithoutCluster(t *testing.T) {
	cl, _ := nodetest.Cluster(t)
	c, err := hostclient.On(host.NewReal(), client.Config{
		Masters: cl.Masters(), Identity: dfs.Identity{User: "root"}, Timeout: time.Second,
	})
	ok(t, err)
	t.Cleanup(func() { _ = c.Close() })

	here, f := mountPassthrough(t, c, alwaysPassthrough(Options{}))
	l := &passthroughTest{T: t, f: f, c: c, here: here}
	want, reader := l.write("f", "0123456789abcdef")
	ok(t, cl.Stop(t.Context()))
	l.checkRead("the reader", reader, want)
	ok(t, reader.Close())
	l.waitReleased("f")
}

// TestPassthroughAllSizes checks that files of any size above the threshold use passthrough once
// they have been verified, and that a cache file that changed afterwards is not used.
func TestPassthroughAllSizes(t *testing.T) {
	o := Options{PassthroughMinBytes: 1000}
	c := clusterFor(t, o)
	here, f := mountPassthrough(t, c, o)
	l := &passthroughTest{T: t, f: f, c: c, here: here}
	for _, size := range []int{999, 1000, 100_000, 5 << 20} {
		name := fmt.Sprint(size)
		want := patterned(size, 0, size)
		path := filepath.Join(here, name)
		ok(t, c.WriteFile(t.Context(), string(dfs.Root.Join(name)), want, client.WithWriteType(dfs.WriteCacheThrough)))

		read := func() bool {
			dropPages(t, path)
			l.checkFile(path, want)
			l.waitClosed(name)
			return l.usesPassthrough(name)
		}

		if size < 1000 {
			time.Sleep(50 * time.Millisecond)
			for range 2 { // The first read verifies the file, which would let the second use passthrough.
				if read() {
					t.Error("a file below the threshold uses passthrough")
				}
			}
			continue
		}

		testenv.Until(l.T, name+" uses passthrough", read)
		before := c.Stats().BytesRead
		read()
		if c.Stats().BytesRead != before {
			t.Errorf("%s: the daemon read a passthrough file", name)
		}

		cacheFile, _, _ := f.m.backingFiles.Verification(l.f.Files.Of(l.node(name)).LastStatus()).Whole()
		l.waitReleased(name)
		damage(t, cacheFile)
		l.checkFile(path, want)
		if l.usesPassthrough(name) {
			t.Errorf("%s: a modified cache file is used for passthrough", name)
		}
	}
}

// TestNoPassthroughOfPackedFiles checks that a segment never counts as a verified backing file,
// even if it holds only the file that is read.
func TestNoPassthroughOfPackedFiles(t *testing.T) {
	c := cluster(t)
	here, f := mountPassthrough(t, c, alwaysPassthrough(Options{}))
	l := &passthroughTest{T: t, f: f, c: c, here: here}
	want := patterned(1, 0, 10_000)
	ok(t, c.WriteFile(t.Context(), "/f", want, client.WithWriteType(dfs.WriteThrough)))

	testenv.Until(t, "the file has been read locally many times", func() bool {
		l.checkFile(filepath.Join(here, "f"), want)
		l.waitClosed("f")
		return c.Stats().BytesLocal >= 20*int64(len(want))
	})

	path, _, _ := f.m.backingFiles.Verification(l.f.Files.Of(l.node("f")).LastStatus()).Whole()
	if path != "" || l.usesPassthrough("f") {
		t.Errorf("the segment %q can become a backing file", path)
	}
}

func damage(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	ok(t, err)
	_, err = f.WriteAt([]byte{0xEE}, 0)
	ok(t, err)
	ok(t, f.Close())
}

// TestPassthroughOfTwoWriters checks that concurrent changes by two mounts to a passthrough file
// neither lose writes nor bring back an old version.
func TestPassthroughOfTwoWriters(t *testing.T) {
	c, _ := clusterWith(t, withoutPacking, 2)
	here, f := mountPassthrough(t, c[0], alwaysPassthrough(Options{StagingBytes: 8 << 20}))
	there, _ := mountPassthrough(t, c[1], alwaysPassthrough(Options{}))
	for name, test := range map[string]func(l *passthroughTest){
		"truncate after a lock":       func(l *passthroughTest) { truncateNewer(l, "lock", false) },
		"truncate with a writer":      func(l *passthroughTest) { truncateNewer(l, "write", true) },
		"read while it is mapped":     readWhileMapped,
		"superseded without a lookup": supersededWithoutLookup,
		"truncate through proc":       truncateThroughProc,
		"truncate without space":      truncateWithoutSpace,
		"read without space":          readWithoutSpace,
		"forgotten during a flush":    forgottenDuringFlush,
	} {
		t.Run(name, func(t *testing.T) { test(&passthroughTest{t, f, c[1], here, there}) })
	}
}

// lockOnce locks and unlocks a file.
func lockOnce(l *passthroughTest, reader *os.File) {
	ok(l.T, unix.Flock(int(reader.Fd()), unix.LOCK_SH), unix.Flock(int(reader.Fd()), unix.LOCK_UN))
}

func truncateNewer(l *passthroughTest, name string, writer bool) {
	_, w := l.write(name, "0123456789abcdef")
	lockOnce(l, w)
	if writer {
		w = l.open(name, os.O_WRONLY)
	}
	newer := bytes.Repeat([]byte("B"), 1<<20)
	ok(l.T, os.WriteFile(l.there+"/"+name, newer, 0), os.Truncate(l.here+"/"+name, 5000), w.Close())
	l.checkFile(l.there+"/"+name, newer[:5000])
}

// readWhileMapped checks that mapped writes are merged into another mount's change of other bytes.
func readWhileMapped(l *passthroughTest) {
	want, reader := l.write("map", "0123456789abcdef")
	w := l.open("map", os.O_RDWR)
	mapFile(l.T, w, len(want), unix.PROT_READ|unix.PROT_WRITE).write(0, "mine")
	copy(want, "mine")
	ok(l.T, w.Sync())
	l.checkRead("the reader", reader, want)

	other := openRW(l.T, l.there+"/map", 0)
	writeAt(l.T, other, []byte("theirs"), 10)
	copy(want[10:], "theirs")
	ok(l.T, other.Close())
	l.checkFile(l.here+"/map", want)
}

// TestPassthroughAppendsMerge checks that the appends of both mounts reach the backing file, but
// that its readers never see bytes move.
func TestPassthroughAppendsMerge(t *testing.T) {
	c, _ := clusterWith(t, withoutPacking, 2)
	here, f := mountPassthrough(t, c[0], alwaysPassthrough(Options{}))
	l := &passthroughTest{t, f, c[1], here, mount(t, c[1], Options{})}
	for name, flags := range map[string]int{"log": os.O_WRONLY, "rwlog": os.O_RDWR} {
		want, reader := l.write(name, "0123456789abcdef")
		ours := l.open(name, flags|os.O_APPEND)
		theirs := openRW(l.T, l.there+"/"+name, os.O_APPEND)
		writeString(l.T, theirs, "first")
		ok(l.T, theirs.Sync())
		writeString(l.T, ours, "ours")
		l.checkRead("the reader", reader, slices.Concat(want, []byte("firstours")))

		writeString(l.T, theirs, "theirs")
		ok(l.T, theirs.Close(), ours.Close())
		l.checkRead("the reader", reader, slices.Concat(want, []byte("firstours")))
		want = append(want, "firsttheirsours"...)
		l.checkFile(l.here+"/"+name, want)
		l.checkFile(l.there+"/"+name, want)
	}
}

// supersededWithoutLookup checks that a file stays usable after this sequence: another mount
// overwrites it, fstat notices the new version, and the old version's backing file is released
// before the kernel looks the name up again.
func supersededWithoutLookup(l *passthroughTest) {
	_, reader := l.write("former", "0123456789abcdef")
	n := l.node("former")
	ok(l.T, os.WriteFile(l.there+"/former", []byte("newer"), 0))

	_, err := reader.Stat()
	ok(l.T, err, reader.Close())
	testenv.Until(l.T, "the backing file is released", func() bool {
		l.f.Files.Of(n).ReleaseBackingIfDue(time.Now().Add(time.Hour))
		return l.f.infoOf(n).Backing == nil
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
	l.checkFile(l.there+"/former", []byte("mine"))
}

func truncateThroughProc(l *passthroughTest) {
	_, reader := l.write("number", "0123456789abcdef")
	ok(l.T, os.WriteFile(l.there+"/number", []byte("another"), 0))
	l.checkFile(l.here+"/number", []byte("another"))
	ok(l.T, os.Truncate(fmt.Sprintf("/proc/self/fd/%d", reader.Fd()), 0))
	l.checkFile(l.there+"/number", nil)
}

// truncateWithoutSpace checks that O_TRUNC needs no staging space for the old content.
func truncateWithoutSpace(l *passthroughTest) {
	ok(l.T, os.WriteFile(l.there+"/large", make([]byte, 12<<20), 0o644))
	testenv.Until(l.T, "it uses passthrough", func() bool {
		l.f.m.backingFiles.ClearRetryDelays()
		ok(l.T, l.open("large", os.O_RDONLY).Close())
		return l.usesPassthrough("large")
	})
	ok(l.T, os.WriteFile(l.here+"/large", []byte("new"), 0))
	l.checkFile(l.there+"/large", []byte("new"))
}

func readWithoutSpace(l *passthroughTest) {
	_, reader := l.write("read", "0123456789abcdef")
	lockOnce(l, reader)
	ok(l.T, reader.Close())
	l.waitClosed("read")
	newer := bytes.Repeat([]byte("B"), 7<<20)
	ok(l.T, os.WriteFile(l.there+"/read", newer, 0))
	l.checkFile(l.here+"/read", newer)
}

// forgottenDuringFlush checks that the mount keeps serving requests while the kernel sends FORGET
// for files whose mutex is held, as it is during a flush.
func forgottenDuringFlush(l *passthroughTest) {
	ok(l.T, os.WriteFile(l.here+"/other", []byte("x"), 0o644))
	var busy []*inode.Node
	for i := range 4 {
		name := fmt.Sprint("busy", i)
		_, reader := l.write(name, "0123456789abcdef")
		ok(l.T, reader.Close())
		busy = append(busy, l.node(name))
	}

	unlock := make(chan struct{})
	defer close(unlock)

	for i, n := range busy {
		l.waitClosed(fmt.Sprint("busy", i))
		locked := make(chan struct{})
		go l.f.Files.Use(n).Inspect(func(content.Info) { close(locked); <-unlock })
		<-locked
		l.f.Kernel.DropEntry(rootNode, fmt.Sprint("busy", i))
		// Pause so that the kernel sends each FORGET separately. A single batch could block only
		// one of the goroutines that read requests.
		time.Sleep(20 * time.Millisecond)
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
