package blockio

import (
	"bytes"
	"context"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
)

// sentChunk is a chunk that a sink received.
type sentChunk struct {
	index  uint32
	offset int64
	data   []byte
}

// recordingSink records chunks, and fails after a given number.
type recordingSink struct {
	sent   []sentChunk
	broken int // chunks to accept; -1 for all
}

func (s *recordingSink) write(index uint32, piece chunk) error {
	if s.broken >= 0 && len(s.sent) == s.broken {
		return dfs.Errorf(dfs.NoSpace, "write", "", "the test's sink is full")
	}
	if crc32.Checksum(piece.page.Bytes(), castagnoli) != piece.crc32c {
		return dfs.Errorf(dfs.Corrupted, "write", "", "the chunk's checksum is of other bytes")
	}
	s.sent = append(s.sent, sentChunk{index, piece.offset, bytes.Clone(piece.page.Bytes())})
	return nil
}

func (s *recordingSink) commit() error { return nil }
func (s *recordingSink) abort()        {}

// TestWriterCutsPages checks that data reaches the sink once and in order, in full pages that never
// cross a block.
func TestWriterCutsPages(t *testing.T) {
	inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		for seed := range uint64(24) {
			r := rand.New(rand.NewPCG(seed, 9))
			blockSize := []int64{
				1000, 4096, dfs.PageSizeBytes, dfs.PageSizeBytes + 5, 3 * dfs.PageSizeBytes / 2,
			}[r.IntN(5)]
			want := make([]byte, r.Int64N(min(40*blockSize, 3*dfs.PageSizeBytes)))
			for i := 0; i < len(want); i += 97 {
				want[i] = byte(r.Uint32())
			}

			sink := &recordingSink{broken: -1}
			w := &Writer{
				c: c, ctx: context.Background(), status: &dfs.FileStatus{Path: "/f", BlockSize: blockSize}, sink: sink,
			}
			for rest := want; len(rest) > 0; {
				n := min(1+r.IntN(1+len(want)/3), len(rest))
				var err error
				if r.IntN(2) == 0 {
					_, err = w.Write(rest[:n])
				} else {
					_, err = w.ReadFrom(iotest.HalfReader(io.LimitReader(bytes.NewReader(rest), int64(n))))
				}

				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}

				rest = rest[n:]
				if w.Length() != int64(len(want)-len(rest)) {
					t.Fatalf("seed %d: Length() = %d, want %d", seed, w.Length(), len(want)-len(rest))
				}
			}

			if err := w.flush(); err != nil {
				t.Fatal(err)
			}

			at := int64(0)
			for _, s := range sink.sent {
				end := s.offset + int64(len(s.data))
				blockEnd := int64(s.index+1) * blockSize
				if s.offset != at || s.offset < blockEnd-blockSize || end > blockEnd || len(s.data) == 0 ||
					len(s.data) > dfs.PageSizeBytes {
					t.Fatalf("seed %d, block size %d: invalid chunk [%d,%d) of block %d after offset %d",
						seed, blockSize, s.offset, end, s.index, at)
				}

				if end != blockEnd && end != int64(len(want)) && end%dfs.PageSizeBytes != 0 {
					t.Fatalf("seed %d, block size %d: chunk ends at %d, which is no page, block or file boundary",
						seed, blockSize, end)
				}
				if !bytes.Equal(s.data, want[s.offset:end]) {
					t.Fatalf("seed %d: wrong data at offset %d", seed, s.offset)
				}
				at = end
			}

			if at != int64(len(want)) {
				t.Fatalf("seed %d: %d of %d bytes were sent", seed, at, len(want))
			}
		}
	})
}

// TestWriterErrorsStick checks that a sink's error fails all later writes, and that a source
// reader's error does not.
func TestWriterErrorsStick(t *testing.T) {
	inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		sink := &recordingSink{broken: 2}
		w := &Writer{c: c, ctx: context.Background(), status: &dfs.FileStatus{Path: "/f", BlockSize: 100}, sink: sink}
		if n, err := w.ReadFrom(iotest.TimeoutReader(iotest.OneByteReader(bytes.NewReader(make([]byte, 50))))); n !=
			1 || err != iotest.ErrTimeout {
			t.Errorf("ReadFrom a failing reader = %d, %v; want 1, ErrTimeout", n, err)
		}

		_, first := w.Write(make([]byte, 1000))
		clienttest.WantKind(t, first, dfs.NoSpace)
		_, again := w.Write([]byte{1})
		_, from := w.ReadFrom(bytes.NewReader([]byte{1}))
		if again != first || from != first || len(sink.sent) != 2 {
			t.Errorf("later Write = %v, ReadFrom = %v, %d chunks sent; want the first error and 2 chunks",
				again, from, len(sink.sent))
		}
	})
}

// TestReplayBuffersAreBounded checks the per-upload and per-client limits on data that is kept for
// resending, and that an upload that reaches either limit frees its whole buffer.
func TestReplayBuffersAreBounded(t *testing.T) {
	const size = 1 << 10
	inVirtualTime(t, session.Config{}, clienttest.Scripts{nil}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		c.core.replay = host.NewSemaphore(h, 3*size)
		a, b := &upload{c: c.core, replayable: true}, &upload{c: c.core, replayable: true}
		for i, step := range []struct {
			u     *upload
			drop  bool
			held  int64
			keeps bool // whether step.u is still replayable
		}{
			{a, false, 1, true}, {a, false, 2, true}, {b, false, 3, true}, {b, false, 2, false}, {b, false, 2, false},
			{a, false, 3, true},
			{b, true, 3, false}, {a, true, 0, false}, {a, true, 0, false}, {a, false, 0, false},
		} {
			if step.drop {
				step.u.drop()
			} else {
				page := rpc.NewPageBuffer(size)
				step.u.buffer(newChunk(0, page))
				page.Free()
			}

			if held := c.core.replay.Held(); held != step.held*size || step.u.replayable != step.keeps ||
				int64(len(step.u.buffered))*size != step.u.bufferedBytes {
				t.Errorf("step %d: %d bytes are held, want %d; replayable %v with %d chunks",
					i, held, step.held*size, step.u.replayable, len(step.u.buffered))
			}
		}

		c.core.replay = host.NewSemaphore(h, maxReplayBytes)
		full := &upload{c: c.core, replayable: true, bufferedBytes: int64(MaxReplayBytesPerUpload.Default - size)}
		if !c.core.replay.TryAcquire(full.bufferedBytes) {
			t.Fatal("TryAcquire on the replay semaphore failed")
		}

		for _, keeps := range []bool{true, false} {
			page := rpc.NewPageBuffer(size)
			full.buffer(newChunk(0, page))
			page.Free()
			if full.replayable != keeps || (c.core.replay.Held() > 0) != keeps {
				t.Errorf("at the per-upload limit: replayable = %v, %d bytes held",
					full.replayable, c.core.replay.Held())
			}
		}
	})
}
