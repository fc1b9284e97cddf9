package dataserver_test

import (
	"context"
	"hash/crc32"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/workertest"
)

// hostileRequest sends a read request and returns the number of bytes received.
func (c *cluster) hostileRequest(q *proto.ReadRequest) (n int, err error) {
	content, _, err := c.client.Download(q, false)
	return len(content), err
}

// TestHostileReads checks that malformed requests neither crash nor hang the server, return no
// extra data, and do not affect later reads.
func TestHostileReads(t *testing.T) { testenv.Virtual(t, testHostileReads) }

func testHostileReads(t *testing.T) {
	c := start(t, 20*mib)
	content := random(3*mib + 9)
	e := ufstest.Put(t.Context(), t, c.ufs, "dir/1", content)
	good := func() *proto.FileRef {
		r := file(1, int64(len(content)))
		r.Persisted, r.Fingerprint = true, e.Fingerprint
		return r
	}

	if n, err := c.hostileRequest(&proto.ReadRequest{File: good(), Length: math.MaxInt64}); err != nil ||
		n != len(content) {
		t.Fatalf("%d bytes, %v", n, err)
	}

	for _, test := range []struct {
		name   string
		change func(*proto.ReadRequest)
		kind   dfs.Kind // 0 for no error
		bytes  int
	}{
		{"no file", func(q *proto.ReadRequest) { q.File = nil }, dfs.InvalidArgument, 0},
		{"inode 0", func(q *proto.ReadRequest) { q.File.Inode = 0 }, dfs.InvalidArgument, 0},
		{"block size 0", func(q *proto.ReadRequest) { q.File.BlockSize = 0 }, dfs.InvalidArgument, 0},
		{"negative block size", func(q *proto.ReadRequest) {
			q.File.BlockSize = math.MinInt64
		}, dfs.InvalidArgument, 0},
		{"largest block size", func(q *proto.ReadRequest) { q.File.BlockSize = math.MaxInt64 }, dfs.InvalidArgument, 0},
		{"negative length of the file", func(q *proto.ReadRequest) { q.File.Length = -1 }, dfs.InvalidArgument, 0},
		{"largest length of the file", func(q *proto.ReadRequest) {
			q.File.Length = math.MaxInt64
		}, dfs.InvalidArgument, 0},
		{"an index past 32 bits", func(q *proto.ReadRequest) {
			q.File.BlockSize = 1
			q.File.Length = 1 << 40
			q.Offset = 1 << 32
		}, dfs.InvalidArgument, 0},
		{"negative offset", func(q *proto.ReadRequest) { q.Offset = -1 }, dfs.InvalidArgument, 0},
		{"smallest offset", func(q *proto.ReadRequest) { q.Offset = math.MinInt64 }, dfs.InvalidArgument, 0},
		{"negative length", func(q *proto.ReadRequest) { q.Length = -1 }, dfs.InvalidArgument, 0},
		{"largest offset", func(q *proto.ReadRequest) { q.Offset = math.MaxInt64 }, 0, 0},
		{"largest offset and length", func(q *proto.ReadRequest) {
			q.Offset, q.Length = math.MaxInt64-1, math.MaxInt64
		}, 0, 0},
		{"unknown read type", func(q *proto.ReadRequest) { q.Length, q.ReadType = 5, math.MaxInt32 }, 0, 5},
		{"invalid extra range", func(q *proto.ReadRequest) {
			q.Length, q.ExtraRanges = 5, []*proto.Range{{Offset: -5, Length: 1}}
		}, dfs.InvalidArgument, 5},
		{"empty list of extra ranges", func(q *proto.ReadRequest) {
			q.Length, q.ExtraRanges = 5, make([]*proto.Range, 0, 1)
		}, 0, 5},
		{"too many ranges", func(q *proto.ReadRequest) {
			for range 10_001 {
				q.ExtraRanges = append(q.ExtraRanges, &proto.Range{})
			}
		}, dfs.InvalidArgument, 0},
		{"a longer file", func(q *proto.ReadRequest) {
			q.Offset, q.Length, q.File.Length = 3*mib, mib, 4*mib
		}, dfs.Stale, 0},
		{"a shorter file", func(q *proto.ReadRequest) {
			q.Offset, q.Length, q.File.Length = 3*mib, mib, 3*mib+4
		}, 0, 4},
		{"another version", func(q *proto.ReadRequest) {
			q.Length = 5
			q.File.Version = 9
			q.File.Fingerprint = "x"
		}, dfs.Stale, 0},
		{"path outside the under store", func(q *proto.ReadRequest) {
			q.Length = 5
			q.File.Inode = 9
			q.File.UfsPath = "../../etc/passwd"
		}, dfs.InvalidArgument, 0},
		{"unpersisted and not cached", func(q *proto.ReadRequest) {
			q.Length = 5
			q.File.Inode = 9
			q.File.Persisted = false
		}, dfs.NotFound, 0},
		{"cached only and not cached", func(q *proto.ReadRequest) {
			q.Length = 5
			q.File.Inode = 9
			q.CachedOnly = true
		}, dfs.NotFound, 0},
	} {
		q := &proto.ReadRequest{File: good()}
		test.change(q)
		n, err := c.hostileRequest(q)
		// If an earlier fetch of the last page is still in flight, the page's data may arrive
		// before the error.
		partly := test.name == "a longer file" && n == len(content)%mib
		if (test.kind == 0 && err != nil) || (test.kind != 0 && !dfs.IsKind(err, test.kind)) ||
			(n != test.bytes && !partly) {
			t.Errorf("%s: %d bytes, %v; want %d, %v", test.name, n, err, test.bytes, test.kind)
		}
	}

	if n, err := c.hostileRequest(&proto.ReadRequest{File: good(), Length: math.MaxInt64}); err != nil ||
		n != len(content) {
		t.Errorf("afterwards: %d bytes, %v", n, err)
	}
	if c.store.Counters.BadPages.Load() != 0 {
		t.Error("intact pages were counted as bad")
	}
}

// fakeReadStream counts the bytes that Read sends.
type fakeReadStream struct {
	grpc.ServerStream
	ctx   context.Context
	bytes int64
}

func (a *fakeReadStream) Context() context.Context { return a.ctx }
func (a *fakeReadStream) SendMsg(m any) error {
	a.bytes += int64(len(m.(*rpc.ReadPage).Data))
	return nil
}
func (a *fakeReadStream) Send(*proto.ReadResponse) error { return nil }

// FuzzRead checks that a read with arbitrary parameters terminates, does not panic and returns no
// more than was requested.
func FuzzRead(f *testing.F) {
	for _, n := range []int64{0, 1, -1, mib, 3*mib + 9, 1 << 32, 1 << 60, math.MaxInt64, math.MinInt64} {
		f.Add(int64(3*mib+9), int64(2*mib), n, int64(10), true)
		f.Add(n, int64(2*mib), int64(5), n, false)
		f.Add(int64(3*mib+9), n, mib/2+n/2, int64(10), true)
	}

	f.Fuzz(func(t *testing.T, fileLength, blockSize, offset, length int64, persisted bool) {
		synctest.Test(t, func(t *testing.T) { fuzzRead(t, fileLength, blockSize, offset, length, persisted) })
	})
}

func fuzzRead(t *testing.T, fileLength, blockSize, offset, length int64, persisted bool) {
	if blockSize > 0 && blockSize < 10_000 {
		blockSize += 10_000 // Smaller pages only slow the test down.
	}

	c := serve(t, 4*mib)
	ufstest.Put(t.Context(), t, c.ufs, "dir/1", make([]byte, 3*mib+9))
	r := file(1, fileLength)
	r.BlockSize, r.Persisted = blockSize, persisted
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	a := &fakeReadStream{ctx: ctx}
	err := c.server.Read(&proto.ReadRequest{File: r, Offset: offset, Length: length}, a)
	if ctx.Err() != nil {
		t.Error("the read did not finish")
	}

	if a.bytes > max(length, 0) ||
		(err == nil && length > 0 && offset >= 0 && offset < fileLength &&
			a.bytes != min(length, fileLength-offset)) {
		t.Errorf("%d bytes, %v", a.bytes, err)
	}
}

// TestCutAtEveryMessage ends write streams after each message, by closing or canceling them. It
// checks that no data is kept, that the reserved space is released, and that a later write
// succeeds.
func TestCutAtEveryMessage(t *testing.T) { testenv.Virtual(t, testCutAtEveryMessage) }

func testCutAtEveryMessage(t *testing.T) {
	c := start(t, 20*mib)
	content := random(2*mib + 100)
	for messages := range 5 {
		for _, halfClose := range []bool{true, false} {
			for _, toUfs := range []bool{true, false} {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				stream, err := c.client.Stub.Write(ctx, rpc.PageCodec())
				if err != nil {
					t.Fatal(err)
				}

				for i := range messages {
					if i == 0 {
						_ = stream.Send(&proto.WriteRequest{Header: &proto.WriteHeader{File: file(1, 0), ToUfs: toUfs}})
						continue
					}
					at := (i - 1) * mib
					data := content[at:min(at+mib, len(content))]
					_ = stream.Send(workertest.Chunk(int64(at), data))
				}

				if halfClose {
					_, err = stream.CloseAndRecv()
					if err := rpc.FromStatus(err); !dfs.IsKind(err, dfs.Canceled) {
						t.Errorf("%d messages: %v", messages, err)
					}
				}
				cancel()
			}
		}
	}

	workertest.WaitFor(t, "the space to be released", func() bool { return c.store.Tiers()[0].UsedBytes == 0 })
	for e, err := range c.ufs.List(t.Context(), "", "") {
		t.Errorf("left in the under store: %+v, %v", e, err)
	}

	if response, err := c.upload(&proto.WriteHeader{File: file(1, 0)}, content, mib, true, nil); err != nil ||
		len(response.Blocks) != 2 {
		t.Errorf("a whole write afterwards: %v, %v", response, err)
	}
}

// TestSilentLoss checks that a write is rejected if any of its data would not be stored.
func TestSilentLoss(t *testing.T) { testenv.Virtual(t, testSilentLoss) }

func testSilentLoss(t *testing.T) {
	c := start(t, 20*mib)
	header := &proto.WriteHeader{File: file(1, 0), WriteType: proto.WriteType(dfs.WriteMustCache)}
	if _, err := c.upload(header, random(mib), mib, true, func(m *proto.WriteRequest) {
		m.Cache = false
	}); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("a chunk without a destination: %v", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()

	stream, err := c.client.Stub.Write(ctx, rpc.PageCodec())
	if err != nil {
		t.Fatal(err)
	}

	data := random(100)
	_ = stream.Send(&proto.WriteRequest{
		Header: header, Cache: true, Crc32C: crc32.Checksum(data, workertest.Table), Data: data,
	})
	_ = stream.Send(&proto.WriteRequest{Last: true})
	if _, err := stream.CloseAndRecv(); !dfs.IsKind(rpc.FromStatus(err), dfs.InvalidArgument) {
		t.Errorf("data in the header's message: %v", err)
	}
}

// FuzzPlan checks that plans and batched reads with arbitrary references terminate and do not
// panic.
func FuzzPlan(f *testing.F) {
	for _, n := range []int64{0, 1, -1, mib, 1 << 32, 1 << 60, math.MaxInt64, math.MinInt64} {
		f.Add(n, int64(2*mib), uint32(0))
		f.Add(int64(3*mib+9), n, uint32(1))
		f.Add(n, n, uint32(n))
	}

	f.Fuzz(func(t *testing.T, fileLength, blockSize int64, index uint32) {
		synctest.Test(t, func(t *testing.T) { fuzzPlan(t, fileLength, blockSize, index) })
	})
}

func fuzzPlan(t *testing.T, fileLength, blockSize int64, index uint32) {
	if blockSize > 0 && blockSize < 10_000 {
		blockSize += 10_000 // Smaller pages only slow the test down.
	}

	c := serve(t, 4*mib)
	defer c.server.Close()

	ufstest.Put(t.Context(), t, c.ufs, "dir/1", make([]byte, 3*mib+9))
	r := file(1, fileLength)
	r.BlockSize, r.Persisted = blockSize, true
	block := &proto.PlannedBlock{File: r, Index: index}
	_, _ = c.server.UpdatePlan(t.Context(), &proto.UpdatePlanRequest{Blocks: []*proto.PlannedBlock{block, block}})
	response, err := c.server.ReadFiles(t.Context(), &proto.ReadFilesRequest{Files: []*proto.FileRef{r}})
	if err == nil && response.Files[0].Error == nil && int64(len(response.Files[0].Data)) != fileLength {
		t.Errorf("a file of %d bytes was returned with %d", fileLength, len(response.Files[0].Data))
	}
}
