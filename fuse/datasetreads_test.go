package fuse

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// patterned are size bytes that say of which file and version they are, wherever one looks.
func patterned(file, version, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%07d/%07d;", file, version), size/16+1)[:size]
}

// manyFiles writes files of all sorts of lengths, whose last pages are full, nearly full and nearly
// empty, and waits until the under store has them.
func manyFiles(t *testing.T, c *client.Client, n int) (want [][]byte) {
	t.Helper()
	ok(t, c.Mkdir(t.Context(), "/set"))
	for i := range n {
		size := []int{1, 4095, 4096, 4097, 64 << 10, 64<<10 + 1, 100 << 10, 131071, 300_001}[i%9]
		want = append(want, patterned(i, 0, size))
		ok(t,
			c.WriteFile(t.Context(), fmt.Sprintf("/set/%04d", i), want[i], client.WithWriteType(dfs.WriteCacheThrough)))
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

// TestDatasetEpochs checks that a listed directory is read correctly in listing order and in random
// order, also after the kernel has dropped the pages and after the worker has evicted the files.
func TestDatasetEpochs(t *testing.T) {
	const files = 300
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, shuffled := range []bool{false, true} {
		dir := filepath.Join(mount(t, c, Options{Profile: Dataset}), "set")
		entries, err := os.ReadDir(dir)
		if ok(t, err); len(entries) != files {
			t.Fatalf("listed %d files, want %d", len(entries), files)
		}
		order := rand.Perm(files)
		if !shuffled {
			slices.Sort(order)
		}
		for epoch := range 2 {
			for k, i := range order {
				if epoch == 1 && k == files/2 { // invalidates locations that were looked up ahead
					_, err := c.Free(t.Context(), "/set", true, false)
					ok(t, err)
				}
				path := filepath.Join(dir, entries[i].Name())
				if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want[i]) {
					t.Fatalf("epoch %d, shuffled %v: %s has %d bytes, want %d: %v",
						epoch, shuffled, path, len(got), len(want[i]), err)
				}
				drop(t, path)
			}
		}
	}
}

// TestDatasetWithWriters: while another client replaces files again and again, and the kernel
// forgets pages and names, each reader gets one version whole: no bytes of another one, and not its
// length.
func TestDatasetWithWriters(t *testing.T) {
	const files, versions, readers = 25, 4, 8
	clients, _ := clusterOf(t, 1, 2)
	size := func(file, version int) int { return 20_000 + 977*file + 4099*version }
	write := func(file, version int) {
		ok(t,
			clients[1].WriteFile(t.Context(), fmt.Sprintf("/%04d", file), patterned(file, version, size(file, version)),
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
					if n, _ := fmt.Sscanf(string(got[:min(len(got), 16)]), "%d/%d;", &file, &version); n != 2 ||
						!bytes.Equal(got, patterned(i, version, size(i, version))) {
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
	close(done)
	all.Wait()
	time.Sleep(10 * time.Millisecond) // what the kernel believes of names has run out
	for i := range files {
		path := fmt.Sprintf("%s/%04d", m.point, i)
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, patterned(i, versions, size(i, versions))) {
			t.Errorf("%s: the last version is not there: %d bytes, %v", path, len(got), err)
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

// TestDatasetByIndex checks that files that were never listed are read with batched lookups too.
func TestDatasetByIndex(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	point, files := mount(t, c[0], Options{Profile: Dataset}), 0
	(&lending{T: t}).until("a file is read with a batched lookup", func() bool {
		files++
		name, want := fmt.Sprint(files), patterned(files, 0, 30_000)
		ok(t,
			c[1].WriteFile(t.Context(), string(dfs.Root.Join(name)), want, client.WithWriteType(dfs.WriteCacheThrough)))
		for range 200 { // reach the read rate that enables batching, however slow the machine is
			fuseclient.For(c[0]).ReadSmallFile(t.Context(), &dfs.FileStatus{Length: 1, Persist: dfs.Persisted},
				make([]byte, 1), nil)
		}
		holds(t, filepath.Join(point, name), string(want))
		return c[0].Stats().AccessesNoted > 0 // no other path reports a file's first read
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
