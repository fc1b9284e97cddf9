package fetch

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Prefetch caches a range and returns the number of bytes fetched. It blocks until the whole range
// is cached. It returns ResourceExhausted if the store has no space, and otherwise the same errors
// as Read.
func (f *Fetcher) Prefetch(ctx context.Context, file *proto.FileRef, offset, length int64) (fetched int64, err error) {
	ref, err := Ref(file)
	if err != nil {
		return 0, err
	}
	return f.prefetch(ctx, file, ref, offset, length, origin{})
}

// PrefetchFrom is like Prefetch, but its only source is the cache of the worker at address. It
// returns NotFound if that worker lacks a page.
func (f *Fetcher) PrefetchFrom(
	ctx context.Context, file *proto.FileRef, offset, length int64, address string,
) (int64, error) {
	ref, err := Ref(file)
	if err != nil {
		return 0, err
	}
	return f.prefetch(ctx, file, ref, offset, length, origin{only: address})
}

// PrefetchUnread is like Prefetch, but the store keeps the blocks that it adds for their first
// read, and counts them as wasted if that read never comes.
func (f *Fetcher) PrefetchUnread(ctx context.Context, file *proto.FileRef, offset, length int64) (int64, error) {
	ref, err := Ref(file)
	if err != nil {
		return 0, err
	}

	ref.Prefetched = true
	return f.prefetch(ctx, file, ref, offset, length, origin{})
}

// maxSpeculativeBytes bounds a speculative range, for which idle blocks are evicted in advance.
const maxSpeculativeBytes = 64 << 20

// PrefetchSpeculatively is like PrefetchUnread, but returns ResourceExhausted unless the store has
// free or idle space. It is meant for a Guess, because ctx does not interrupt a fetch.
func (f *Fetcher) PrefetchSpeculatively(ctx context.Context, file *proto.FileRef, offset, length int64) (int64, error) {
	ref, err := Ref(file)
	if err != nil {
		return 0, err
	}

	ref.Prefetched = true
	return f.speculate(ctx, file, ref, offset, length)
}

// speculate fetches a range if the store has free or idle space for its missing pages.
func (f *Fetcher) speculate(
	ctx context.Context, file *proto.FileRef, ref *blockstore.Ref, offset, length int64,
) (int64, error) {
	if length > maxSpeculativeBytes {
		return 0, dfs.Errorf(dfs.InvalidArgument, "prefetch", ref.Name,
			"a speculative range has %d bytes: send at most %d", length, maxSpeculativeBytes)
	}

	missing := int64(0)
	for at := offset; at >= 0 && at < ref.Length && at-offset < length; {
		start, end := ref.PageSpan(at)
		if !f.c.Store.Has(ref, start) {
			missing += end - start
		}
		at = end
	}

	if missing > 0 {
		done, ok := f.c.Store.AdmitSpeculative(ref, missing)
		if !ok {
			return 0, dfs.Errorf(dfs.ResourceExhausted, "prefetch", ref.Name, "the cache has no free or idle space")
		}
		defer done()
	}
	return f.prefetch(ctx, file, ref, offset, length, origin{inline: true})
}

func (f *Fetcher) prefetch(
	ctx context.Context, file *proto.FileRef, ref *blockstore.Ref, offset, length int64, from origin,
) (fetched int64, err error) {
	if offset < 0 || length < 0 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "cache", file.UfsPath, "range %d+%d: both must be at least 0",
			offset, length)
	}
	if offset >= ref.Length {
		return 0, nil
	}

	end := offset + min(length, ref.Length-offset) // cannot overflow
	// Load jobs request hundreds of blocks at once, so prefetching may use only part of MaxFetches.
	// Wait for that limit before registering any page fetches; otherwise readers of those pages
	// would wait too.
	weight := int64(1)
	if end-offset > dfs.PageSizeBytes {
		weight = longPrefetchWeight
	}
	if end-offset >= prefetchRunBytes {
		weight *= longPrefetchWeight
	}
	if err := f.c.Store.Stalled(); err != nil {
		return 0, dfs.Wrap(err, "cache", file.UfsPath)
	}
	if f.c.Store.CapacityBytes() < dfs.PageSizeBytes { // Its disks are full, so each fetch would be wasted.
		return 0, noSpaceError(file)
	}
	if err := f.prefetchSlots.Acquire(ctx, ref.Mount, weight); err != nil {
		return 0, dfs.Wrap(err, "cache", file.UfsPath)
	}
	defer f.prefetchSlots.Release(ref.Mount, weight)

	for range prefetchAttempts {
		n, err := f.prefetchMissing(ctx, file, ref, offset, end, from)
		fetched += n
		if err != nil {
			return fetched, dfs.Wrap(err, "cache", file.UfsPath)
		}

		missing := false
		for at := offset; at < end && !missing; {
			page, next := ref.PageSpan(at)
			if err := f.waitUnregistered(ctx, pageKey{ref.File, page}); err != nil {
				return fetched, err
			}
			missing = !f.c.Store.Has(ref, page)
			at = next
		}

		f.adopt(ref.BlockAt(offset))
		if !missing && fetched >= prefetchRunBytes {
			return fetched, f.writeBehind(ctx, ref, offset, end-offset)
		} else if !missing {
			return fetched, nil
		}
	}
	return fetched, noSpaceError(file)
}

// longPrefetchWeight is the weight in prefetchSlots of a range longer than one page. A range of at
// least prefetchRunBytes weighs its square. Long ranges are limited by bandwidth, so fewer of them
// saturate the network and disk.
const longPrefetchWeight = 4

// prefetchAttempts is how many times Prefetch fetches the missing pages of its range. One pass may
// not be enough: it skips pages that another reader is fetching, and that fetch may fail.
const prefetchAttempts = 3

// prefetchRunBytes is the size of Prefetch's ranged reads. It is larger than for readers because
// latency does not matter; with 8 MiB, large files loaded about a sixth slower.
const prefetchRunBytes = 32 << 20

// maxWriteBackBytes limits the prefetched bytes that have not been flushed to disk yet. The
// allowance absorbs variations in network and disk speed.
const maxWriteBackBytes = 1 << 30

// writeBehind flushes a range to disk and drops it from the page cache in the background, so that a
// large load does not displace data that is being read. Ranges are flushed one at a time, which is
// faster than interleaving them. It blocks only at maxWriteBackBytes, and fails only if ctx ends.
func (f *Fetcher) writeBehind(ctx context.Context, ref *blockstore.Ref, offset, length int64) error {
	weight := min(length, maxWriteBackBytes)
	if err := f.writeBackBytes.Acquire(ctx, weight); err != nil {
		return dfs.Wrap(err, "cache", ref.Name)
	}

	_ = f.group.Go(f.ctx, "write-back", func() error { // If the worker stops, the kernel flushes the data.
		defer f.writeBackBytes.Release(weight)
		if f.writeBackMu.Lock(f.ctx) == nil {
			defer f.writeBackMu.Unlock()
			f.c.Store.WriteBack(f.ctx, ref, offset, length)
		}
		return nil
	})
	return nil
}

func noSpaceError(file *proto.FileRef) error {
	return dfs.Errorf(dfs.ResourceExhausted, "cache", file.UfsPath,
		"this worker has no space for the file: unpin or free some files, configure a larger tier, "+
			"or see 'forebay fs share ls'")
}

// prefetchMissing fetches the pages of a range that are neither cached nor in flight, one ranged
// read at a time, and waits until they are cached. It takes no references to the page buffers, so
// the buffers can be reused while they are still in the CPU cache.
func (f *Fetcher) prefetchMissing(
	ctx context.Context, file *proto.FileRef, ref *blockstore.Ref, offset, end int64, from origin,
) (fetched int64, err error) {
	for at := offset; at < end; {
		var run []*pageFetch
		run, at = f.registerRun(ref, at, end, max(f.c.MaxRunBytes, prefetchRunBytes))
		if len(run) == 0 {
			continue
		}

		if !ref.Persisted {
			err := dfs.Errorf(dfs.NotFound, "cache", file.UfsPath,
				"the file is not in the under store yet: persist it first")
			f.failRun(run, err)
			return fetched, err
		}

		f.start(f.ctx, "keep", file, ref, run, from)
		for _, pf := range run {
			if err := pf.ready.Wait(ctx); err != nil {
				return fetched, err
			}

			f.mu.Lock()
			err := pf.err
			f.mu.Unlock()

			if err != nil {
				return fetched, err
			}

			fetched += pf.end - pf.key.start
			if err := f.waitUnregistered(ctx, pf.key); err != nil {
				return fetched, err
			}
			if !f.c.Store.Has(ref, pf.key.start) {
				return fetched, noSpaceError(file)
			}
		}
	}
	return fetched, nil
}

// registerRun registers fetches for the first contiguous run of pages in [from, to) that are
// neither cached nor in flight, up to limit bytes. It returns the run, which the caller must start,
// and the offset at which to continue.
func (f *Fetcher) registerRun(ref *blockstore.Ref, from, to, limit int64) (run []*pageFetch, next int64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	bytes := int64(0)
	for at := from; at < to; {
		start, end := ref.PageSpan(at)
		key := pageKey{ref.File, start}
		if f.inFlight[key] != nil || f.c.Store.Has(ref, start) {
			if len(run) > 0 {
				return run, at
			}
			at = end
			continue
		}

		bytes += max(end-start, minFetchBytes)
		if bytes > limit && len(run) > 0 {
			return run, at
		}

		run = append(run, f.newPageFetch(key, end))
		at = end
	}
	return run, to
}

// waitUnregistered blocks until a page is no longer in flight, which means that it was cached or
// caching failed.
func (f *Fetcher) waitUnregistered(ctx context.Context, key pageKey) error {
	var unregistered host.Event
	f.mu.Lock()
	if pf := f.inFlight[key]; pf != nil {
		if pf.unregistered == nil {
			pf.unregistered = f.h.NewEvent()
		}
		unregistered = pf.unregistered
	}
	f.mu.Unlock()

	if unregistered == nil {
		return nil
	}
	return unregistered.Wait(ctx)
}
