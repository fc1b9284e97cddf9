package objectstore

import (
	"context"
	"hash"
	"io"
	"slices"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// This file sends a writer's parts in the background. The store's scheduler decides how many are on
// their way at a time.

// maxChangedSends limits how often a part is sent because its file changes during the request.
const maxChangedSends = 4

// SetScheduler implements ufs.Scheduled.
func (s *Store) SetScheduler(scheduler *transfer.Scheduler) { s.scheduler = scheduler }

// pendingPart is a part that is being sent, or has failed.
type pendingPart struct {
	number int
	send   func(context.Context, *transfer.Stream) (Part, error)
	buffer *partBuffer // nil unless the data is in memory
	crc    hash.Hash32 // see PartData; only for the first attempt
	sent   func()      // frees the data once the server has it; nil for a copy
	// claimed is set by the attempt when it begins, or by an abort that comes first.
	claimed atomic.Bool

	done   host.Event // nil after a failure has been reported
	result Part
	err    error
}

// putBuffer starts to upload a part from memory, and takes ownership of b unless it fails.
func (w *writer) putBuffer(ctx context.Context, number int, b *partBuffer) error {
	// Some parts must wait for the scheduler to widen, but more would only take memory.
	if err := w.awaitTurn(ctx, 2*w.s.scheduler.Up.Stats().Width); err != nil {
		return err
	}

	w.put(&pendingPart{number: number, buffer: b, sent: b.recycle}, PartOf(b.data).content)
	return nil
}

// putBorrowed starts to upload the borrowed bytes as a part.
func (w *writer) putBorrowed(ctx context.Context, number int) error {
	if err := w.awaitTurn(ctx, len(w.pending)); err != nil {
		return err
	}

	file, offset, length := w.file, w.size-w.borrowed, w.borrowed
	p := &pendingPart{number: number, crc: w.borrowedCRC, sent: func() { file.Sent(offset, length) }}
	w.put(p, io.NewSectionReader(file, offset, length))
	return nil
}

// awaitTurn is await before another part.
func (w *writer) awaitTurn(ctx context.Context, limit int) error {
	if w.s.cfg.SequentialParts {
		limit = 0
	}
	return w.await(ctx, limit)
}

func (w *writer) put(p *pendingPart, content *io.SectionReader) {
	p.send = func(ctx context.Context, stream *transfer.Stream) (part Part, err error) {
		data := &PartData{content: content, stream: stream, crc: p.crc}
		p.crc = nil
		for range maxChangedSends {
			part, err = w.upload.PutPart(ctx, p.number, data)
			if err == nil || ctx.Err() != nil || !data.changed() { // Otherwise its checksum was wrong.
				break
			}
		}

		if err == nil {
			p.sent()
		} else if IsTransient(w.s.bucket(), err) {
			w.s.scheduler.Up.Refused()
		}
		return part, w.s.convertForBucket(err, "write", w.s.key(w.path))
	}

	w.pending = append(w.pending, p)
	w.start(p)
}

// start begins an attempt to send p.
func (w *writer) start(p *pendingPart) {
	done := w.s.h.NewEvent()
	p.done = done
	p.claimed.Store(false)
	run := func(stream *transfer.Stream) {
		if p.claimed.Swap(true) {
			return
		}

		p.result, p.err = p.send(w.partsCtx, stream)
		done.Set()
	}

	if p.sent == nil { // The server copies it, so it needs no stream.
		w.s.h.Go("objectstore-part", func() { run(nil) })
		return
	}
	w.s.scheduler.Up.Submit(transfer.Task{Flow: w, Reserved: p.buffer != nil, Run: run})
}

// await sends the parts again whose failure has been reported, and waits until no part but the
// latest limit ones is on its way. If any part has failed, it returns an error, and the part stays
// pending. So an outage costs the caller one retry, however many parts it has hit.
func (w *writer) await(ctx context.Context, limit int) error {
	for _, p := range w.pending {
		if p.done == nil {
			w.start(p)
		}
	}

	for _, p := range w.pending[:max(len(w.pending)-limit, 0)] {
		if err := p.done.Wait(ctx); err != nil {
			return dfs.Wrap(err, "write", w.path)
		}
		if p.err != nil && !transient(p.err) {
			break
		}
	}
	return w.collect()
}

// collect records the parts that have arrived, and returns the gravest error of the others.
func (w *writer) collect() (err error) {
	w.pending = slices.DeleteFunc(w.pending, func(p *pendingPart) (arrived bool) {
		switch {
		case !p.done.IsSet():
			return false
		case p.err == nil:
			w.parts[p.number-1] = p.result
			return true
		case err == nil || transient(err):
			err = p.err
		}
		p.done = nil
		return false
	})
	return err
}

// endParts withdraws the parts that have not begun. It lets the others finish for up to
// abortGrace, because a server may store a canceled part after the abort.
func (w *writer) endParts(ctx context.Context) {
	var running []host.Event
	for _, p := range w.pending {
		if p.done != nil && p.claimed.Swap(true) {
			running = append(running, p.done)
		}
	}

	grace, cancel := w.s.h.WithTimeout(ctx, abortGrace)
	defer cancel()
	for _, done := range running {
		_ = done.Wait(grace)
	}

	w.cancel()
	for _, done := range running {
		_ = done.Wait(ctx)
	}

	for _, p := range w.pending {
		p.buffer.unreserve()
	}
	w.pending = nil
}
