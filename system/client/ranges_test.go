package client_test

import (
	"bytes"
	"context"
	"io"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// randomRanges returns unordered, overlapping ranges, including empty ones and ones beyond the end.
func randomRanges(r *rand.Rand, n, size, longest int) []client.Range {
	ranges := []client.Range{
		{Offset: int64(size - 1), Data: make([]byte, 9)}, {Offset: math.MaxInt64, Data: make([]byte, 9)},
		{Offset: 5, N: 7},
	}
	for range n {
		ranges = append(ranges, client.Range{Offset: int64(r.IntN(size)), Data: make([]byte, 1+r.IntN(longest))})
	}
	return ranges
}

// readsRanges checks ReadRanges against a bytes.Reader.
func (c *cluster) readsRanges(f *client.File, data []byte, ranges []client.Range) {
	c.t.Helper()
	c.ok(f.ReadRanges(c.ctx, ranges))
	for _, r := range ranges {
		want := make([]byte, len(r.Data))
		if n, _ := bytes.NewReader(data).ReadAt(want, r.Offset); r.N != n || !bytes.Equal(r.Data, want) {
			c.t.Fatalf("range of %d bytes at %d: wrong data or length: N = %d, want %d", len(r.Data), r.Offset, r.N, n)
		}
	}
}

// served returns and resets the workers' request and byte counts.
func (c *cluster) served() (requests, bytes, workers int) {
	for _, w := range c.workers {
		w.with(func() {
			requests = requests + w.asked
			bytes = bytes + w.sent
			workers = workers + min(w.asked, 1)
			w.asked, w.sent = 0, 0
		})
	}
	return requests, bytes, workers
}

// opens opens /f, and closes it when the test ends.
func (c *cluster) opens(cl *client.Client, opts ...client.OpenOption) *client.File {
	f, err := cl.Open(c.ctx, "/f", opts...)
	c.ok(err)
	c.t.Cleanup(func() { _ = f.Close() })
	return f
}

// replicated returns a cluster with a file that is cached on both of its workers, and is large
// enough that a read is striped across them.
func replicated(t *testing.T) (*cluster, []byte) {
	c := newClusterLostAfter(t, 2, time.Hour)
	data := content(3, 21<<20+77)
	c.ok(c.client.WriteFile(c.ctx, "/f", data, client.WithBlockSize(19<<20),
		client.WithWriteType(dfs.WriteAsyncThrough), client.WithDurableReplicas(2)))
	return c, data
}

// TestReadRanges checks that ReadRanges sends one request per worker.
func TestReadRanges(t *testing.T) { testenv.Virtual(t, testReadRanges) }

func testReadRanges(t *testing.T) {
	c := newCluster(t, 3)
	data := content(1, 9<<20+5)
	r := rand.New(rand.NewPCG(1, 2))
	c.ok(c.client.WriteFile(c.ctx, "/f", data))

	f := c.opens(c.client)
	for _, shape := range [][2]int{{0, 1}, {1000, 300}, {8, 5 << 20}} {
		c.readsRanges(f, data, randomRanges(r, shape[0], len(data), shape[1]))
		if requests, _, workers := c.served(); requests != workers {
			t.Errorf("%d ranges: %d requests to %d workers, want one per worker", shape[0], requests, workers)
		}
	}

	c.readsRanges(f, data, randomRanges(r, 5000, 1000, 10))
	if requests, _, _ := c.served(); requests != 2 {
		t.Errorf("ranges beyond the per-request limit took %d requests, want 2", requests)
	}
}

// TestReadRangesLocal checks that local ranges need no Read request.
func TestReadRangesLocal(t *testing.T) { testenv.Virtual(t, testReadRangesLocal) }

func testReadRangesLocal(t *testing.T) {
	c, _, f, data := localFile(t, host.NewReal(), t.Context(), 1<<20, 256<<10)
	c.readsRanges(f, data, randomRanges(rand.New(rand.NewPCG(1, 2)), 30, len(data), 300_000))
	if requests, _, _ := c.served(); requests != 0 {
		t.Errorf("%d requests", requests)
	}
}

// TestReadRangesRefused checks the error kinds, and that N is zero after an error.
func TestReadRangesRefused(t *testing.T) { testenv.Virtual(t, testReadRangesRefused) }

func testReadRangesRefused(t *testing.T) {
	c, f, _ := remoteFile(t, 1, 100)
	c.ok(f.ReadRanges(c.ctx, nil))
	ranges := []client.Range{{Data: make([]byte, 5), N: 5}, {Offset: -1}}
	c.wants(dfs.InvalidArgument, f.ReadRanges(c.ctx, ranges))
	ended, end := context.WithCancel(c.ctx)
	end()
	c.wants(dfs.Canceled, f.ReadRanges(ended, ranges[:1]))
	c.workers[0].with(func() { c.workers[0].damage = 100 })
	c.wants(dfs.Corrupted, f.ReadRanges(c.ctx, ranges[:1]))
	c.ok(f.Close())
	c.wants(dfs.InvalidArgument, f.ReadRanges(c.ctx, ranges[:1]))
	if ranges[0].N != 0 {
		t.Errorf("N is %d", ranges[0].N)
	}
}

// TestReadRangesOfOneVersion checks ReadRanges after the file was replaced and a block of the old
// version was evicted. A File that has not yet returned data must read all ranges from the new
// version, and one that has must return Stale.
func TestReadRangesOfOneVersion(t *testing.T) { testenv.Virtual(t, testReadRangesOfOneVersion) }

func testReadRangesOfOneVersion(t *testing.T) {
	c := newCluster(t, 1)
	through := client.WithWriteType(dfs.WriteCacheThrough)
	first, second := content(1, 2*blockBytes), content(2, 2*blockBytes-9)
	both := func() []client.Range {
		return []client.Range{{Data: make([]byte, 50)}, {Offset: 2*blockBytes - 50, Data: make([]byte, 50)}}
	}
	c.ok(c.client.WriteFile(c.ctx, "/f", first, through))
	fresh, used := c.opens(c.client), c.opens(c.client)
	c.readsRanges(used, first, both())
	c.ok(c.client.WriteFile(c.ctx, "/f", second, through))
	c.workers[0].with(func() { delete(c.workers[0].blocks, dfs.BlockID{File: used.Status().File(), Index: 1}) })
	c.readsRanges(fresh, second, both())
	c.wants(dfs.Stale, used.ReadRanges(c.ctx, both()))
}

// longReads are the methods that can read a whole file.
var longReads = map[string]func(f *client.File, p []byte) error{
	"ReadAt":  func(f *client.File, p []byte) error { _, err := f.ReadAt(p, 0); return err },
	"Read":    func(f *client.File, p []byte) error { _, err := io.ReadFull(f, p); return err },
	"WriteTo": func(f *client.File, p []byte) error { _, err := f.WriteTo(bytes.NewBuffer(p[:0])); return err },
	"ReadRanges": func(f *client.File, p []byte) error {
		return f.ReadRanges(context.Background(), []client.Range{{Data: p}})
	},
}

// readsLong reads the whole file with the given method. It uses a new client, so that earlier
// failures do not affect the choice of workers.
func (c *cluster) readsLong(method string, data []byte) client.Stats {
	c.t.Helper()
	cl := c.newClient(c.address)
	got := make([]byte, len(data))
	if err := longReads[method](c.opens(cl), got); err != nil || !bytes.Equal(got, data) ||
		cl.Stats().ReadBufferBytes != 0 {
		c.t.Fatalf("%s: wrong data or leaked buffers: %v, %+v", method, err, cl.Stats())
	}
	return cl.Stats()
}

// TestReplicasInParallel checks that long reads use both replicas concurrently and fetch each byte
// once.
func TestReplicasInParallel(t *testing.T) { testenv.Virtual(t, testReplicasInParallel) }

func testReplicasInParallel(t *testing.T) {
	c, data := replicated(t)
	for method := range longReads {
		var asked sync.WaitGroup
		for _, w := range c.workers {
			asked.Add(1)
			w.with(func() { w.stall = sync.OnceFunc(func() { asked.Done(); asked.Wait() }) })
		}
		stats := c.readsLong(method, data)
		if _, sent, _ := c.served(); sent != len(data) || stats.Failovers != 0 {
			t.Fatalf("%s: %d bytes sent for %d, %d failovers", method, sent, len(data), stats.Failovers)
		}
	}
}

// TestReplicaFails checks that a striped read continues on the other replica if either one fails.
func TestReplicaFails(t *testing.T) { testenv.Virtual(t, testReplicaFails) }

func testReplicaFails(t *testing.T) {
	c, data := replicated(t)
	for method := range longReads {
		for _, w := range c.workers {
			for kind, good := range map[dfs.Kind]int{dfs.Unavailable: 2, dfs.Corrupted: 0} {
				w.with(func() {
					w.fault = func(*memWorker, string) error {
						good--
						if good < 0 {
							return dfs.Errorf(kind, "read", "", "injected")
						}
						return nil
					}
				})
				c.readsLong(method, data)
			}
			w.with(func() { w.fault = nil })
		}
	}
}

// TestReplicasOfPersisted checks that a striped read of an uncached file uses no more workers than
// the file's minimum replication, since each of them fetches the block from the under store.
func TestReplicasOfPersisted(t *testing.T) { testenv.Virtual(t, testReplicasOfPersisted) }

func testReplicasOfPersisted(t *testing.T) {
	data := content(4, 16<<20)
	for least, want := range []int{1, 1, 2} {
		c := newCluster(t, 3)
		c.ok(c.client.WriteFile(c.ctx, "/f", data, client.WithBlockSize(16<<20),
			client.WithWriteType(dfs.WriteThrough), client.WithReplication(int32(least), 0)))
		for method := range longReads {
			c.readsLong(method, data)
		}
		if _, _, workers := c.served(); workers != want {
			t.Errorf("minimum replication %d: unexpected number of workers used: %d", least, workers)
		}
	}
}

// TestReadRangesConcurrent checks concurrent ReadRanges calls alongside a sequential reader.
func TestReadRangesConcurrent(t *testing.T) { testenv.Virtual(t, testReadRangesConcurrent) }

func testReadRangesConcurrent(t *testing.T) {
	c, data := replicated(t)
	f := c.opens(c.client)
	var wg sync.WaitGroup
	for seed := range uint64(4) {
		wg.Go(func() {
			ranges := randomRanges(rand.New(rand.NewPCG(seed, 1)), 200, len(data), 5000)[3:]
			if err := f.ReadRanges(c.ctx, ranges); err != nil {
				t.Error(err)
			}
			for _, r := range ranges {
				if r.N == 0 || !bytes.HasPrefix(data[r.Offset:], r.Data[:r.N]) {
					t.Errorf("%d wrong bytes at %d", r.N, r.Offset)
				}
			}
		})
	}

	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, data) {
		t.Errorf("concurrent ReadAll: wrong data (%d bytes), err = %v", len(got), err)
	}
	wg.Wait()
}

// TestReadRangesCanceled checks that cancellation ends requests and does not count as a failover.
func TestReadRangesCanceled(t *testing.T) { testenv.Virtual(t, testReadRangesCanceled) }

func testReadRangesCanceled(t *testing.T) {
	c, f, data := remoteFile(t, 1, 1000)
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()

	w := c.workers[0]
	w.with(func() { w.stall = func() { cancel(); <-t.Context().Done() } })
	ranges := []client.Range{{Offset: 7, Data: make([]byte, 9)}}
	c.wants(dfs.Canceled, f.ReadRanges(ctx, ranges))
	w.with(func() { w.stall = nil })
	c.readsRanges(f, data, ranges)
	if n := c.client.Stats().Failovers; n != 0 {
		t.Errorf("%d failovers", n)
	}
}

// TestReadRangesStayTogether checks that a failed worker's ranges move to the other replica in one
// request.
func TestReadRangesStayTogether(t *testing.T) { testenv.Virtual(t, testReadRangesStayTogether) }

func testReadRangesStayTogether(t *testing.T) {
	c, data := replicated(t)
	w := c.workers[0]
	w.with(func() { w.fault = func(w *memWorker, _ string) error { return errDying(w) } })
	c.readsRanges(c.opens(c.client), data, randomRanges(rand.New(rand.NewPCG(5, 5)), 500, len(data), 100))
	if requests, _, _ := c.served(); requests != 3 {
		t.Errorf("%d requests, want 3 (one per worker and one retry)", requests)
	}
}

// TestReplicaHangs checks that a long read fails over from a replica that hangs.
func TestReplicaHangs(t *testing.T) { testenv.Virtual(t, testReplicaHangs) }

func testReplicaHangs(t *testing.T) {
	c, data := replicated(t)
	w := c.workers[1]
	w.with(func() { w.stall = func() { <-t.Context().Done() } })
	for _, method := range []string{"Read", "ReadAt"} {
		got := make([]byte, len(data))
		if err := longReads[method](c.opens(c.withTimeout(time.Second, c.address)), got); err != nil ||
			!bytes.Equal(got, data) {
			t.Errorf("%s: %v", method, err)
		}
	}
}

// TestStripedReadAt checks that a striped ReadAt returns io.EOF at the end, and only a contiguous
// prefix after an error.
func TestStripedReadAt(t *testing.T) { testenv.Virtual(t, testStripedReadAt) }

func testStripedReadAt(t *testing.T) {
	const offset = 12345
	c, data := replicated(t)
	f := c.opens(c.client)
	got := make([]byte, len(data))
	if n, err := f.ReadAt(got, offset); err != io.EOF || !bytes.Equal(got[:n], data[offset:]) {
		t.Fatalf("%d bytes, %v", n, err)
	}

	// The stripes behind the unreadable byte succeed, whichever of them the workers serve first.
	const unreadable = 5 << 20
	for _, w := range c.workers {
		w.with(func() { w.unreadable = unreadable })
	}

	clear(got)
	n, err := f.ReadAt(got, offset)
	c.wants(dfs.Corrupted, err)
	if n == 0 || offset+n > unreadable || !bytes.HasPrefix(data[offset:], got[:n]) {
		t.Errorf("ReadAt returned %d bytes, want a nonempty correct prefix that ends before the error", n)
	}
}
