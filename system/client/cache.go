package client

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Bounds of Cache.
const (
	cachedAtOnce        = 8               // blocks of one file
	cacheBase           = 2 * time.Minute // for one block, and
	cacheBytesPerSecond = 1 << 20         // a second more for each of these
)

// Cache has workers cache a whole file, and returns once they have: of each block the copies workers that readers ask
// first. The bytes do not pass through this client. It tells how many had to be fetched: 0 when all was there.
//
// Of a file that only workers have nothing is copied: Incomplete says that there are fewer copies than asked for. Stale: the file
// changed; ResourceExhausted: there are fewer live workers than copies, or a worker has no room.
func (c *Client) Cache(ctx context.Context, s *dfs.FileStatus, copies int) (fetched int64, err error) {
	return c.CachePaced(ctx, s, copies, nil)
}

// PacedBytes is the most that CachePaced has a worker fetch at a time: what a worker asks of an under store in one request.
const PacedBytes = 8 << 20

// Turn waits until so many bytes may be fetched. spent is told afterwards how many were: fewer, if some were there. An error ends the call.
// spent is not called for a piece that failed: the store was asked, and nobody knows how much it gave.
type Turn func(ctx context.Context, bytes int64) (spent func(fetched int64), err error)

// CachePaced is Cache for somebody who may not have everything fetched at once. turn is called by several tasks, before each piece.
// Pieces of one block come in order, and blocks in any. What was fetched before an error stays cached and is counted: the next call goes on from there.
func (c *Client) CachePaced(ctx context.Context, s *dfs.FileStatus, copies int, turn Turn) (fetched int64, err error) {
	const op = "cache"
	switch {
	case s.IsDir():
		return 0, dfs.Errorf(dfs.IsDirectory, op, string(s.Path), "its files are cached one by one")
	case !s.Completed:
		return 0, dfs.Errorf(dfs.Incomplete, op, string(s.Path), "it is still being written")
	case s.Unreadable:
		return 0, dfs.Errorf(dfs.PermissionDenied, op, string(s.Path), "you may not read it (mode %04o, owner %s:%s)", s.Mode, s.Owner, s.Group)
	}
	t := newContent(c, s)
	t.turnToCache = turn
	for first := uint32(0); first < s.Blocks() && err == nil; first += locateAtOnce {
		var n int64
		n, err = t.cacheBlocks(ctx, first, min(locateAtOnce, s.Blocks()-first), max(copies, 1))
		fetched += n
	}
	return fetched, dfs.Wrap(err, op, string(s.Path))
}

// cacheBlocks caches count blocks, some at a time.
// Holders are asked for to spare the workers questions, and not to be sure: a worker that has a block by now answers that it fetched nothing. So a
// status that was listed a while ago does no harm.
func (t *content) cacheBlocks(ctx context.Context, first, count uint32, copies int) (int64, error) {
	holders := map[uint32][]dfs.WorkerID{}
	if s := t.status; !s.Located || s.CachedBytes > 0 || s.Persist != dfs.Persisted { // else nobody has anything, and there is no need to ask
		known, err := t.c.locate(ctx, &pb.LocateBlocks{Path: string(s.Path), First: first, Count: count})
		if err != nil {
			return 0, err
		}
		for _, b := range known {
			holders[b.Index] = b.Workers
		}
	}
	if !t.fileRef().Persisted {
		return 0, t.heldBy(holders, first, count, copies)
	}
	if count == 1 { // as nearly all files have one
		return t.cacheBlock(ctx, first, copies, holders[first])
	}
	g := host.NewGroup(t.c.core.h, cachedAtOnce)
	fetched := make([]int64, count)
	for i := range count {
		if err := g.Go(ctx, "cache-block", func() (err error) {
			fetched[i], err = t.cacheBlock(ctx, first+i, copies, holders[first+i])
			return err
		}); err != nil {
			break // ctx has ended, and so have the blocks
		}
	}
	err := g.Wait(context.WithoutCancel(ctx)) // each ends with ctx
	var total int64
	for _, n := range fetched {
		total += n
	}
	if err == nil {
		err = ctx.Err()
	}
	return total, err
}

// heldBy tells whether a file that only workers have is on enough of them.
// Copying it is not for here: a copy of the only one has to be as safe as what a writer made, which Spread sees to.
func (t *content) heldBy(holders map[uint32][]dfs.WorkerID, first, count uint32, copies int) error {
	for i := range count {
		if n := len(holders[first+i]); n < copies {
			return dfs.Errorf(dfs.Incomplete, "cache", string(t.status.Path),
				"block %d is on %d workers of %d, and the under store does not have it yet: persist it first", first+i, n, copies)
		}
	}
	return nil
}

// cacheBlock has those workers fetch a block that readers ask first and that do not hold it.
// Workers that failed lately stand back if there are enough others, and those that leave get nothing new. A copy on a worker that is not among the
// first does not count: readers would not find it without asking the master.
func (t *content) cacheBlock(ctx context.Context, index uint32, copies int, holders []dfs.WorkerID) (fetched int64, err error) {
	workers := t.c.core.workers
	live, err := workers.get(ctx)
	if err != nil {
		return 0, err
	}
	ranked := workers.preferred(staying(live.Rank(t.block(index), copies+workers.suspectedCount())))
	if len(ranked) < copies {
		return 0, dfs.Errorf(dfs.ResourceExhausted, "cache", string(t.status.Path), "%d copies are wanted, and %d workers live: start more", copies, len(ranked))
	}
	for _, w := range ranked[:copies] {
		if slices.Contains(holders, w.ID) {
			continue
		}
		n, err := t.keepPaced(ctx, w, index)
		fetched += n
		if err != nil {
			return fetched, err
		}
	}
	return fetched, nil
}

// keepPaced has one worker cache one block, in pieces if each has to wait for its turn.
func (t *content) keepPaced(ctx context.Context, w *Worker, index uint32) (fetched int64, err error) {
	offset := int64(index) * t.status.BlockSize
	end := min(offset+t.status.BlockSize, t.status.Length)
	if t.turnToCache == nil {
		return t.keepAt(ctx, w, offset, end-offset)
	}
	for ; offset < end && err == nil; offset += PacedBytes {
		length := min(PacedBytes, end-offset)
		spent, refused := t.turnToCache(ctx, length)
		if refused != nil {
			return fetched, refused
		}
		var n int64
		if n, err = t.keepAt(ctx, w, offset, length); err == nil {
			spent(n)
		}
		fetched += n
	}
	return fetched, err
}

// keepAt has one worker cache a part of a block. A worker that is away is asked last from then on, so that the next try takes another.
// Small parts of several files travel in one call (keeps).
func (t *content) keepAt(ctx context.Context, w *Worker, offset, length int64) (int64, error) {
	core := t.c.core
	stub, err := core.data(w.Address)
	if err != nil {
		return 0, err
	}
	request := &pb.PrefetchRange{File: t.fileRef(), Offset: offset, Length: length}
	fetched, err := int64(0), errKeepAlone
	if length <= keptTogetherBytes {
		fetched, err = core.keeps.keep(ctx, stub, w.Address, request)
	}
	if err == errKeepAlone {
		bounded, cancel := core.h.WithTimeout(ctx, cacheBase+cachingTime(length))
		defer cancel()
		var results []*pb.PrefetchResult
		if results, err = prefetch(bounded, stub, request); err == nil {
			fetched, err = results[0].FetchedBytes, rpc.ErrorFromProto(results[0].Error)
		}
	}
	if err == nil {
		core.workers.cleared(w.Address)
		return fetched, nil
	}
	if ctx.Err() == nil && (dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded)) {
		core.workers.suspect(w.Address)
		err = dfs.Errorf(dfs.Unavailable, "ask worker", w.Address, "%v", err)
	}
	return fetched, atAddress(err, w.Address)
}

// cachingTime is how long a worker may take for so many bytes, besides cacheBase.
// It bounds a worker that hangs, and is no measure of speed. After a call that took longer the next try finds what was cached by then.
func cachingTime(bytes int64) time.Duration {
	return time.Duration(bytes/cacheBytesPerSecond) * time.Second
}
