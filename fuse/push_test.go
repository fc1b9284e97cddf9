package fuse

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// patterned are size bytes that say of which file and version they are, wherever one looks.
func patterned(file, version, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%07d/%07d;", file, version), size/16+1)[:size]
}

// manyFiles writes files of all sorts of lengths, whose last pages are full, nearly full and nearly empty, and waits until the under store has them.
func manyFiles(t *testing.T, c *client.Client, n int) (want [][]byte) {
	t.Helper()
	ok(t, c.Mkdir(t.Context(), "/set"))
	for i := range n {
		size := []int{1, 4095, 4096, 4097, 64 << 10, 64<<10 + 1, 100 << 10, 131071, 300_001}[i%9]
		want = append(want, patterned(i, 0, size))
		ok(t, c.WriteFile(t.Context(), dfs.Path(fmt.Sprintf("/set/%04d", i)), want[i], client.WithWriteType(dfs.WriteCacheThrough)))
	}
	return want
}

// drop has the kernel forget a file's pages.
func drop(t *testing.T, path string) {
	t.Helper()
	f, err := os.Open(path)
	ok(t, err)
	ok(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	ok(t, f.Close())
}

// pushed counts the files that the kernel got without asking.
func (p *pusher) pushed() (n int) {
	p.f.tree.after(0, 1<<20, func(o *node) bool {
		if o.content.pages.got.Load()&states == wasPushed {
			n++
		}
		return true
	})
	return n
}

// TestPushes: programs that read a listed directory in its order or in any other one get each file's bytes, most of them without a request. What the kernel
// has dropped since is read and pushed again.
func TestPushes(t *testing.T) {
	const files = 300
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, shuffled := range []bool{false, true} {
		m := mounted(t, c, Options{Profile: Dataset})
		dir := filepath.Join(m.point, "set")
		entries, err := os.ReadDir(dir)
		ok(t, err)
		if len(entries) != files {
			t.Fatalf("%d files are listed", len(entries))
		}
		order := rand.Perm(files)
		if !shuffled {
			order = make([]int, files)
			for i := range order {
				order[i] = i
			}
		}
		for _, epoch := range []string{"first", "again, dropped"} {
			before := m.f.pusher.clock.Load()
			for _, i := range order {
				path := filepath.Join(dir, entries[i].Name())
				if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want[i]) {
					t.Fatalf("%s, shuffled %v: %s has %d bytes of %d: %v", epoch, shuffled, path, len(got), len(want[i]), err)
				}
				time.Sleep(50 * time.Microsecond) // as a program that does something with them
			}
			if n := m.f.pusher.pushed(); n < files/4 {
				t.Errorf("%s, shuffled %v: %d files of %d were pushed", epoch, shuffled, n, files)
			}
			if n := m.f.pusher.clock.Load() - before; n > 2*files {
				t.Errorf("%s, shuffled %v: the kernel got %d files to read %d", epoch, shuffled, n, files)
			}
			for _, e := range entries {
				drop(t, filepath.Join(dir, e.Name()))
			}
		}
	}
}

// TestPushesBesideWriters: while another client replaces files again and again, and the kernel forgets pages and names, each reader gets one version whole: no bytes of
// another one, and not its length.
func TestPushesBesideWriters(t *testing.T) {
	const files, versions, readers = 25, 4, 8
	clients, _ := clusterOf(t, 1, 2)
	size := func(file, version int) int { return 20_000 + 977*file + 4099*version }
	write := func(file, version int) {
		ok(t, clients[1].WriteFile(t.Context(), dfs.Path(fmt.Sprintf("/%04d", file)), patterned(file, version, size(file, version)),
			client.WithOverwrite(), client.WithWriteType(dfs.WriteCacheThrough)))
	}
	for i := range files {
		write(i, 0)
	}
	m := mounted(t, clients[0], Options{Profile: Dataset, valid: 5 * time.Millisecond})
	done := make(chan struct{})
	var all sync.WaitGroup
	for range readers {
		all.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				_, _ = os.ReadDir(m.point)
				for i := range files {
					path := fmt.Sprintf("%s/%04d", m.point, i)
					got, err := os.ReadFile(path)
					if err != nil {
						continue // a version that is gone everywhere: the next opening finds the new one
					}
					var file, version int
					if n, _ := fmt.Sscanf(string(got[:min(len(got), 16)]), "%d/%d;", &file, &version); n != 2 || !bytes.Equal(got, patterned(i, version, size(i, version))) {
						t.Errorf("%s: %d bytes are of no version, they begin with %.16q", path, len(got), got)
						return
					}
					if rand.IntN(4) == 0 {
						if f, err := os.Open(path); err == nil {
							_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
							_ = f.Close()
						}
					}
				}
			}
		})
	}
	for v := 1; v <= versions; v++ {
		for i := range files {
			write(i, v)
		}
	}
	// A read changes a file's state again, so pushes must be observed while they happen.
	pushed := false
	for deadline := time.Now().Add(time.Minute); !pushed && time.Now().Before(deadline); runtime.Gosched() {
		pushed = m.f.pusher.pushed() > 0
	}
	close(done)
	all.Wait()
	time.Sleep(10 * time.Millisecond) // what the kernel believes of names has run out
	for i := range files {
		path := fmt.Sprintf("%s/%04d", m.point, i)
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, patterned(i, versions, size(i, versions))) {
			t.Errorf("%s: the last version is not there: %d bytes, %v", path, len(got), err)
		}
	}
	if !pushed {
		t.Error("nothing was pushed")
	}
}

// TestPushesOfDamagedFiles: what a worker has lost or damaged is not pushed, and read all the same.
func TestPushesOfDamagedFiles(t *testing.T) {
	const files = 60
	c := cluster(t)
	want := manyFiles(t, c, files)
	m := mounted(t, c, Options{Profile: Dataset})
	dir := filepath.Join(m.point, "set")
	entries, err := os.ReadDir(dir)
	ok(t, err)
	for i := range files {
		if i == files/3 { // the kernel has a part, and the mount knows where others lie
			for k := i; k < files; k++ {
				n := m.f.tree.at(m.f.tree.at(rootNode, "set").id, entries[k].Name())
				if here := n.content.pages.here.Load(); here != nil {
					damage(t, here.Path())
				}
			}
			_, err := c.Free(t.Context(), "/set", true, false)
			ok(t, err)
		}
		if got, err := os.ReadFile(filepath.Join(dir, entries[i].Name())); err != nil || !bytes.Equal(got, want[i]) {
			t.Fatalf("%s has %d bytes of %d: %v", entries[i].Name(), len(got), len(want[i]), err)
		}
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
