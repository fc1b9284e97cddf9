//go:build e2e

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestDatasetUnfinished checks that lookups and listings hide a file until its first version is
// complete.
func TestDatasetUnfinished(t *testing.T) {
	c := cluster(t)
	w, err := c.Create(t.Context(), "/new")
	ok(t, err)
	ok(t, c.WriteFile(t.Context(), "/old", []byte("x")))
	point := mount(t, c, Options{Profile: Dataset})
	if _, err := os.Stat(point + "/new"); !os.IsNotExist(err) {
		t.Errorf("stat: %v", err)
	}
	if names, err := os.ReadDir(point); err != nil || len(names) != 1 || names[0].Name() != "old" {
		t.Errorf("the listing is %v: %v", names, err)
	}

	ok(t, w.Close())
	checkContent(t, point+"/new", "")
}

// TestDatasetReads checks whole, repeated and partial reads of files of various sizes.
func TestDatasetReads(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{Profile: Dataset})
	for name, size := range map[string]int{"small": 100 << 10, "even": server.MaxTransferBytes, "large": 5<<20 + 17} {
		want := make([]byte, size)
		for i := range want {
			want[i] = byte(i>>12 + i)
		}

		ok(t, c.WriteFile(t.Context(), "/"+name, want))
		for range 2 {
			if got, err := os.ReadFile(point + "/" + name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %d bytes of %d, %v", name, len(got), size, err)
			}
		}

		f, err := os.Open(point + "/" + name)
		ok(t, err)
		part := make([]byte, 5000)
		if n, err := f.ReadAt(part, int64(size-4000)); n != 4000 || !bytes.Equal(part[:n], want[size-4000:]) {
			t.Errorf("%s: the end has %d bytes, %v", name, n, err)
		}
		ok(t, f.Close())
	}
}

// manyFiles writes n persisted files to /set, with lengths around page and chunk boundaries.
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

// TestDatasetEpochs checks that a listed directory is read correctly in listing order and in random
// order, also after the kernel has dropped the pages and after the worker has evicted the files.
func TestDatasetEpochs(t *testing.T) {
	const files = 300
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, shuffled := range []bool{false, true} {
		dir := filepath.Join(mount(t, c, Options{Profile: Dataset}), "set")
		entries, err := os.ReadDir(dir)
		ok(t, err)
		if len(entries) != files {
			t.Fatalf("listed %d files, want %d", len(entries), files)
		}

		order := rand.Perm(files)
		if !shuffled {
			slices.Sort(order)
		}

		for epoch := range 2 {
			for k, i := range order {
				if epoch == 1 && k == files/2 {
					// Evict the files, so that prefetched block locations become stale.
					for _, e := range entries {
						_, err := c.Free(t.Context(), "/set/"+e.Name(), client.FreeOptions{})
						ok(t, err)
					}
				}

				path := filepath.Join(dir, entries[i].Name())
				if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want[i]) {
					t.Fatalf("epoch %d, shuffled %v: %s has %d bytes, want %d: %v",
						epoch, shuffled, path, len(got), len(want[i]), err)
				}
				dropPages(t, path)
			}
		}
	}
}

// TestDatasetWithWriters checks that every read returns one whole version while another client
// keeps replacing the files and the kernel keeps dropping pages and names.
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

	m := mounted(t, clients[0], Options{Profile: Dataset, ttl: 5 * time.Millisecond})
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
						continue // The opened version was replaced before it could be read.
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
	time.Sleep(10 * time.Millisecond) // until the kernel's cached names have expired

	for i := range files {
		path := fmt.Sprintf("%s/%04d", m.point, i)
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, patterned(i, versions, size(i, versions))) {
			t.Errorf("%s: the last version is not there: %d bytes, %v", path, len(got), err)
		}
	}
}

// TestDataset checks that a dataset mount of a subdirectory shows its files and rejects every
// change.
func TestDataset(t *testing.T) {
	c := cluster(t)
	ok(t, c.Mkdir(t.Context(), "/train"), c.WriteFile(t.Context(), "/train/a", []byte("one")),
		c.WriteFile(t.Context(), "/outside", []byte("x")))
	point := mount(t, c, Options{Root: "/train", Profile: Dataset})
	checkContent(t, point+"/a", "one")
	names, err := os.ReadDir(point)
	if err != nil || len(names) != 1 || names[0].Name() != "a" {
		t.Errorf("%v: %v", names, err)
	}

	if _, err := os.Stat(point + "/../outside"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a file outside the root is visible: %v", err)
	}

	for what, err := range map[string]error{
		"write": os.WriteFile(point+"/b", nil, 0o644), "remove": os.Remove(point + "/a"),
		"rename": os.Rename(point+"/a", point+"/b"),
		"chmod":  os.Chmod(point+"/a", 0o600), "mkdir": os.Mkdir(point+"/d", 0o755),
		"truncate": os.Truncate(point+"/a", 0),
		"link":     os.Symlink("a", point+"/l"), "touch": os.Chtimes(point+"/a", time.Now(), time.Now()),
	} {
		if !errors.Is(err, syscall.EROFS) {
			t.Errorf("%s: %v", what, err)
		}
	}
	checkContent(t, point+"/a", "one")
}
