package client

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file reads many ranges, or one long one, from several workers at once, into the caller's memory.

const (
	stripeBytes     = 4 << 20 // the replicas of a block take turns by so much; within a stream's window, so that all of it comes unasked
	workersAtOnce   = 4       // that one read asks
	rangesInRequest = 4096    // workers take 10,000
	gatherRounds    = 2       // the second passes over the workers that failed in the first
)

// Range is a part of a file, and room for it.
type Range struct {
	Offset int64
	Data   []byte
	N      int // set by ReadRanges: len(Data), or less where the file ends
}

// ReadRanges fills all ranges, with one request to each worker that has some of them (for each 4,096). They may be in any order and overlap in the
// file, but not in memory. All are of one version; the file's end is no error. After an error every N is 0 and no Data is to be used.
// Like ReadRange it may be called concurrently with everything else.
//
// Errors are those of ReadRange. A negative offset is InvalidArgument, and nothing is read. When the version is gone before the File has given out a
// byte, all ranges are read anew from the current one, also those that had come already (INV-1 of File).
//
// Nothing is read ahead, so it takes nothing of Config.ReadBufferBytes; beside the caller's memory it holds the windows of four streams at most.
func (f *File) ReadRanges(ctx context.Context, ranges []Range) error {
	least := int64(0)
	for i := range ranges {
		least, ranges[i].N = min(least, ranges[i].Offset), 0
	}
	for {
		t, err := f.begin("read ranges", least)
		if err != nil {
			return err
		}
		err = t.readPieces(ctx, f.o.readType, t.cut(ranges))
		if err == nil && f.deliver(t) {
			for i, r := range ranges {
				ranges[i].N = len(t.within(r))
			}
			return nil
		}
		if err != nil && !f.exchange(ctx, t, err) {
			return dfs.Wrap(err, "read ranges", string(t.status.Path))
		}
	}
}

// within is the room for what the file has of a range.
func (t *content) within(r Range) []byte {
	return r.Data[:min(int64(len(r.Data)), max(t.status.Length-r.Offset, 0))]
}

// piece is what is still to be read of a range, within one block and one stripe. One task has it at a time.
// It shrinks by bytes that were verified and by no others, so that whoever gets it after a failure goes on where that happened.
type piece struct {
	offset int64
	room   []byte
}

func (p *piece) took(n int) { p.offset, p.room = p.offset+int64(n), p.room[n:] }
func (p *piece) done() bool { return len(p.room) == 0 }

// stripeEnd is where the stripe ends that holds offset, or its block if that ends before.
func (t *content) stripeEnd(offset int64) int64 {
	_, blockEnd := t.blockAt(offset)
	return min(offset-offset%stripeBytes+stripeBytes, blockEnd)
}

// cut makes pieces of ranges, in their order.
func (t *content) cut(ranges []Range) (pieces []*piece) {
	for _, r := range ranges {
		for rest := (piece{r.Offset, t.within(r)}); !rest.done(); {
			n := min(len(rest.room), int(t.stripeEnd(rest.offset)-rest.offset))
			pieces = append(pieces, &piece{rest.offset, rest.room[:n]})
			rest.took(n)
		}
	}
	return pieces
}

// readPieces reads them all. What gather leaves goes the way of a single read, which has the retries and knows what each failure means.
// Those are asked for one by one: slow, but it takes a worker that fails twice and is still the one to ask.
func (t *content) readPieces(ctx context.Context, readType dfs.ReadType, pieces []*piece) error {
	for range gatherRounds {
		pieces = t.gather(ctx, readType, pieces)
	}
	for _, p := range pieces {
		r := t.newRangeReader(ctx, p.offset, p.offset+int64(len(p.room)), readType, 0)
		_, err := r.readFull(p.room)
		r.close()
		if err != nil {
			return err
		}
	}
	return nil
}

// readLong is ReadAt's short cut for what is long enough to be shared among workers. It tells how much of p's beginning is filled.
// What has come behind the first gap is read again: ReadAt can tell of a beginning only, and failures are rare.
func (t *content) readLong(ctx context.Context, readType dfs.ReadType, p []byte, offset int64) int {
	p = t.within(Range{Offset: offset, Data: p})
	if len(p) < workersAtOnce*stripeBytes {
		return 0
	}
	if left := t.gather(ctx, readType, t.cut([]Range{{Offset: offset, Data: p}})); len(left) > 0 {
		return int(left[0].offset - offset)
	}
	return len(p)
}

// errand is one request.
type errand struct {
	worker *Worker
	pieces []*piece
}

// gather asks for each piece once, and returns those that are not done, in their order.
// Errors are not told. One that lasts is met again by the single read, which knows whether it means Stale, DataLost or another try.
// A worker that hangs costs each round the time of a stall, unless there is another one to prefer.
func (t *content) gather(ctx context.Context, readType dfs.ReadType, pieces []*piece) []*piece {
	core := t.c.core
	tasks := host.NewGroup(core.h, workersAtOnce)
	for _, e := range t.errands(ctx, readType, pieces) {
		_ = tasks.Go(ctx, "read-ranges", func() error { // what is not begun is left
			if err := t.fetch(ctx, readType, e); err != nil && ctx.Err() == nil {
				core.stats.failovers.Add(1)
				if dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded) {
					core.workers.suspect(e.worker.Address)
				}
			}
			return nil
		})
	}
	_ = tasks.Wait(context.WithoutCancel(ctx)) // they end with ctx, and write to the caller's memory until then
	return slices.DeleteFunc(pieces, (*piece).done)
}

// errands reads what lies on this machine, and shares the rest out. It stops at a block for which no worker is found.
// Errands are in the order of their first pieces, and never in the map's: a simulated run must be the same each time.
func (t *content) errands(ctx context.Context, readType dfs.ReadType, pieces []*piece) (all []*errand) {
	open := make(map[dfs.WorkerID]*errand)
	for _, p := range pieces {
		replicas := t.replicas(ctx, p.offset)
		if len(replicas) == 0 {
			break
		}
		for n := 1; n > 0; p.took(n) {
			n = t.readLocal(ctx, readType, p.room, p.offset)
		}
		if p.done() {
			continue
		}
		w := replicaAt(replicas, p.offset)
		e := open[w.ID]
		if e == nil || len(e.pieces) == rangesInRequest {
			e = &errand{worker: w}
			open[w.ID], all = e, append(all, e)
		}
		e.pieces = append(e.pieces, p)
	}
	return all
}

// fetch runs an errand. The stream checks each chunk against the piece that it is told to expect.
// A worker answers ranges in the request's order and puts no two into one chunk, so that nothing is left over when a piece is done.
func (t *content) fetch(ctx context.Context, readType dfs.ReadType, e *errand) error {
	var ranges []*pb.Range
	for _, p := range e.pieces {
		ranges = append(ranges, &pb.Range{Offset: p.offset, Length: int64(len(p.room))})
	}
	s, err := t.c.core.openRange(ctx, e.worker, &pb.ReadRequest{File: t.fileRef(), Offset: ranges[0].Offset, Length: ranges[0].Length,
		ReadType: pb.ReadType(readType), ExtraRanges: ranges[1:]})
	if err != nil {
		return err
	}
	defer s.close()
	for _, p := range e.pieces {
		for s.next, s.end = p.offset, p.offset+int64(len(p.room)); !p.done(); p.took(s.copyTo(p.room)) {
			if _, err := s.peek(); err != nil {
				return err
			}
		}
	}
	return nil
}

// replicas are the workers among which reads of the block at offset may be shared; none when they cannot be found. Of a persisted file they
// are as many as are meant to have it: any further one would fetch it from the under store once more.
// That goes by the status and not by the block map, since persisted files are read on while no master leads. So copies that a job has
// loaded without a least number of replicas are not used.
func (t *content) replicas(ctx context.Context, offset int64) []*Worker {
	index, _ := t.blockAt(offset)
	all, err := t.candidates(ctx, index)
	if err != nil {
		return nil
	}
	n := len(all)
	if t.fileRef().Persisted {
		n = min(n, max(int(t.status.ReplicationMin), int(t.status.HotReplicas), 1))
	}
	for n > 1 && t.c.core.workers.suspected(all[n-1].Address) { // they are last
		n--
	}
	return all[:n]
}

// replicaAt is whose turn the stripe at offset is.
// It goes by the offset and not by who reads: a replica keeps the same stripes warm for all clients that rank the workers alike.
func replicaAt(replicas []*Worker, offset int64) *Worker {
	return replicas[offset/stripeBytes%int64(len(replicas))]
}
