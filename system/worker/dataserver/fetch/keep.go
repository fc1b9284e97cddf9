package fetch

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Keep caches a range and gives its bytes to nobody. It returns once all of it is in the store, with the number of bytes
// that had to be fetched. ResourceExhausted says that the store has no room for it: a reader would still get the bytes, but
// who asks to keep them has to know. Otherwise the errors are those of Read.
func (f *Fetcher) Keep(ctx context.Context, file *proto.FileRef, offset, length int64) (fetched int64, err error) {
	ref, err := Ref(file)
	if err != nil {
		return 0, err
	}
	if offset < 0 || length < 0 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "cache", file.UfsPath, "range %d+%d: both must be at least 0", offset, length)
	}
	if offset >= ref.Length {
		return 0, nil
	}
	end := offset + min(length, ref.Length-offset) // neither overflows
	// A job asks for hundreds of blocks at once. Without a bound of their own they would have every fetch, and
	// readers would queue behind all of them. The wait comes before pages are claimed, which readers would wait for, too.
	weight := int64(1)
	if end-offset >= keptRunBytes {
		weight = longKeepWeight
	}
	if err := f.bulk.Acquire(ctx, weight); err != nil {
		return 0, dfs.Wrap(err, "cache", file.UfsPath)
	}
	defer f.bulk.Release(weight)
	for range keepTries {
		n, err := f.keepMissing(ctx, file, ref, offset, end)
		fetched += n
		if err != nil {
			return fetched, dfs.Wrap(err, "cache", file.UfsPath)
		}
		missing := false
		for at := offset; at < end && !missing; {
			page, next := ref.PageSpan(at)
			if err := f.settled(ctx, pageKey{ref.File, page}); err != nil {
				return fetched, err
			}
			missing = !f.c.Store.Has(ref, page)
			at = next
		}
		if !missing && fetched >= keptRunBytes {
			return fetched, f.writeBehind(ctx, ref, offset, end-offset)
		} else if !missing {
			return fetched, nil
		}
	}
	return fetched, noRoom(file)
}

// longKeepWeight is for how many short ranges a long one counts. It waits for bandwidth and not for latency, so that fewer fill wire and disk.
const longKeepWeight = 3

// keepTries is how often missing pages are looked for: another reader's flight, which was relied on, may have failed.
const keepTries = 3

// keptRunBytes is how much Keep asks the under store for at a time: more than readers, since nobody waits for its first page. Each
// request costs the store and the wire a pause; in runs of 8 MiB large files came a sixth slower.
const keptRunBytes = 32 << 20

// behindBytes is how far loads may be ahead of the disk, so that neither the wire nor the disk waits for the other's bad moments.
const behindBytes = 1 << 30

// writeBehind has a long range handed to the disk and then dropped from the machine's memory: a load of terabytes would else push out what is being read.
// Ranges go whole, one after the other, which disks take faster than pieces of many in turns. It waits only while the disk is too far behind; an error is ctx's.
func (f *Fetcher) writeBehind(ctx context.Context, ref *blockstore.Ref, offset, length int64) error {
	weight := min(length, behindBytes)
	if err := f.behind.Acquire(ctx, weight); err != nil {
		return dfs.Wrap(err, "cache", ref.Name)
	}
	_ = f.tasks.Go(f.ctx, "write-back", func() error { // a worker that stops leaves it to the kernel
		defer f.behind.Release(weight)
		if f.writing.Lock(f.ctx) == nil {
			defer f.writing.Unlock()
			f.c.Store.WriteBack(f.ctx, ref, offset, length)
		}
		return nil
	})
	return nil
}

func noRoom(file *proto.FileRef) error {
	return dfs.Errorf(dfs.ResourceExhausted, "cache", file.UfsPath, "this worker has no room for it: free some files, or give it a larger tier")
}

// keepMissing fetches the pages of a range that are neither held nor in flight, run by run, and waits until they are stored. It holds no
// page itself: so a few buffers go round, and what is written is still in the processor's cache.
func (f *Fetcher) keepMissing(ctx context.Context, file *proto.FileRef, ref *blockstore.Ref, from, end int64) (fetched int64, err error) {
	for at := from; at < end; {
		var run []*flight
		if run, at = f.claim(ref, at, end, max(f.c.MaxRunBytes, keptRunBytes)); len(run) == 0 {
			continue
		}
		if !ref.Persisted {
			err := dfs.Errorf(dfs.NotFound, "cache", file.UfsPath, "the under store does not have it yet: persist it first")
			f.failRun(run, err)
			return fetched, err
		}
		f.start("keep", file, ref, run, func() {})
		for _, fl := range run {
			if err := fl.landing.Wait(ctx); err != nil {
				return fetched, err
			}
			f.mu.Lock()
			err := fl.err
			f.mu.Unlock()
			if err != nil {
				return fetched, err
			}
			fetched += fl.end - fl.key.start
			if err := f.settled(ctx, fl.key); err != nil {
				return fetched, err
			}
			if !f.c.Store.Has(ref, fl.key.start) {
				return fetched, noRoom(file)
			}
		}
	}
	return fetched, nil
}

// settled waits until a page is not in flight any more: it is in the store then, or could not be kept.
func (f *Fetcher) settled(ctx context.Context, key pageKey) error {
	var gone host.Event
	f.mu.Lock()
	if fl := f.flights[key]; fl != nil {
		if fl.gone == nil {
			fl.gone = f.h.NewEvent()
		}
		gone = fl.gone
	}
	f.mu.Unlock()
	if gone == nil {
		return nil
	}
	return gone.Wait(ctx)
}
