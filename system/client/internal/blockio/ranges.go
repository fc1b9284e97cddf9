package blockio

import (
	"cmp"
	"context"
	"slices"

	"github.com/forebay/forebay/system/client/internal/readahead"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file reads many ranges from several workers in parallel.

const (
	// stripeBytes is the amount of a long read that goes to one replica before the next replica is
	// used. It fits into a gRPC stream's flow control window.
	stripeBytes   = 4 << 20
	workersAtOnce = 4 // parallel requests per read
	// parallelRounds is the number of parallel attempts before ranges are read one by one. The
	// second attempt avoids the workers that failed in the first.
	parallelRounds = 2
)

// rangesInRequest is the number of ranges in one Read request. Workers accept up to 10,000.
var rangesInRequest = host.NewLimit("blockio.rangesInRequest", 4096, 1)

// Range is a byte range and its buffer.
type Range struct {
	Offset int64
	Data   []byte
	N      int // bytes read
}

// ReadRanges implements client.File.ReadRanges.
func (f *File) ReadRanges(ctx context.Context, ranges []Range) error {
	lowest := int64(0)
	for i := range ranges {
		lowest, ranges[i].N = min(lowest, ranges[i].Offset), 0
	}

	for {
		t, err := f.begin("read ranges", lowest)
		if err != nil {
			return err
		}

		err = t.readPieces(ctx, f.o.ReadType, t.split(ranges))
		if err == nil && f.deliver(t) {
			for i, r := range ranges {
				ranges[i].N = len(t.within(r))
			}
			return nil
		}

		if err != nil && !f.reopen(ctx, t, err) {
			return dfs.Wrap(err, "read ranges", string(t.status.Path))
		}
	}
}

// within returns the part of r's buffer that lies within the file.
func (t *content) within(r Range) []byte {
	return r.Data[:min(int64(len(r.Data)), max(t.status.Length-r.Offset, 0))]
}

// piece is the unread part of a requested range. It never crosses a multiple of stripeBytes or a
// block boundary. It advances only over verified bytes, so a retry continues where the failure
// occurred.
type piece struct {
	offset int64
	buf    []byte
	read   readahead.Advice // the read that the piece is part of
}

func (p *piece) advance(n int) { p.offset, p.buf = p.offset+int64(n), p.buf[n:] }
func (p *piece) done() bool    { return len(p.buf) == 0 }

// stripeEnd returns the end of the stripe that contains offset, limited to its block.
func (t *content) stripeEnd(offset int64) int64 {
	_, blockEnd := t.blockAt(offset)
	return min(offset-offset%stripeBytes+stripeBytes, blockEnd)
}

// split splits ranges into pieces, in order.
func (t *content) split(ranges []Range) (pieces []*piece) {
	for _, r := range ranges {
		rest := piece{offset: r.Offset, buf: t.within(r)}
		if len(rest.buf) > stripeBytes { // Shorter ranges would gain nothing from prefetching.
			rest.read = t.c.core.detector.Begin(t.status, rest.offset, int64(len(rest.buf)))
		}

		for !rest.done() {
			n := min(len(rest.buf), int(t.stripeEnd(rest.offset)-rest.offset))
			pieces = append(pieces, &piece{rest.offset, rest.buf[:n], rest.read})
			rest.advance(n)
		}
	}
	return pieces
}

// readPieces reads all pieces, first in parallel from several workers. Pieces that are still unread
// after that are read one by one, with retries and error reporting.
func (t *content) readPieces(ctx context.Context, readType dfs.ReadType, pieces []*piece) error {
	for range parallelRounds {
		pieces = t.readParallel(ctx, readType, pieces)
	}

	for _, p := range pieces {
		r := t.newRangeReader(ctx, p.offset, p.offset+int64(len(p.buf)), readType)
		_, err := r.readFull(p.buf)
		r.close()
		if err != nil {
			return err
		}
	}
	return nil
}

// rangeBatch holds the pieces that are read from one worker in one request.
type rangeBatch struct {
	worker  *Worker
	relayed bool // worker is a relay
	pieces  []*piece
}

// readParallel requests each piece once, and returns the unfinished pieces in order. It ignores
// errors, because the caller retries those pieces one by one and sees any persistent error then.
func (t *content) readParallel(ctx context.Context, readType dfs.ReadType, pieces []*piece) []*piece {
	core := t.c.core
	group := host.NewGroup(core.Host, workersAtOnce)
	for _, e := range t.batches(ctx, readType, pieces) {
		// If Go fails, the batch's pieces stay unfinished and are returned.
		_ = group.Go(ctx, "read-ranges", func() error {
			if err := t.fetch(ctx, readType, e); err != nil && err != errReferred && ctx.Err() == nil {
				core.Counters.Failovers.Add(1)
				if e.relayed {
					core.relayFailed(e.worker, err)
				} else if dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded) {
					core.workers.suspect(e.worker.Address)
				}
			}
			return nil
		})
	}

	// Wait even if ctx has ended, because the goroutines write to the caller's buffers.
	_ = group.Wait(context.WithoutCancel(ctx))
	return slices.DeleteFunc(pieces, (*piece).done)
}

// batches reads local pieces directly and groups the others by worker, in a deterministic order. It
// stops at a block for which it finds no worker.
func (t *content) batches(ctx context.Context, readType dfs.ReadType, pieces []*piece) (all []*rangeBatch) {
	type target struct {
		worker  dfs.WorkerID
		relayed bool
	}

	open := make(map[target]*rangeBatch)
	missed := map[uint32]bool{} // the blocks for which a worker has named no place
	for _, p := range pieces {
		replicas := t.stripeWorkers(ctx, p.offset)
		if len(replicas) == 0 {
			break
		}

		t.readPieceLocally(ctx, readType, p)
		if block, _ := t.blockAt(p.offset); !p.done() && !missed[block] {
			missed[block] = !t.askForPlace(ctx, replicas[0], readType, p.offset)
			t.readPieceLocally(ctx, readType, p)
		}

		if p.done() {
			continue
		}

		relay := t.relayFor(readType, p.offset, len(p.buf) < dfs.PageSizeBytes)
		w := cmp.Or(relay, replicaAt(replicas, p.offset))
		key := target{w.ID, relay != nil}
		e := open[key]
		if e == nil || len(e.pieces) == rangesInRequest.On(t.c.Conn.Host) {
			e = &rangeBatch{worker: w, relayed: key.relayed}
			open[key], all = e, append(all, e)
		}
		e.pieces = append(e.pieces, p)
	}
	return all
}

// readPieceLocally reads as much of p as is at known places.
func (t *content) readPieceLocally(ctx context.Context, readType dfs.ReadType, p *piece) {
	for n := 1; n > 0; p.advance(n) {
		n = t.readLocal(ctx, readType, p.buf, p.offset)
	}
}

// fetch executes one batch. A worker responds in request order and never puts two ranges in one
// chunk.
func (t *content) fetch(ctx context.Context, readType dfs.ReadType, e *rangeBatch) error {
	var ranges []*pb.Range
	for _, p := range e.pieces {
		ranges = append(ranges, &pb.Range{Offset: p.offset, Length: int64(len(p.buf))})
	}

	q := &pb.ReadRequest{
		File: t.fileRef(), Offset: ranges[0].Offset, Length: ranges[0].Length, ReadType: pb.ReadType(readType),
		ExtraRanges: ranges[1:], Relayed: e.relayed,
	}
	if mayBroadcast(t.status, readType) {
		q.Reader = t.c.core.relays.describe()
	}

	s, err := t.openRange(ctx, e.worker, q)
	if err != nil {
		return err
	}
	defer s.close()

	for _, p := range e.pieces {
		for s.next, s.end = p.offset, p.offset+int64(len(p.buf)); !p.done(); p.advance(s.copyTo(p.buf)) {
			if _, err := s.peek(); err != nil {
				return err
			}
			p.read.Delivered(t.prefetchTarget(readType), s.next, s.page.Cached)
		}
	}
	return nil
}

// stripeWorkers returns the workers across which reads of the block at offset may be striped, or
// nil on error.
//
// For a persisted file, the number of workers is limited to the number of replicas that the file
// should have according to its status. This needs no request to the master. It also keeps
// additional workers from fetching the block from the under store.
func (t *content) stripeWorkers(ctx context.Context, offset int64) []*Worker {
	index, _ := t.blockAt(offset)
	all, err := t.candidates(ctx, index)
	if err != nil {
		return nil
	}

	n := len(all)
	if t.fileRef().Persisted {
		n = min(n, max(int(t.status.ReplicationMin), 1))
	}

	// Leave out workers that have failed recently, which are at the end.
	for n > 1 && t.c.core.workers.suspected(all[n-1].Address) {
		n--
	}
	return all[:n]
}

// replicaAt returns the replica that serves the stripe at offset. All clients make the same choice,
// so each worker is repeatedly asked for the same stripes and keeps them warm.
func replicaAt(replicas []*Worker, offset int64) *Worker {
	return replicas[offset/stripeBytes%int64(len(replicas))]
}
