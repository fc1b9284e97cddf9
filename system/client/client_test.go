package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// content returns n pseudo-random bytes.
func content(seed uint64, n int) []byte {
	r := rand.New(rand.NewPCG(seed, 7))
	b := make([]byte, n)
	for i := 0; i+8 <= n; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	return b
}

// TestWriteTypesRoundTrip checks every write type and read method with sizes around page and block
// boundaries.
func TestWriteTypesRoundTrip(t *testing.T) {
	sizes := []int{0, 1, 1<<20 - 1, 1 << 20, 1<<20 + 1, blockBytes, blockBytes + 1, 3*blockBytes + 12345}
	for _, writeType := range []dfs.WriteType{
		dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough, dfs.WriteCacheThrough,
	} {
		for i, size := range sizes {
			testenv.RunVirtual(t, fmt.Sprintf("%v/%d", writeType, size), func(t *testing.T) {
				c := newCluster(t, 3)
				path := dfs.MustPath(fmt.Sprintf("/%v-%d", writeType, size))
				want := content(uint64(i), size)
				c.ok(c.client.WriteFile(c.ctx, string(path), want, client.WithWriteType(writeType)))
				status, err := c.client.Stat(c.ctx, string(path))
				c.ok(err)
				if status.Length != int64(size) || !status.Completed {
					t.Fatalf("length %d, completed %v", status.Length, status.Completed)
				}

				if through := writeType == dfs.WriteThrough || writeType == dfs.WriteCacheThrough; through {
					entry, err := c.store.Stat(c.ctx, string(path[1:]))
					if err != nil || entry.Size != int64(size) || status.Persist != dfs.Persisted {
						t.Fatalf("the under store has %+v (%v), the status says %v", entry, err, status.Persist)
					}
				}
				readEveryWay(t, c, path, want)
			})
		}
	}
}

func readEveryWay(t *testing.T, c *cluster, path dfs.Path, want []byte) {
	t.Helper()
	whole, err := c.client.ReadFile(c.ctx, string(path))
	if err != nil || !bytes.Equal(whole, want) {
		t.Fatalf("ReadFile: %d bytes, %v", len(whole), err)
	}

	f, err := c.client.Open(c.ctx, string(path))
	c.ok(err)
	defer f.Close()

	var out bytes.Buffer
	if _, err := f.WriteTo(&out); err != nil || !bytes.Equal(out.Bytes(), want) {
		t.Fatalf("WriteTo: %d bytes, %v", out.Len(), err)
	}

	_, err = f.Seek(0, io.SeekStart)
	c.ok(err)

	var slow []byte
	for buf := make([]byte, 99_991); ; {
		n, err := f.Read(buf)
		slow = append(slow, buf[:n]...)
		if errors.Is(err, io.EOF) {
			break
		}
		c.ok(err)
	}

	if !bytes.Equal(slow, want) {
		t.Fatalf("Read: %d bytes that differ", len(slow))
	}

	r := rand.New(rand.NewPCG(1, uint64(len(want))))
	for range 8 {
		offset := r.IntN(len(want) + 1)
		p := make([]byte, r.IntN(blockBytes+1000))
		n, err := f.ReadAt(p, int64(offset))
		if end := min(offset+len(p), len(want)); n != end-offset || !bytes.Equal(p[:n], want[offset:end]) ||
			(n < len(p)) != errors.Is(err, io.EOF) {
			t.Fatalf("ReadAt(%d,+%d): %d bytes, %v", offset, len(p), n, err)
		}
	}
}

// TestConcurrentReaders checks that one File serves concurrent ReadAt calls and a sequential
// reader.
func TestConcurrentReaders(t *testing.T) { testenv.Virtual(t, testConcurrentReaders) }

func testConcurrentReaders(t *testing.T) {
	c := newCluster(t, 2)
	want := content(3, 2*blockBytes)
	c.ok(c.client.WriteFile(c.ctx, "/f", want))
	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)
	defer f.Close()

	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			p := make([]byte, 300_000)
			at := i * 500_000
			if n, err := f.ReadAt(p, int64(at)); (err != nil && !errors.Is(err, io.EOF)) ||
				!bytes.Equal(p[:n], want[at:at+n]) {
				t.Errorf("at %d: %d bytes, %v", at, n, err)
			}
		})
	}

	wg.Go(func() {
		if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
			t.Errorf("ReadAll: %d bytes, %v", len(got), err)
		}
	})
	wg.Wait()
}

// TestDamagedChunk checks that a corrupt chunk is read again from another worker, and is an error
// if there is no good replica.
func TestDamagedChunk(t *testing.T) { testenv.Virtual(t, testDamagedChunk) }

func testDamagedChunk(t *testing.T) {
	c := newCluster(t, 3)
	want := content(4, blockBytes)
	c.ok(c.client.WriteFile(c.ctx, "/through", want, client.WithWriteType(dfs.WriteThrough)))

	for _, w := range c.workers[:2] { // Two of the three workers send a corrupt chunk.
		w.with(func() { w.damage = 1 })
	}

	if got, err := c.client.ReadFile(c.ctx, "/through"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
	if s := c.client.Stats(); s.CorruptChunks != s.Failovers || s.CorruptChunks > 2 {
		t.Errorf("stats = %+v, want at most 2 corrupt chunks and one failover for each", s)
	}

	c.ok(c.client.WriteFile(c.ctx, "/single", want))
	for _, w := range c.workers {
		w.with(func() { w.damage = 1 << 30 })
	}

	_, err := c.client.ReadFile(c.ctx, "/single")
	c.wants(dfs.Corrupted, err)
}

// TestWorkerDiesWhileWriting checks that unacknowledged data is replayed to another worker, for
// every write type.
func TestWorkerDiesWhileWriting(t *testing.T) {
	for _, writeType := range []dfs.WriteType{
		dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough, dfs.WriteCacheThrough,
	} {
		testenv.RunVirtual(t, writeType.String(), func(t *testing.T) {
			c := newCluster(t, 3)
			var faults atomic.Int32
			for _, w := range c.workers {
				w.fault = func(w *memWorker, event string) error {
					if event == "write" && w.writes == 2 && faults.Add(1) <= 2 {
						return dfs.Errorf(dfs.Unavailable, "write", w.id, "it is dying")
					}
					return nil
				}
			}

			want := content(5, 2*blockBytes+77)
			c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(writeType)))
			if faults.Load() == 0 {
				t.Fatal("no worker failure was injected")
			}
			if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%d bytes, %v", len(got), err)
			}
		})
	}
}

// TestDurableReplicas checks that a block with two durable replicas survives the loss of one, also
// when it overwrites a file that had fewer.
func TestDurableReplicas(t *testing.T) { testenv.Virtual(t, testDurableReplicas) }

func testDurableReplicas(t *testing.T) {
	c := newCluster(t, 3)
	want := content(6, blockBytes)
	c.ok(c.client.WriteFile(c.ctx, "/f", content(5, 10)))
	c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteAsyncThrough),
		client.WithDurableReplicas(2)))
	blocks, err := c.client.Locate(c.ctx, "/f")
	c.ok(err)
	if len(blocks) != 1 || len(blocks[0].Workers) != 2 {
		t.Fatalf("located %v, want one block on two workers", blocks)
	}

	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)

	for _, w := range c.workers {
		if w.id == string(blocks[0].Workers[0]) {
			w.kill()
		}
	}

	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
}

// TestDataLost checks that a block whose only worker is gone is reported as lost.
func TestDataLost(t *testing.T) { testenv.Virtual(t, testDataLost) }

func testDataLost(t *testing.T) {
	c := newCluster(t, 2)
	c.ok(c.client.WriteFile(c.ctx, "/f", content(1, 100)))
	blocks, err := c.client.Locate(c.ctx, "/f")
	c.ok(err)

	for _, w := range c.workers {
		if w.id == string(blocks[0].Workers[0]) {
			w.kill()
		}
	}

	_, err = c.client.ReadFile(c.ctx, "/f")
	c.wants(dfs.DataLost, err)
}

// TestVersions checks that an open file keeps its version during an overwrite, that an incomplete
// file cannot be opened, and that an aborted one disappears.
func TestVersions(t *testing.T) { testenv.Virtual(t, testVersions) }

func testVersions(t *testing.T) {
	c := newCluster(t, 2)
	first, second := content(1, 500_000), content(2, 400_000)
	c.ok(c.client.WriteFile(c.ctx, "/f", first))
	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)
	defer f.Close()

	w, err := c.client.Create(c.ctx, "/f", client.WithOverwrite())
	c.ok(err)
	_, err = w.Write(second)
	c.ok(err)
	if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, first) {
		t.Errorf("before the close: %d bytes, %v, want the first version", len(got), err)
	}

	c.ok(w.Close())
	if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, second) {
		t.Errorf("after the close: %d bytes, %v, want the second version", len(got), err)
	}
	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, first) {
		t.Errorf("the open file: %d bytes, %v, want the first version", len(got), err)
	}

	w, err = c.client.Create(c.ctx, "/g")
	c.ok(err)
	_, err = c.client.Open(c.ctx, "/g")
	c.wants(dfs.Incomplete, err)
	w.Abort()
	c.wants(dfs.Canceled, w.Close())
	_, err = c.client.Stat(c.ctx, "/g")
	c.wants(dfs.NotFound, err)
}

// TestStaleUnderStore checks that a File that has returned no data switches to a version replaced
// in the under store.
func TestStaleUnderStore(t *testing.T) { testenv.Virtual(t, testStaleUnderStore) }

func testStaleUnderStore(t *testing.T) {
	c := newCluster(t, 2)
	c.ok(c.client.WriteFile(c.ctx, "/f", content(1, 1000), client.WithWriteType(dfs.WriteThrough)))
	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)
	defer f.Close()

	want := content(2, 2000)
	w, err := c.store.Create(c.ctx, "f", ufs.CreateOptions{})
	c.ok(err)
	_, err = w.Write(want)
	c.ok(err)
	_, err = w.Commit(c.ctx, ufs.CommitOptions{Mode: 0o644})
	c.ok(err)
	got, err := io.ReadAll(f)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes, %v, want the new content", len(got), err)
	}
}

// TestExactlyOnce checks that mutations take effect once although responses are lost.
func TestExactlyOnce(t *testing.T) { testenv.Virtual(t, testExactlyOnce) }

func testExactlyOnce(t *testing.T) {
	c := newCluster(t, 1)
	var lost atomic.Int64
	c.proxy.lose = func(*pb.OperationBatch) error {
		if lost.Add(1)%3 != 0 {
			return dfs.Errorf(dfs.Unavailable, "answer", "", "the answer was lost")
		}
		return nil
	}

	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			dir := dfs.MustPath(fmt.Sprintf("/d%d", i))
			steps := []error{
				c.client.Mkdir(c.ctx, string(dir)), // A duplicate would fail with AlreadyExists.
				c.client.WriteFile(c.ctx, string(dir.Join("f")), []byte("x")),
				// A duplicate would fail with NotFound.
				c.client.Rename(c.ctx, string(dir.Join("f")), string(dir.Join("g")), client.WithNoReplace()),
				c.client.SetXattr(c.ctx, string(dir.Join("g")), "user.k", []byte("v"), client.XattrCreate),
				// A duplicate would fail with NotFound.
				c.client.Remove(c.ctx, string(dir.Join("g")), client.RemoveOptions{}),
				c.client.Remove(c.ctx, string(dir), client.RemoveOptions{}),
			}

			for k, err := range steps {
				if err != nil {
					t.Errorf("%s, step %d: %v", dir, k, err)
				}
			}
		})
	}
	wg.Wait()
}

// TestSessionExpires checks that an expired session is replaced transparently, unless a mutation's
// outcome is unknown.
func TestSessionExpires(t *testing.T) { testenv.Virtual(t, testSessionExpires) }

func testSessionExpires(t *testing.T) {
	c := newCluster(t, 0)
	c.ok(c.client.Mkdir(c.ctx, "/a"))

	var answers []error
	c.proxy.lose = func(b *pb.OperationBatch) error {
		if len(answers) == 0 || b.Operations[0].Sequence == 0 {
			return nil
		}
		next := answers[0]
		answers = answers[1:]
		return next
	}

	expired := dfs.Errorf(dfs.SessionExpired, "check session", "", "it is not known")
	answers = []error{expired}

	// The master applies the first attempt, so the retry needs WithParents to succeed.
	err := c.client.Mkdir(c.ctx, "/b", client.WithParents())
	c.ok(err)
	answers = []error{dfs.Errorf(dfs.Unavailable, "answer", "", "lost"), expired}
	err = c.client.Mkdir(c.ctx, "/c")
	c.wants(dfs.SessionExpired, err)
	if !bytes.Contains([]byte(err.Error()), []byte("outcome is unknown")) {
		t.Errorf("error %v does not mention the unknown outcome", err)
	}
}

// TestNamespace exercises copying, pinning, extended attributes, walking and removal.
func TestNamespace(t *testing.T) { testenv.Virtual(t, testNamespace) }

func testNamespace(t *testing.T) {
	c := newCluster(t, 1)
	fsys := c.client
	c.ok(fsys.Mkdir(c.ctx, "/a/b/c", client.WithParents(), client.WithMode(0o700)))
	c.ok(fsys.WriteFile(c.ctx, "/a/b/f", []byte("hello")))
	c.ok(fsys.Copy(c.ctx, "/a/b/f", "/a/b/g"))
	c.ok(fsys.Pin(c.ctx, "/a/b/f"))
	s, err := fsys.Stat(c.ctx, "/a/b/f")
	c.ok(err)
	if !s.Pinned {
		t.Error("the file is not pinned")
	}

	c.ok(fsys.Unpin(c.ctx, "/a/b/f"))
	c.ok(fsys.SetXattr(c.ctx, "/a/b/f", "user.k", []byte("v"), client.XattrCreate))
	c.wants(dfs.AlreadyExists, fsys.SetXattr(c.ctx, "/a/b/f", "user.k", nil, client.XattrCreate))
	if v, err := fsys.Xattr(c.ctx, "/a/b/f", "user.k"); err != nil || string(v) != "v" {
		t.Errorf("xattr %q, %v", v, err)
	}

	c.ok(fsys.RemoveXattr(c.ctx, "/a/b/f", "user.k"))
	_, err = fsys.Xattr(c.ctx, "/a/b/f", "user.k")
	c.wants(dfs.NotFound, err)

	var walked []dfs.Path
	c.ok(fsys.WalkDir(c.ctx, "/a", func(visited string, _ *dfs.FileStatus, err error) error {
		p := dfs.Path(visited)
		walked = append(walked, p)
		if p == "/a/b/f" {
			return fs.SkipDir // This skips the rest of f's directory.
		}
		return err
	}))

	if got := fmt.Sprint(walked); got != "[/a /a/b /a/b/c /a/b/f]" {
		t.Errorf("walked %s", got)
	}
	if ok, err := fsys.Exists(c.ctx, "/a/b/none"); ok || err != nil {
		t.Errorf("exists: %v, %v", ok, err)
	}

	mounts, err := admin.For(fsys).Mounts(c.ctx)
	if err != nil || len(mounts) != 1 || mounts[0].URI != "mem://root" {
		t.Errorf("mounts %v, %v", mounts, err)
	}

	workers, err := admin.For(fsys).Workers(c.ctx)
	if err != nil || len(workers) != 1 || workers[0].CapacityBytes() != 1<<30 || !workers[0].Registered {
		t.Errorf("workers %v, %v", workers, err)
	}

	c.wants(dfs.NotEmpty, fsys.Remove(c.ctx, "/a", client.RemoveOptions{}))
	c.ok(fsys.Remove(c.ctx, "/a", client.RemoveOptions{Recursive: true}))
}

// TestListPages checks that a listing of several pages is complete and sorted, and can be stopped
// early.
func TestListPages(t *testing.T) { testenv.Virtual(t, testListPages) }

func testListPages(t *testing.T) {
	c := newCluster(t, 0)
	const files = 2010 // three pages
	var wg sync.WaitGroup
	for i := range 64 {
		wg.Go(func() {
			for k := i; k < files; k += 64 {
				if err := c.client.WriteFile(c.ctx, fmt.Sprintf("/f%05d", k), nil); err != nil {
					t.Error(err)
				}
			}
		})
	}

	wg.Wait()
	n := 0
	for s, err := range c.client.List(c.ctx, "/") {
		c.ok(err)
		if want := fmt.Sprintf("f%05d", n); s.Name != want {
			t.Fatalf("entry %d is %s", n, s.Name)
		}
		n++
	}

	if n != files {
		t.Errorf("%d entries, want %d", n, files)
	}

	for range c.client.List(c.ctx, "/") {
		break
	}
}

// TestFS runs fstest.TestFS on the io/fs view.
func TestFS(t *testing.T) { testenv.Virtual(t, testFS) }

func testFS(t *testing.T) {
	c := newCluster(t, 1)
	c.ok(c.client.Mkdir(c.ctx, "/dir/sub", client.WithParents()))

	for _, p := range []dfs.Path{"/a.txt", "/dir/b.bin", "/dir/sub/c", "/dir/empty"} {
		c.ok(c.client.WriteFile(c.ctx, string(p), content(uint64(len(p)), len(p)*3)))
	}

	if err := fstest.TestFS(c.client.FS(c.ctx), "a.txt", "dir/b.bin", "dir/sub/c", "dir/empty"); err != nil {
		t.Error(err)
	}

	_, err := fs.Stat(c.client.FS(c.ctx), "none")
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want fs.ErrNotExist", err)
	}
}

// TestOverwriteLargeFile checks that a large file can be overwritten. The client completes a large
// file in its separate session for slow operations, so the master must accept the completion from a
// session other than the one that began the write.
func TestOverwriteLargeFile(t *testing.T) { testenv.Virtual(t, testOverwriteLargeFile) }

func testOverwriteLargeFile(t *testing.T) {
	c := withRealWorkers(t, 1)
	through := client.WithWriteType(dfs.WriteCacheThrough)
	c.ok(c.client.WriteFile(c.ctx, "/f", []byte("old"), through))
	data := content(1, 17<<20)
	c.ok(c.client.WriteFile(c.ctx, "/f", data, through, client.WithOverwrite()))
	c.hasBytes("/f", data)
}

// withRealWorkers starts a cluster of production nodes, with short-circuit reads disabled.
func withRealWorkers(t *testing.T, workers int) *cluster {
	c := &cluster{t: t, h: host.NewReal(), ctx: t.Context()}
	port, err := hosttest.FreePorts(90)
	c.ok(err)
	dir := t.TempDir()
	nodes, err := node.StartCluster(c.h,
		node.UpConfig{Dir: dir, Masters: 1, Workers: workers, Port: port, Capacity: "1GiB", Exported: []string{"/"}})
	c.ok(err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		c.ok(nodes.Stop(ctx))
	})

	c.ok(nodes.Ready(c.ctx))
	c.address = nodes.Masters()[0]

	c.client = c.newClientFor(hostclient.Config{
		Host: c.h,
		Config: client.Config{
			Masters: nodes.Masters(), Identity: dfs.Identity{User: "root"}, BlockSizeBytes: blockBytes,
			DisableShortCircuit: true,
		},
	})
	return c
}

func (c *cluster) hasBytes(path dfs.Path, want []byte) {
	c.t.Helper()
	if got, err := c.client.ReadFile(c.ctx, string(path)); err != nil || !bytes.Equal(got, want) {
		c.t.Fatalf("ReadFile(%s) returned %d bytes that differ from the %d written: %v", path, len(got), len(want), err)
	}
}
