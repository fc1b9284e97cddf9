package blockio

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// scriptedReads is a Read stream that returns the given chunks.
type scriptedReads struct {
	pb.Data_ReadClient
	chunks []*pb.ReadResponse
	end    error
}

func (s *scriptedReads) RecvMsg(m any) error {
	if len(s.chunks) == 0 {
		return s.end
	}
	m.(*rpc.ReadPage).ReadResponse = s.chunks[0]
	s.chunks = s.chunks[1:]
	return nil
}

// good returns a chunk with a correct checksum.
func good(offset int64, text string) *pb.ReadResponse {
	return &pb.ReadResponse{Offset: offset, Data: []byte(text), Crc32C: crc32.Checksum([]byte(text), castagnoli)}
}

// TestChunksAreValidated checks that misplaced, duplicate, excess and corrupt chunks never reach
// the reader, and that each causes the right kind of error.
func TestChunksAreValidated(t *testing.T) {
	damaged := good(10, "01234")
	damaged.Data = []byte("01x34")

	for _, tt := range []struct {
		name    string
		chunks  []*pb.ReadResponse
		end     error
		text    string // the bytes delivered
		kind    dfs.Kind
		cleared bool // the worker no longer counts as recently failed
	}{
		{"whole", []*pb.ReadResponse{good(10, "01234"), good(15, "56789")}, nil, "0123456789", 0, true},
		{"with an empty chunk", []*pb.ReadResponse{good(10, ""), good(10, "0123456789")}, nil, "0123456789", 0, true},
		{"ends early", []*pb.ReadResponse{good(10, "01234")}, io.EOF, "01234", dfs.Unavailable, true},
		{"ends at once", nil, io.EOF, "", dfs.Unavailable, false},
		{"error from the worker", []*pb.ReadResponse{good(10, "0")},
			rpc.ToStatus(dfs.Errorf(dfs.Stale, "read", "/f", "changed")), "0", dfs.Stale, true},
		{"wrong start offset", []*pb.ReadResponse{good(0, "01234")}, nil, "", dfs.Unknown, false},
		{"duplicate chunk", []*pb.ReadResponse{good(10, "01234"), good(10, "01234")}, nil, "01234", dfs.Unknown, true},
		{"a hole", []*pb.ReadResponse{good(10, "01234"), good(16, "6789")}, nil, "01234", dfs.Unknown, true},
		{"excess data", []*pb.ReadResponse{good(10, "0123456789!")}, nil, "", dfs.Unknown, false},
		{"damaged", []*pb.ReadResponse{damaged}, nil, "", dfs.Corrupted, false},
	} {
		inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
			h host.Host, c *Client, _ []*clienttest.FakeMaster,
		) {
			ctx, cancel := h.WithCancel(context.Background())
			w := &Worker{ID: "w", Address: "w:1"}
			c.core.workers.suspect(w.Address)

			s := &rangeStream{
				content: newContent(c, &dfs.FileStatus{}),
				c:       c.core, worker: w, stream: &scriptedReads{chunks: tt.chunks, end: tt.end}, cancel: cancel,
				page: rpc.NewReadPage(), next: 10, end: 20, request: &pb.ReadRequest{},
				stall: c.core.newStallDetector(ctx, cancel, storeUser{}),
			}
			defer s.close()

			text, err := "", error(nil)
			for err == nil {
				var data []byte
				data, err = s.peek()
				if err == nil { // Consume part of a chunk at a time.
					n := (len(data) + 1) / 2
					text += string(data[:n])
					s.skip(n)
				}
			}

			whole := len(tt.text) == 10
			if whole != (err == io.EOF) || (!whole && !dfs.IsKind(err, tt.kind)) || text != tt.text {
				t.Errorf("%s: %q, then %v; want %q, then %v", tt.name, text, err, tt.text, tt.kind)
			}

			if c.core.workers.suspected(w.Address) == tt.cleared {
				t.Errorf("%s: the worker is suspected: %v", tt.name, !tt.cleared)
			}
			if stats := &c.Conn.Counters; stats.BytesRead.Load() != int64(len(tt.text)) ||
				(stats.CorruptChunks.Load() > 0) != (tt.kind == dfs.Corrupted) {
				t.Errorf("%s: counted %+v", tt.name, stats)
			}
		})
	}
}

// TestReadFailureKinds checks how a read reacts to each kind of error from a worker: whether it
// ends or fails over, marks the worker as failed, and drops the block's cached locations.
func TestReadFailureKinds(t *testing.T) {
	for _, tt := range []struct {
		kind      dfs.Kind
		persisted bool
		ends      dfs.Kind // the error that ends the read, or 0 if it fails over
		suspected bool
		forgotten bool // the block's cached locations are dropped
	}{
		{dfs.Stale, true, dfs.Stale, false, false}, {dfs.PermissionDenied, true, dfs.PermissionDenied, false, false},
		{dfs.InvalidArgument, false, dfs.InvalidArgument, false, false},
		{dfs.NotFound, true, dfs.Stale, false, false}, {dfs.NotFound, false, 0, false, true},
		{dfs.Unavailable, false, 0, true, true}, {dfs.DeadlineExceeded, true, 0, true, true},
		{dfs.Corrupted, false, 0, false, false}, {dfs.Unknown, true, 0, false, false},
	} {
		for _, progress := range []bool{false, true} {
			inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
				h host.Host, c *Client, _ []*clienttest.FakeMaster,
			) {
				name := fmt.Sprintf("%v, persisted %v, after progress %v", tt.kind, tt.persisted, progress)
				status := cachedFile()
				if tt.persisted {
					status.Persist = dfs.Persisted
				}

				file := newContent(c, status)
				file.holders[1] = []dfs.WorkerID{"A"}
				ctx, cancel := h.WithCancel(context.Background())
				defer cancel()

				r := file.newRangeReader(ctx, 1000, 1500, dfs.ReadCache)
				r.progress, r.candidates = progress, []*Worker{{ID: "B"}}
				w := &Worker{ID: "A", Address: "A:1"}
				err := r.failed(w, dfs.Errorf(tt.kind, "read", "/f", "x"))
				if (err == nil) != (tt.ends == 0) || (err != nil && !dfs.IsKind(err, tt.ends)) {
					t.Errorf("%s: %v, want %v", name, err, tt.ends)
				}

				if c.core.workers.suspected(w.Address) != tt.suspected || (file.holders[1] == nil) != tt.forgotten {
					t.Errorf("%s: suspected %v, holders %v", name, !tt.suspected, file.holders[1])
				}
				if (tt.ends == 0 && (r.last == nil) != progress) || (tt.ends == 0 &&
					(len(r.candidates) == 0) != progress) || c.Conn.Counters.Failovers.Load() > 0 != (tt.ends == 0) {
					t.Errorf("%s: last %v, %d candidates, %+v", name, r.last, len(r.candidates), &c.Conn.Counters)
				}

				cancel()
				clienttest.WantKind(t, r.failed(w, dfs.Errorf(tt.kind, "read", "/f", "x")), dfs.Canceled)
			})
		}
	}
}
