package dataserver_test

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/tier"
	"github.com/forebay/forebay/system/worker/workertest"
)

const mib = workertest.MiB

// cluster is one data server with its block store and under store.
type cluster struct {
	*testing.T
	store  *blockstore.Store
	ufs    *mem.Store
	server *dataserver.Server
	client workertest.Client // set by start

	mounted atomic.Int64 // calls of Config.Mount
}

// serve returns a server without a listener. MaxWrites is 1, so a write that fails to release its
// semaphore blocks the next write.
func serve(t *testing.T, capacity int64) *cluster {
	h := workertest.NewNode()
	c := &cluster{T: t, ufs: mem.New(h)}
	mount := func(context.Context, dfs.MountID) (ufs.Store, error) {
		c.mounted.Add(1)
		return c.ufs, nil
	}
	store, err := blockstore.Open(t.Context(), h,
		blockstore.Config{Tiers: []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: capacity}},
			WriteWait: 50 * time.Millisecond, ScrubBytesPerSecond: -1})
	if err != nil {
		t.Fatal(err)
	}

	c.store = store
	fetcher := fetch.New(h, fetch.Config{Store: store, Mount: mount})
	c.server = dataserver.New(h, dataserver.Config{Store: store, Fetcher: fetcher, Mount: mount, MaxWrites: 1})
	t.Cleanup(func() { fetcher.Close(); store.Close() })
	return c
}

// start returns a server and a client connected over loopback gRPC.
func start(t *testing.T, capacity int64) *cluster {
	c := serve(t, capacity)
	c.client = workertest.Serve(t, host.NewReal(), func(s host.Server) { proto.RegisterDataServer(s, c.server) })
	return c
}

// upload writes content in chunks, followed by the last message if last is true. change, if not
// nil, may modify each chunk.
func (c *cluster) upload(
	header *proto.WriteHeader, content []byte, chunk int, last bool, change func(*proto.WriteRequest),
) (*proto.WriteResponse, error) {
	return c.client.Upload(header, 0, content, chunk, last, change)
}

// random returns n bytes of test data that depend only on n.
func random(n int64) []byte { return workertest.Content(uint64(n), n) }

// file returns a reference to version 1 of an unpersisted file at dir/INODE.
func file(inode uint64, length int64) *proto.FileRef { return workertest.Ref(inode, length) }

// TestWriteRead writes a file with each write type and checks that the file reads back correctly,
// from the cache or from the under store.
func TestWriteRead(t *testing.T) {
	content := random(5*mib + 321)
	for i, test := range []struct {
		name         string
		writeType    dfs.WriteType
		toUfs, cache bool
	}{
		{"MUST_CACHE", dfs.WriteMustCache, false, true}, {"ASYNC_THROUGH", dfs.WriteAsyncThrough, false, true},
		{"CACHE_THROUGH", dfs.WriteCacheThrough, true, true}, {"THROUGH", dfs.WriteThrough, true, false},
	} {
		testenv.RunVirtual(t, test.name, func(t *testing.T) {
			c := start(t, 100*mib)
			ref := file(uint64(i+1), int64(len(content)))
			header := &proto.WriteHeader{
				File: ref, ToUfs: test.toUfs, WriteType: proto.WriteType(test.writeType),
			}
			response, err := c.upload(header, content, 700_000, true, func(m *proto.WriteRequest) {
				m.Cache = test.cache
			})
			if err != nil || response.Length != int64(len(content)) || (len(response.Blocks) == 3) != test.cache ||
				(response.Prepared != 0) != header.ToUfs {
				t.Fatalf("response %v, %v", response, err)
			}

			if header.ToUfs {
				if _, err := c.ufs.Stat(t.Context(), ref.UfsPath); !dfs.IsKind(err, dfs.NotFound) {
					t.Errorf("before the commit: %v", err)
				}

				fingerprint := c.client.Commit(ref, response.Prepared)
				e, err := c.ufs.Stat(t.Context(), ref.UfsPath)
				if err != nil || e.Mode != 0o640 || e.Fingerprint != fingerprint {
					t.Errorf("in the under store: %+v, %v", e, err)
				}
				ref.Persisted, ref.Fingerprint = true, fingerprint
			}

			// Only the first read shows whether the write was cached, because that read fills the
			// cache itself.
			for _, codec := range []bool{true, false} {
				got, cached, err := c.client.Download(&proto.ReadRequest{File: ref, Length: ref.Length}, codec)
				if err != nil || !bytes.Equal(got, content) || (codec && cached != test.cache) {
					t.Errorf("read: %d bytes, cached %v, %v", len(got), cached, err)
				}
			}
		})
	}
}

// TestBrokenWrites checks that a truncated, corrupted or malformed write fails with the right kind
// and leaves nothing behind.
func TestBrokenWrites(t *testing.T) {
	content := random(3 * mib)

	tests := []struct {
		name   string
		header *proto.WriteHeader
		last   bool
		change func(*proto.WriteRequest)
		kind   dfs.Kind
	}{
		{"no last message", &proto.WriteHeader{File: file(1, 0), ToUfs: true}, false, nil, dfs.Canceled},
		{"damaged", &proto.WriteHeader{File: file(2, 0), ToUfs: true}, true, func(m *proto.WriteRequest) {
			m.Crc32C++
		}, dfs.Corrupted},
		{"gap", &proto.WriteHeader{File: file(3, 0), ToUfs: true}, true, func(m *proto.WriteRequest) {
			m.Offset *= 2
		}, dfs.InvalidArgument},
		{"backwards", &proto.WriteHeader{File: file(4, 0)}, true, func(m *proto.WriteRequest) {
			m.Offset = 10 - m.Offset/mib
		}, dfs.InvalidArgument},
		{"no header", nil, true, nil, dfs.InvalidArgument},
		{"no block size", &proto.WriteHeader{File: &proto.FileRef{Inode: 1}}, true, nil, dfs.InvalidArgument},
		{"outside", &proto.WriteHeader{File: &proto.FileRef{Inode: 9, BlockSize: mib, UfsPath: "../x"}, ToUfs: true},
			true, nil, dfs.InvalidArgument},
	}

	for _, test := range tests {
		testenv.RunVirtual(t, test.name, func(t *testing.T) {
			c := start(t, 100*mib)
			_, err := c.upload(test.header, content, mib, test.last, test.change)
			if !dfs.IsKind(err, test.kind) {
				t.Errorf("got %v, want %v", err, test.kind)
			}

			workertest.WaitFor(t, "the space to be released", func() bool { return c.store.Tiers()[0].UsedBytes == 0 })
			for e, err := range c.ufs.List(t.Context(), "", "") {
				t.Errorf("left in the under store: %+v, %v", e, err)
			}
		})
	}
}

// TestFullCache checks that when the cache is full, a write-through succeeds uncached and a
// cache-only write fails.
func TestFullCache(t *testing.T) { testenv.Virtual(t, testFullCache) }

func testFullCache(t *testing.T) {
	c := start(t, 2*mib+52<<10) // two pages, their meta file and the spare space
	over := file(1, 0)

	// In an overwrite, Persisted describes the previous version. It must not make the new data
	// evictable.
	over.Persisted = true
	if _, err := c.upload(&proto.WriteHeader{File: over, WriteType: proto.WriteType(dfs.WriteMustCache)},
		random(2*mib), mib, true, nil); err != nil {
		t.Fatal(err)
	}

	_, err := c.upload(&proto.WriteHeader{File: file(2, 0), WriteType: proto.WriteType(dfs.WriteMustCache)},
		random(2*mib), mib, true, nil)
	if !dfs.IsKind(err, dfs.NoSpace) || !strings.Contains(err.Error(), "dir/2") {
		t.Errorf("a full cache: %v", err)
	}

	response, err := c.upload(&proto.WriteHeader{File: file(3, 0), ToUfs: true}, random(2*mib), mib, true, nil)
	if err != nil || len(response.Blocks) != 0 || response.Length != 2*mib {
		t.Errorf("a write through: %v, %v", response, err)
	}
}

// TestRanges checks a request with many small ranges, and the Check RPC.
func TestRanges(t *testing.T) { testenv.Virtual(t, testRanges) }

func testRanges(t *testing.T) {
	c := start(t, 100*mib)
	content := random(9 * mib)
	e := ufstest.Put(t.Context(), t, c.ufs, "dir/7", content)
	ref := file(7, int64(len(content)))
	ref.Persisted, ref.Fingerprint = true, e.Fingerprint
	q := &proto.ReadRequest{File: ref, Offset: 100, Length: 50}
	want := append([]byte{}, content[100:150]...)
	for at := int64(8*mib + 1_000_000); at > 0; at -= 900_001 {
		q.ExtraRanges = append(q.ExtraRanges, &proto.Range{Offset: at, Length: 60_000})
		want = append(want, content[at:min(at+60_000, int64(len(content)))]...)
	}

	got, _, err := c.client.Download(q, true)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, want %d, %v", len(got), len(want), err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()

	if _, _, err := c.client.Download(&proto.ReadRequest{File: ref, Length: ref.Length}, true); err != nil {
		t.Fatal(err)
	}
	workertest.WaitFor(t, "every page to be stored", func() bool {
		check, err := c.client.Stub.Check(ctx, &proto.CheckRequest{File: ref})
		return err == nil && check.Pages == 9 && check.BadPages == 0 && check.Bytes == 9*mib && len(check.Tiers) == 1
	})
}

// TestPrefetchBatch checks that the ranges of a batch succeed or fail independently, and that
// the batch size is bounded.
func TestPrefetchBatch(t *testing.T) { testenv.Virtual(t, testPrefetchBatch) }

func testPrefetchBatch(t *testing.T) {
	c := start(t, 100*mib)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()

	request := func(inode uint64, length int64) *proto.PrefetchRange {
		name := "dir/" + strconv.FormatUint(inode, 10)
		ref := file(inode, length)
		ref.UfsPath, ref.Persisted, ref.Fingerprint = name, true,
			ufstest.Put(ctx, t, c.ufs, name, random(length)).Fingerprint
		return &proto.PrefetchRange{File: ref, Length: length}
	}

	for _, bad := range []int{-1, 0, 5} { // index of the range with a stale fingerprint
		all := make([]*proto.PrefetchRange, 10)
		for i := range all {
			all[i] = request(uint64(100*(bad+2)+i), int64(1000+i))
		}

		if bad >= 0 {
			all[bad].File.Fingerprint = "another"
		}

		response, err := c.client.Stub.Prefetch(ctx, &proto.PrefetchRequest{Ranges: all})
		if err != nil || len(response.Results) != 10 {
			t.Fatalf("%v, %v", response, err)
		}

		for i, one := range response.Results {
			err := rpc.ErrorFromProto(one.Error)
			if i == bad && dfs.IsKind(err, dfs.Stale) {
				continue
			}
			if check, e := c.client.Stub.Check(ctx, &proto.CheckRequest{File: all[i].File}); err != nil ||
				one.FetchedBytes != all[i].Length || e != nil || check.Pages != 1 {
				t.Errorf("range %d with %d bad: %v, %v, %v", i, bad, one, check, e)
			}
		}
	}

	for n, want := range map[int]bool{0: false, 256: true, 257: false} {
		batch := &proto.PrefetchRequest{Ranges: slices.Repeat([]*proto.PrefetchRange{request(uint64(9000+n), 10)}, n)}
		_, err := c.client.Stub.Prefetch(ctx, batch)
		if (err == nil) != want || (!want && !dfs.IsKind(rpc.FromStatus(err), dfs.InvalidArgument)) {
			t.Errorf("a batch of %d ranges: %v", n, err)
		}
	}
}
