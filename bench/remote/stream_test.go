package remote

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestNote checks that throughput ratios are computed within each run, so that they stay the same
// when the whole machine is slower in one run.
func TestNote(t *testing.T) {
	rec := record.New("remote", io.Discard)
	// The machine has a different speed in each run.
	for run, bare := range []time.Duration{time.Second, 4 * time.Second, 2 * time.Second} {
		for name, times := range map[string]time.Duration{bareStream: 1, workerStream: 2, wholeFile: 4} {
			rec.Add(record.Row{
				Name: name, Run: run + 1, Ops: 1, Bytes: 2e9, Wall: times * bare, ServerCPU: times * time.Second,
				ClientCPU: 3 * time.Second,
			})
		}
	}
	Note(rec)
	for _, want := range []string{
		bareStream + ": 1.00 of the bare stream; CPU seconds per GB: 0.50 at the server, 1.50 at the client",
		workerStream + ": 0.50 of the bare stream; CPU seconds per GB: 1.00 at the server, 1.50 at the client",
		wholeFile + ": 0.25 of the bare stream; CPU seconds per GB: 2.00 at the server, 1.50 at the client",
	} {
		if !strings.Contains(rec.Table(), want) {
			t.Errorf("no %q in\n%s", want, rec.Table())
		}
	}
	empty := record.New("remote", io.Discard)
	if Note(empty); strings.Contains(empty.Table(), "of the bare stream") {
		t.Errorf("of nothing: %s", empty.Table())
	}
}

// fakeStream records the chunks sent to it, and fails once it has received limit chunks.
type fakeStream struct {
	grpc.ServerStreamingServer[proto.ReadResponse]
	limit   int
	offsets []int64
	data    []byte
}

var errGone = errors.New("the reader has gone")

func (s *fakeStream) SendMsg(m any) error {
	if len(s.offsets) == s.limit {
		return errGone
	}
	page := m.(*rpc.ReadPage)
	s.offsets, s.data = append(s.offsets, page.Offset), append(s.data, page.Data...)
	return nil
}

// TestBareStream checks that the baseline server sends the requested pages, wraps around its
// buffer, and stops on a send error.
func TestBareStream(t *testing.T) {
	const pages = 3
	b := bare{memory: make([]byte, pages*dfs.PageSizeBytes)}
	for i := range b.memory {
		b.memory[i] = byte(i / dfs.PageSizeBytes)
	}
	for name, c := range map[string]struct {
		from, length int64 // in pages
		limit        int
		want         []byte // expected page numbers
	}{
		"all of it":              {0, 3, 9, []byte{0, 1, 2}},
		"a part":                 {1, 1, 9, []byte{1}},
		"nothing":                {2, 0, 9, nil},
		"beyond the buffer":      {bareBytes/dfs.PageSizeBytes + 1, 2, 9, []byte{1, 2}},
		"the reader disconnects": {0, 3, 2, []byte{0, 1}},
	} {
		s := &fakeStream{limit: c.limit}
		err := b.Read(&proto.ReadRequest{Offset: c.from * dfs.PageSizeBytes, Length: c.length * dfs.PageSizeBytes}, s)
		if gone := int(c.length) > c.limit; errors.Is(err, errGone) != gone || !gone && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if len(s.offsets) != len(c.want) || len(s.data) != len(c.want)*dfs.PageSizeBytes {
			t.Errorf("%s: %d chunks of %d bytes, want %d", name, len(s.offsets), len(s.data), len(c.want))
			continue
		}
		for i, page := range c.want {
			if chunk := s.data[i*dfs.PageSizeBytes:][:dfs.PageSizeBytes]; s.offsets[i] != (c.from+
				int64(i))*dfs.PageSizeBytes || !bytes.Equal(chunk, bytes.Repeat([]byte{page}, len(chunk))) {
				t.Errorf("%s: chunk %d has offset %d and starts with %d", name, i, s.offsets[i], chunk[0])
			}
		}
	}
}

// faulty is a worker that sends three small chunks. The second has a wrong checksum, or is replaced
// by an error if breaks is set.
type faulty struct {
	proto.UnimplementedDataServer
	breaks bool
}

func (f faulty) Read(_ *proto.ReadRequest, stream grpc.ServerStreamingServer[proto.ReadResponse]) error {
	for i := range 3 {
		page := rpc.NewReadPage()
		page.Data = []byte("twelve bytes")
		page.Crc32C = crc32.Checksum(page.Data, castagnoli)
		if i == 1 {
			if f.breaks {
				return status.Error(codes.Unavailable, "the worker has gone")
			}
			page.Crc32C++
		}
		if err := stream.SendMsg(page); err != nil {
			return err
		}
	}
	return nil
}

// TestStreamErrors checks that a broken stream is an error, and so is a wrong checksum if checksums
// are verified.
func TestStreamErrors(t *testing.T) {
	for _, c := range []struct {
		breaks, checksums bool
		n                 int64
		wantErr           string
	}{{false, false, 36, ""}, {false, true, 12, "checksum at 12 is wrong"}, {true, false, 12, "has gone"},
		{true, true, 12, "has gone"}} {
		h := host.NewReal()
		server, err := h.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		proto.RegisterDataServer(server, faulty{breaks: c.breaks})
		server.Serve()
		conn, err := h.Dial(server.Addr())
		if err != nil {
			t.Fatal(err)
		}
		b := &bench{
			ctx: t.Context(), conns: map[string]grpc.ClientConnInterface{"worker": conn},
			status: &dfs.FileStatus{Length: 36},
		}
		n, err := b.stream("worker", c.checksums)
		if n != c.n || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("breaks %t, sums %t: %d bytes, %v; want %d and %q", c.breaks, c.checksums, n, err, c.n, c.wantErr)
		}
		_ = conn.Close()
		server.Stop(context.Background())
	}
}
