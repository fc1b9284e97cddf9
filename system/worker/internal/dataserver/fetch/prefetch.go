package fetch

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs/transfer"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Purpose says why a range is fetched before it is read. The purposes take turns at the store.
type Purpose int

// The purposes.
const (
	// Load is for data that a user or the cluster wants cached. Each user gets a turn.
	Load Purpose = iota
	// Readahead is for a sequential reader. Each file gets its own turn.
	Readahead
	// Plan is for an announced read. The store keeps the blocks for their first read, and counts
	// them as wasted if that never comes.
	Plan
	// Guess is like Plan, but fails with ResourceExhausted unless the store has free or idle space.
	Guess
)

// Range is a part of a file to prefetch.
type Range struct {
	File           *proto.FileRef
	Offset, Length int64
	Purpose        Purpose
	// Peer, if set, is the address of a worker whose cache is the only source. A page that it lacks
	// fails with NotFound.
	Peer string
}

const (
	// maxGuessBytes bounds the range of one guess, and maxGuesses the runs of all guesses for a store.
	maxGuessBytes = 64 << 20
	maxGuesses    = 8192
	// A long range is queued in slices of maxPassBytes.
	maxPassBytes = 1 << 30
	// prefetchAttempts is how many times Prefetch fetches the missing pages of its range. One pass
	// may not be enough: it skips pages that another reader is fetching, and that fetch may fail.
	prefetchAttempts = 3
	// A load that has fetched minWriteBackBytes is kept out of the page cache.
	minWriteBackBytes = 32 << 20
)

// Prefetch caches a range and returns the number of bytes fetched. It blocks until the whole range
// is cached. It returns ResourceExhausted if the store has no space, and otherwise the same errors
// as Read.
func (f *Fetcher) Prefetch(ctx context.Context, r Range) (fetched int64, err error) {
	ref, err := Ref(r.File)
	if err != nil {
		return 0, err
	}

	ref.Prefetched = r.Purpose == Plan || r.Purpose == Guess
	fetched, err = f.prefetch(ctx, r, ref)
	return fetched, dfs.Wrap(err, "cache", r.File.UfsPath)
}

func (f *Fetcher) prefetch(ctx context.Context, r Range, ref *blockstore.Ref) (fetched int64, err error) {
	switch {
	case r.Offset < 0 || r.Length < 0:
		return 0, dfs.Errorf(dfs.InvalidArgument, "", "", "range %d+%d: both must be at least 0", r.Offset, r.Length)
	case r.Purpose == Guess && r.Length > maxGuessBytes:
		return 0, dfs.Errorf(dfs.InvalidArgument, "", "", "a speculative range has %d bytes: send at most %d",
			r.Length, maxGuessBytes)
	case r.Offset >= ref.Length:
		return 0, nil
	case f.c.Store.CapacityBytes() < dfs.PageSizeBytes: // Its disks are full, so each fetch would be wasted.
		return 0, noSpaceError(r.File)
	}
	if err := f.c.Store.Stalled(); err != nil {
		return 0, err
	}

	if r.Offset == 0 && r.Purpose == Load && r.Peer == "" {
		f.startOver(ref.File)
	}

	end := r.Offset + min(r.Length, ref.Length-r.Offset) // cannot overflow
	for ; r.Offset < end && err == nil; r.Offset += r.Length {
		var n int64
		r.Length = min(end-r.Offset, maxPassBytes)
		n, err = f.prefetchSlice(ctx, r, ref)
		fetched += n
	}
	return fetched, err
}

// prefetchSlice caches a range that is within its file, and not empty.
func (f *Fetcher) prefetchSlice(ctx context.Context, r Range, ref *blockstore.Ref) (fetched int64, err error) {
	end := r.Offset + r.Length
	pagesStart, _ := ref.PageSpan(r.Offset)
	_, pagesEnd := ref.PageSpan(end - 1)

	for range prefetchAttempts {
		p := f.newPass(ctx, r, ref)
		f.mu.Lock()
		p.submit(r.Offset, end, f.c.MaxRunBytes)
		f.mu.Unlock()

		n, err := p.wait()
		fetched += n
		if err != nil {
			return fetched, err
		}

		// A run has found its own pages cached. If they are gone already, another attempt is no use.
		cached := n == pagesEnd-pagesStart && n <= f.c.MaxRunBytes
		if !cached {
			if cached, err = f.awaitCached(ctx, ref, r.Offset, end); err != nil {
				return fetched, err
			}
		}

		f.adopt(ref.BlockAt(r.Offset))
		if cached && fetched >= minWriteBackBytes && r.Purpose == Load {
			return fetched, f.WriteBehind.Add(ctx, end-r.Offset, func(ctx context.Context) {
				f.c.Store.WriteBack(ctx, ref, r.Offset, end-r.Offset)
			})
		} else if cached {
			return fetched, nil
		}
	}
	return fetched, cmp.Or(f.knownDamage(r.File, ref), noSpaceError(r.File))
}

// awaitCached waits for the fetches of a range that are in flight, and reports whether all of it is
// cached.
func (f *Fetcher) awaitCached(ctx context.Context, ref *blockstore.Ref, from, to int64) (bool, error) {
	for at := from; at < to; {
		page, next := ref.PageSpan(at)
		if err := f.waitUnregistered(ctx, pageKey{ref.File, page}); err != nil || !f.c.Store.Has(ref, page) {
			return false, err
		}
		at = next
	}
	return true, nil
}

func noSpaceError(file *proto.FileRef) error {
	return dfs.Errorf(dfs.ResourceExhausted, "cache", file.UfsPath,
		"this worker has no space for the file: unpin or free some files, configure a larger tier, "+
			"or see 'forebay fs share ls'")
}

// pass is one attempt to fetch the missing pages of a range. Its runs wait for the scheduler. They
// register their pages only when they begin, so a reader never waits for one that is queued.
type pass struct {
	f    *Fetcher
	ctx  context.Context // ends the runs that have not begun
	r    Range
	ref  blockstore.Ref
	done host.Event // set when no run is left

	// The fetcher's mu guards these fields.
	runs    int
	fetched int64
	err     error // the first
}

// flowKey is the transfer.Task.Flow of a run. Small files do not wait behind large ones.
type flowKey struct {
	purpose  Purpose
	small    bool
	fromPeer bool
	user     string          // only for Load
	file     dfs.FileVersion // only for Readahead
}

func (f *Fetcher) newPass(ctx context.Context, r Range, ref *blockstore.Ref) *pass {
	return &pass{f: f, ctx: ctx, r: r, ref: *ref, done: f.h.NewEvent()}
}

// submit queues runs of runBytes for what is missing in [from, to). The caller must hold mu, and
// make all calls of submit at once.
func (p *pass) submit(from, to, runBytes int64) {
	f := p.f
	key := flowKey{purpose: p.r.Purpose, small: p.ref.Length <= minFragmentedFileBytes, fromPeer: p.r.Peer != ""}
	if p.r.Purpose == Readahead {
		key.file = p.ref.File
	} else if p.r.Purpose == Load {
		key.user = security.UserOf(p.ctx)
	}

	for at := from; at < to && p.err == nil; {
		start, pageEnd := p.ref.PageSpan(at)
		if !f.isMissing(&p.ref, start) {
			at = pageEnd
			continue
		}

		if p.r.Purpose == Guess && f.guesses[p.ref.Mount] >= maxGuesses {
			p.err = dfs.Errorf(dfs.ResourceExhausted, "", "", "too many files are waiting for the under store")
			return
		}

		_, end := p.ref.PageSpan(start + min(runBytes, to-start) - 1)
		p.count(1)
		ended := f.group.Track()
		f.c.Scheduler(p.ref.Mount).Down.Submit(transfer.Task{
			Flow: key, BufferBytes: min(end-start, dfs.PageSizeBytes),
			Run: func(stream *transfer.Stream) {
				defer ended()
				p.endRun(p.fetchRun(stream, start, end))
			},
		})
		at = end
	}
}

// isMissing reports whether a page is neither cached nor in flight. The caller must hold mu.
func (f *Fetcher) isMissing(ref *blockstore.Ref, page int64) bool {
	return f.inFlight[pageKey{ref.File, page}] == nil && !f.c.Store.Has(ref, page)
}

// missingBytes returns the length of the missing pages in [from, to).
func (f *Fetcher) missingBytes(ref *blockstore.Ref, from, to int64) (bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for at := from; at < to; {
		start, end := ref.PageSpan(at)
		if f.isMissing(ref, start) {
			bytes += end - start
		}
		at = end
	}
	return bytes
}

// count changes the number of runs. The caller must hold mu.
func (p *pass) count(runs int) {
	p.runs += runs
	if p.r.Purpose != Guess {
		return
	}

	guesses := p.f.guesses
	guesses[p.ref.Mount] += runs
	if guesses[p.ref.Mount] == 0 {
		delete(guesses, p.ref.Mount)
	}
}

func (p *pass) endRun(fetched int64, err error) {
	p.f.mu.Lock()
	p.count(-1)
	p.fetched += fetched
	p.err = cmp.Or(p.err, err)
	last := p.runs == 0
	p.f.mu.Unlock()

	if last {
		p.done.Set()
	}
}

// wait returns the bytes fetched once all runs have ended.
func (p *pass) wait() (fetched int64, err error) {
	f := p.f
	f.mu.Lock()
	running := p.runs > 0
	f.mu.Unlock()

	if running {
		err = p.done.Wait(p.ctx)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	return p.fetched, cmp.Or(err, p.err)
}

// failure returns the reason not to begin another run, or nil.
func (p *pass) failure() error {
	switch {
	case p.f.ctx.Err() != nil:
		return stoppingError()
	case !p.ref.Persisted:
		return dfs.Errorf(dfs.NotFound, "", "", "the file is not in the under store yet: persist it first")
	}
	if err := p.f.c.Store.Stalled(); err != nil { // The run would hold its stream for as long as the disk hangs.
		return err
	}

	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	return cmp.Or(p.err, p.ctx.Err())
}

// fetchRun fetches the pages in [from, to) that are still missing. It takes no references to their
// buffers, so those are reused while they are still in the CPU's cache.
func (p *pass) fetchRun(stream *transfer.Stream, from, to int64) (fetched int64, err error) {
	f := p.f
	if err := p.failure(); err != nil {
		return 0, err
	}

	if p.r.Purpose == Guess {
		missing := f.missingBytes(&p.ref, from, to)
		if missing == 0 { // A reader has come first.
			return 0, nil
		}

		done, ok := f.c.Store.AdmitSpeculative(&p.ref, missing)
		if !ok {
			return 0, dfs.Errorf(dfs.ResourceExhausted, "", "", "the cache has no free or idle space")
		}
		defer done()
	}

	for at := from; at < to; {
		var run []*pageFetch
		run, at = f.registerRun(&p.ref, at, to, f.c.MaxRunBytes)
		if len(run) == 0 {
			break
		}

		f.fetchRun(f.ctx, p.r.File, &p.ref, run, origin{only: p.r.Peer, stream: stream})
		for _, pf := range run {
			if pf.err != nil {
				return fetched, pf.err
			}

			fetched += pf.end - pf.key.start
			if !f.c.Store.Has(&p.ref, pf.key.start) {
				return fetched, cmp.Or(f.knownDamage(p.r.File, &p.ref), noSpaceError(p.r.File))
			}
		}
	}
	return fetched, nil
}

// Backlogged reports whether prefetches from a mount's store are waiting for a stream.
func (f *Fetcher) Backlogged(mount dfs.MountID) bool {
	return f.c.Scheduler(mount).Down.Stats().Waiting > 0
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
		if !f.isMissing(ref, start) {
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

		run = append(run, f.newPageFetch(pageKey{ref.File, start}, end))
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
