//go:build e2e

package fuse

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// appendTo appends text to a file, as a shell does for ">>".
func appendTo(path string, flags int, text string) error {
	file, err := os.OpenFile(path, flags|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	if _, err := file.WriteString(text); err != nil {
		_ = file.Close()
		return err
	}
	return file.Close()
}

// TestAppendsAreWhole checks lines that cross page boundaries, while other processes flush the file
// and another mount appends to it.
func TestAppendsAreWhole(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	points := []string{mount(t, c[0], Options{}), mount(t, c[1], Options{})}
	writeFile(t, points[0]+"/log", "")

	const writers, lines, lineBytes = 8, 20, 3000
	lineOf := func(writer int) string { return strings.Repeat(fmt.Sprint(writer), lineBytes) + "\n" }

	var running sync.WaitGroup
	for i := range writers {
		running.Go(func() {
			flags := []int{os.O_WRONLY, os.O_RDWR}[i/2%2]
			for range lines {
				if err := appendTo(points[i%2]+"/log", flags, lineOf(i)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()

	got, err := os.ReadFile(points[0] + "/log")
	ok(t, err)
	for i := range writers {
		if whole := strings.Count(string(got), lineOf(i)); whole != lines {
			t.Errorf("%d of the %d lines of writer %d are whole", whole, lines, i)
		}
	}
}

// TestSplitAppend checks that another client's bytes never land between the requests into which the
// kernel splits an append, and that separate appends are still merged.
func TestSplitAppend(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	f := testFSOf(assemble(t, c[0], Options{StagingBytes: 1 << 30}))
	there := mount(t, c[1], Options{StagingBytes: 1 << 30})
	writer := fuse.InHeader{Caller: fuse.Caller{Pid: 7}}
	appendPart := func(fh uint64, offset int, text string) fuse.Status {
		in := &fuse.WriteIn{InHeader: writer, Fh: fh, Offset: uint64(offset), Flags: syscall.O_APPEND}
		_, status := f.Write(nil, in, []byte(text))
		return status
	}

	partBytes := map[uint32]int{syscall.O_WRONLY | syscall.O_APPEND: 1 << 20, syscall.O_RDWR: os.Getpagesize()}
	for flags, size := range partBytes {
		for between, want := range map[string]string{
			"timer": "theirs,first,rest", "close": "first,theirs,", "fsync": "first,theirs,rest",
			"own close": "first,theirs,rest",
		} {
			name := fmt.Sprint(between, flags)
			first := strings.Repeat("x", size)
			fh := f.create(t, name, flags).Fh
			wantStatus(t, fuse.OK, appendPart(fh, 0, first))

			result := fuse.OK
			switch between {
			case "timer":
				f.Files.Of(f.nodeAt(name)).FlushIfDue(time.Now().Add(time.Hour))
				f.infoOf(f.nodeAt(name)) // This waits for a flush.
			case "fsync":
				wantStatus(t, fuse.OK, f.fsync(fh))
			case "own close":
				wantStatus(t, fuse.OK, f.Flush(nil, &fuse.FlushIn{InHeader: writer, Fh: fh}))
			case "close":
				wantStatus(t, fuse.OK, f.Flush(nil, &fuse.FlushIn{Fh: fh}))
				result = fuse.Status(syscall.ESTALE)
			}

			f.Handle(fh).ExtendAppend() // The kernel would not have waited for the flush.
			wantStatus(t, fuse.OK, appendPart(fh, size, "rest"))
			ok(t, appendTo(there+"/"+name, os.O_WRONLY, "theirs,"))
			wantStatus(t, result, f.fsync(fh))
			f.Release(nil, &fuse.ReleaseIn{Fh: fh})

			data, err := c[0].ReadFile(t.Context(), "/"+name)
			if got := strings.Replace(string(data), first, "first,", 1); err != nil || got != want {
				t.Errorf("%s: the file has %.40q, want %q: %v", name, got, want, err)
			}
		}
	}
}

// TestAppendsDoNotMoveUnderReader checks a follower on a mount whose appends are merged behind
// another mount's.
func TestAppendsDoNotMoveUnderReader(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{})+"/log", mount(t, c[1], Options{})+"/log"
	writeFile(t, here, "start,")
	follower := openFile(t, here)
	ours := openRW(t, here, os.O_APPEND)

	follow := func(want string) {
		t.Helper()
		if got, err := io.ReadAll(follower); err != nil || string(got) != want {
			t.Fatalf("the follower read %q, want %q: %v", got, want, err)
		}
	}
	follow("start,")

	writeString(t, ours, "unread,")
	ok(t, appendTo(there, os.O_WRONLY, "first,"), ours.Sync())
	follow("first,unread,")

	ok(t, appendTo(there, os.O_WRONLY, "second,"))
	writeString(t, ours, "read,")
	follow("second,read,")

	ok(t, appendTo(there, os.O_WRONLY, "third,"), ours.Sync())
	_, err := io.ReadAll(follower)
	wantErr(t, "read after the merge", err, syscall.ESTALE)

	const all = "start,first,unread,second,third,read,"
	checkContent(t, here, all)
	ok(t, unix.Flock(int(follower.Fd()), unix.LOCK_SH))
	if got := sendFile(t, follower); got != all {
		t.Errorf("after a lock, the follower reads %q", got)
	}
}

// TestAppenderFollows checks that a descriptor that bypasses the page cache reads another mount's
// appends, and can be mapped.
func TestAppenderFollows(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{})+"/log", mount(t, c[1], Options{})+"/log"
	writeFile(t, here, "start,")
	file := openRW(t, here, os.O_APPEND)

	mapFile(t, file, 6, unix.PROT_READ).unmap()
	ok(t, appendTo(there, os.O_WRONLY, "more"))
	if got, err := io.ReadAll(file); err != nil || string(got) != "start,more" {
		t.Errorf("read %q: %v", got, err)
	}
}

// sendFile reads a file of up to 64 KiB with sendfile(2), which does not refresh the length.
func sendFile(t *testing.T, file *os.File) string {
	t.Helper()
	r, w, err := os.Pipe()
	ok(t, err)
	defer r.Close()

	_, err = unix.Sendfile(int(w.Fd()), int(file.Fd()), new(int64(0)), 64<<10)
	ok(t, err, w.Close())
	got, err := io.ReadAll(r)
	ok(t, err)
	return string(got)
}

// TestKernelGetsNewLength checks an open or a lock of a file whose length has changed while another
// descriptor kept its node open.
func TestKernelGetsNewLength(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{}), mount(t, c[1], Options{})
	old := strings.Repeat("A", 9000)
	changes := map[string]func(path string){
		"appended":  func(path string) { ok(t, appendTo(path, os.O_WRONLY, "more")) },
		"longer":    func(path string) { writeFile(t, path, strings.Repeat("B", 3*4096+1)) },
		"shorter":   func(path string) { writeFile(t, path, strings.Repeat("B", 5000)) },
		"truncated": func(path string) { ok(t, os.Truncate(path, 5000)) },
	}

	for change, apply := range changes {
		for _, flags := range []int{os.O_RDONLY, os.O_WRONLY, os.O_RDWR} {
			for _, locks := range []bool{false, flags != os.O_WRONLY} {
				name := fmt.Sprintf("/%s-%d-%v", change, flags, locks)
				writeFile(t, there+name, old)
				checkContent(t, here+name, old)
				held, err := os.OpenFile(here+name, flags, 0)
				ok(t, err)

				apply(there + name)
				want, err := os.ReadFile(there + name)
				ok(t, err)

				reader := held
				if locks {
					ok(t, unix.Flock(int(held.Fd()), unix.LOCK_SH))
				} else {
					reader = openFile(t, here+name)
				}
				if got := sendFile(t, reader); got != string(want) {
					t.Errorf("%s: got %d bytes, want %d", name, len(got), len(want))
				}
				ok(t, held.Close())
			}
		}
	}
}

// TestExtendLength checks that the kernel takes a new length without a change of its pages. The
// last byte may be a write through a mapping, which the daemon has not seen yet.
func TestExtendLength(t *testing.T) {
	m := mounted(t, cluster(t), Options{})
	writeFile(t, m.point+"/f", "0123")
	file := openFile(t, m.point+"/f")
	mapFile(t, file, 4096, unix.PROT_READ|unix.PROT_WRITE).write(3, "mine")

	m.conn.ExtendLength(testFSOf(m).nodeAt("f").ID, 7)
	if got := sendFile(t, file); got != "012mine" {
		t.Errorf("the kernel has %q", got)
	}
}
