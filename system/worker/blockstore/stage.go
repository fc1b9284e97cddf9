package blockstore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// stagePage reserves bytes for a page of the given block, starting the block if needed. If a
// started block finds no space, it spills to a slower tier. The first wait is short so that this
// happens early. After WriteWait in total, stagePage returns ResourceExhausted.
func (w *Writer) stagePage(ctx context.Context, index uint32, bytes int64) (*block, error) {
	var b *block
	if n := len(w.blocks); n > 0 && w.blocks[n-1].index == index {
		b = w.blocks[n-1]
	} else if err := w.markWriting(ctx, index); err != nil {
		return nil, err
	}
	deadline := w.s.h.Now().Add(w.s.config.WriteWait)
	for wait := min(w.s.config.FillWait, w.s.config.WriteWait); ; wait = deadline.Sub(w.s.h.Now()) {
		grown, tierIndex := w.reserve(b, index, bytes)
		if grown != nil {
			return grown, nil
		}
		if wait > 0 && ctx.Err() == nil && w.s.waitForSpace(ctx, tierIndex, bytes, wait) {
			continue
		}
		if b != nil && w.spill(ctx, b, bytes) {
			return b, nil
		}
		if left := deadline.Sub(w.s.h.Now()); left <= 0 || ctx.Err() != nil || w.s.tiers[tierIndex].Writable() != nil {
			if b == nil {
				w.s.clearBusy(w.file, index)
			}
			return nil, w.noSpaceError(ctx, tierIndex)
		}
	}
}

// reserve reserves bytes for b, or for a new block at index if b is nil. On failure it returns nil
// and the tier to wait for. A new block is added to w.blocks so that Abort frees it.
func (w *Writer) reserve(b *block, index uint32, bytes int64) (grown *block, tierIndex int) {
	w.s.mu.Lock()
	defer w.s.mu.Unlock()
	tierIndex, ok := w.s.reserve(b, bytes)
	if !ok {
		return nil, tierIndex
	}
	if b == nil {
		b = w.s.newBlock(w.file, index, tierIndex)
		w.blocks = append(w.blocks, b)
	}
	b.used += bytes
	return b, tierIndex
}

// spill moves an uncommitted block to a slower tier, reserves bytes more for it there, and reports
// whether it succeeded. Uncommitted blocks cannot be evicted, so without spilling, concurrent
// writers could fill the fastest tier with partial blocks and deadlock while other tiers are empty.
func (w *Writer) spill(ctx context.Context, b *block, bytes int64) bool {
	s, from := w.s, b.tier
	for to := from + 1; to < len(s.tiers); to++ {
		if !s.tiers[to].Reserve(b.used + bytes) {
			continue
		}
		s.mu.Lock()
		s.pairFor(w.file, to).refs++
		s.mu.Unlock()
		left := &block{index: b.index, used: b.used, writtenEnd: b.writtenEnd} // describes the copy to free
		if s.copyBlock(ctx, blockHandle{w.file, b}, to, false) != nil {
			left.used += bytes
			s.freeBlockSpace(w.file, left, to)
			continue
		}
		s.mu.Lock()
		b.tier = to
		b.used += bytes
		s.mu.Unlock()
		s.freeBlockSpace(w.file, left, from)
		return true
	}
	return false
}

// noSpaceError returns the error for a failed reservation. Clients retry on another worker after
// ResourceExhausted and Unavailable.
func (w *Writer) noSpaceError(ctx context.Context, tierIndex int) error {
	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, "write", w.ref.describe())
	}
	if err := w.s.tiers[tierIndex].Writable(); err != nil {
		return dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(), "no tier of this worker is writable: %v", err)
	}
	return dfs.Errorf(dfs.ResourceExhausted, "write", w.ref.describe(), "tier %s is full of data that is pinned, in use or not yet "+
		"persisted: wait for persists, unpin or free some, or add workers", w.s.tiers[tierIndex].Name())
}

// busyWriteTimeout is how long a write waits for an earlier write of the same block, whose client
// may have disconnected without the stream having ended yet.
const busyWriteTimeout = 5 * time.Second

// markWriting marks a block busy for this write and drops any data of an earlier attempt. It
// returns Unavailable if another stream is still writing the block after busyWriteTimeout. The
// marker is cleared by publish, Abort or a failed stagePage.
func (w *Writer) markWriting(ctx context.Context, index uint32) error {
	s := w.s
	waitCtx, cancel := s.h.WithTimeout(ctx, busyWriteTimeout)
	defer cancel()
	for {
		s.mu.Lock()
		other := w.file.busy[index]
		old := w.file.blocks.get(index)
		switch {
		case other != nil:
			s.mu.Unlock()
			if err := other.done.Wait(waitCtx); err != nil {
				return dfs.Errorf(dfs.Unavailable, "write", w.ref.describe(), "block %d is being written by another stream: try again", index)
			}
		case old != nil:
			idle := s.dropBlock(w.file, old)
			s.mu.Unlock()
			if idle {
				s.reclaimBlock(w.file, old)
			}
		default:
			w.file.markBusy(index, &busyMarker{done: s.h.NewEvent(), writing: true})
			s.mu.Unlock()
			return nil
		}
	}
}
