// Package plan follows programs through the read orders that they have announced to a worker. It
// fetches blocks shortly before they are read, and tells the block store when each block is needed
// next. Package dataserver calls it. A plan is only a hint: no read depends on it.
//
// The reader may be another process than the one that sent the plan, so a plan advances by the
// reads that the worker sees. Those are out of order if there are several readers, each with its
// own batch, and incomplete if clients have caches of their own. A step of a plan is therefore
// finished when its block has been read, or else when the readers have left it far behind:
//
//	tail    all earlier steps are finished
//	cursor  follows the furthest step whose read has begun
//	spread  the furthest that the cursor has been beyond a step at the end of that step's read
//	window  the steps beyond the cursor that are fetched; it covers twice the spread, and grows
//	        when a read has to wait for its fetch
//
// Time and distances are measured in bytes read, which lets the blocks of concurrent plans be
// compared.
package plan

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// Limits of one worker. Users share the first two as overload.WithinShare describes.
const (
	MaxBlocks       = 2 << 20 // in all plans; each takes about 400 bytes
	MaxPlans        = 4096
	maxUsesPerBlock = 4096
	// IdleTimeout is how long a plan lasts without progress.
	IdleTimeout = 15 * time.Minute

	// endTimeout replaces IdleTimeout once the cursor has reached the end of the plan.
	endTimeout = 10 * time.Second

	// The windows of all plans together take between 1/minWindowShare and 1/maxWindowShare of the
	// cache, and at most maxWindowBytes.
	minWindowShare = 16
	maxWindowShare = 4
	maxWindowBytes = 4 << 30
	// A window grows by at most 1/growthDivisor of the finished bytes. If a fraction h of a plan is
	// cached, a finished byte frees h and a byte of window needs 1-h, so 4 suffices for h >= 1/5.
	growthDivisor = 4
	// lagWindows is the number of the largest windows by which a tail may be behind its cursor.
	lagWindows = 2

	// cleanUpSteps is the number of steps of an ended plan that are removed without unlocking.
	cleanUpSteps     = 1024
	maxQueuedFetches = 2048    // of one under store, whose scheduler decides how many run
	fetchBytes       = 8 << 20 // a larger block is fetched in pieces
	// minBlockBytes is what a block counts for at least, which bounds the blocks in a window.
	minBlockBytes = 4 << 10
	// jumpReads is the number of consecutive reads beyond the window, and near each other, that
	// move the cursor there. A single such read may come from an unrelated program.
	jumpReads = 3
)

// Cache is the worker's cache.
type Cache interface {
	CapacityBytes() int64
	// SetNextUse records when a block will be read next. The time is negative if it is unknown.
	SetNextUse(block dfs.BlockID, at int64)
	// SetFinished records that the plans with a block will not read it again.
	SetFinished(block dfs.BlockID)
}

// Fetcher is the worker's fetch.Fetcher.
type Fetcher interface {
	Prefetch(context.Context, fetch.Range) (fetched int64, err error)
	Backlogged(dfs.MountID) bool
}

// Planner holds the plans of one worker. It is safe for concurrent use.
type Planner struct {
	h       host.Host
	cache   Cache
	fetcher Fetcher
	ctx     context.Context
	cancel  context.CancelFunc
	runners *host.Group
	fetches *host.Group
	slots   *overload.Bulkhead[uint64] // one for each fetch, by mount ID

	mu     sync.Mutex // acquired before the cache's lock
	plans  map[uint64]*plan
	uses   map[dfs.BlockID][]use // the unfinished steps; those of one plan are in order
	blocks int                   // steps in all plans
	now    int64                 // the latest time that any plan has reached

	plansByUser, blocksByUser overload.Counts
}

type plan struct {
	id       uint64
	user     string
	steps    []step
	received int64 // the position, in the client's count, of the next block to append
	began    int64 // the time of the first step
	wake     *host.Queue[struct{}]

	ended bool

	tail, cursor  int   // indexes of steps
	ahead         int   // the first step beyond the cursor that the window has not covered yet
	skipped       []int // steps before the cursor that are waiting to be fetched
	far, farReads int   // the last read beyond the window, and the number of reads near it
	spreadBytes   int64
	waitedBytes   int64 // read from requested steps before they were cached
	finishedBytes int64
}

// step is one read of a block.
type step struct {
	file      *proto.FileRef
	end       int64 // the bytes of this and all earlier steps
	readBytes int64
	index     uint32

	requested bool // its fetch has been started, or is in plan.skipped
	begun     bool // a read of it has been seen
	finished  bool
}

type use struct {
	plan *plan
	step int
}

func (s step) block() dfs.BlockID {
	return dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(s.file.Inode), Version: s.file.Version}, Index: s.index}
}

// span returns the block's range within its file.
func (s step) span() (offset, length int64) {
	offset = int64(s.index) * s.file.BlockSize
	return offset, min(s.file.BlockSize, s.file.Length-offset)
}

// before returns the bytes of the steps before step i.
func (p *plan) before(i int) int64 {
	if i == 0 {
		return 0
	}
	return p.steps[i-1].end
}

// New returns a Planner without plans. The caller must close it.
func New(h host.Host, cache Cache, fetcher Fetcher) *Planner {
	p := &Planner{
		h: h, cache: cache, fetcher: fetcher, runners: host.NewGroup(h, 0), fetches: host.NewGroup(h, 0),
		slots: overload.NewBulkhead[uint64](h, maxQueuedFetches),
		plans: map[uint64]*plan{}, uses: map[dfs.BlockID][]use{},
		plansByUser: overload.Counts{}, blocksByUser: overload.Counts{},
	}
	p.ctx, p.cancel = h.WithCancel(context.Background())
	return p
}

// Close ends all plans, and waits for their fetches to return.
func (p *Planner) Close() {
	p.cancel()
	ctx := context.WithoutCancel(p.ctx) // The waits are bounded, because p.ctx was just canceled.
	_, _ = p.runners.Wait(ctx), p.fetches.Wait(ctx)
}

// Update implements the UpdatePlan RPC, and reports whether the plan existed. The caller has
// checked that each block lies within a valid file. It returns ResourceExhausted at a limit.
func (p *Planner) Update(user string, q *proto.UpdatePlanRequest) (existed bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	pl, existed := p.plans[q.Plan]
	if existed {
		user = pl.user
	}
	if existed && q.Cancel {
		p.end(pl)
	}
	if q.Cancel || len(q.Blocks) == 0 || (existed && q.Start < pl.received) {
		return existed, nil
	}

	planFits := existed || overload.WithinShare(p.plansByUser[user]+1, len(p.plans)+1, MaxPlans)
	if !planFits || !overload.WithinShare(p.blocksByUser[user]+len(q.Blocks), p.blocks+len(q.Blocks), MaxBlocks) {
		return existed, dfs.Errorf(dfs.ResourceExhausted, "plan", "",
			"user %q has %d plans with %d blocks, which fill its share of this worker: announce one epoch at a time",
			user, p.plansByUser[user], p.blocksByUser[user])
	}

	if !existed {
		pl = &plan{id: q.Plan, user: user, began: p.now, wake: host.NewQueue[struct{}](p.h, 1)}
		p.plans[q.Plan] = pl
		p.plansByUser.Add(user, 1)
		// A group without a limit never refuses.
		_ = p.runners.Go(p.ctx, "follow-plan", func() error { p.run(pl); return nil })
	}

	for _, b := range q.Blocks {
		s := step{file: b.File, index: b.Index}
		_, length := s.span()
		s.end = pl.before(len(pl.steps)) + max(length, minBlockBytes)
		pl.steps = append(pl.steps, s)
		if uses := p.uses[s.block()]; len(uses) < maxUsesPerBlock {
			p.setUses(s.block(), append(uses, use{pl, len(pl.steps) - 1}))
		}
	}

	p.blocksByUser.Add(user, len(q.Blocks))
	p.blocks, pl.received = p.blocks+len(q.Blocks), q.Start+int64(len(q.Blocks))
	pl.wake.TrySend(struct{}{})
	return existed, nil
}

// setUses replaces the planned uses of a block, and passes the earliest on to the cache.
func (p *Planner) setUses(block dfs.BlockID, uses []use) {
	if len(uses) == 0 {
		delete(p.uses, block)
		p.cache.SetFinished(block)
		return
	}

	next := int64(math.MaxInt64)
	for _, u := range uses {
		next = min(next, u.plan.began+u.plan.before(u.step))
	}

	p.uses[block] = uses
	p.cache.SetNextUse(block, next)
}

// shareBytes returns one plan's part of 1/share of the cache. Each user gets an equal part.
func (p *Planner) shareBytes(pl *plan, share int64) int64 {
	parts := len(p.plansByUser) * p.plansByUser[pl.user]
	return min(p.cache.CapacityBytes()/share, maxWindowBytes) / int64(max(parts, 1))
}

// windowBytes returns how far a plan fetches ahead of its cursor. The window grows more slowly than
// steps are finished. It can then take their space, instead of evicting blocks that are needed
// later.
func (p *Planner) windowBytes(pl *plan) int64 {
	smallest := p.shareBytes(pl, minWindowShare)
	wanted := max(smallest, 2*pl.spreadBytes) + pl.waitedBytes
	return min(wanted, smallest+pl.finishedBytes/growthDivisor, p.shareBytes(pl, maxWindowShare))
}

// Read records that a read begins at an offset of a file.
func (p *Planner) Read(file *proto.FileRef, offset int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.plans) == 0 || file.BlockSize <= 0 {
		return
	}
	for _, u := range p.nearestUses(step{file: file, index: uint32(offset / file.BlockSize)}.block()) {
		p.begin(u.plan, u.step)
	}
}

// Done records that a range of a file has been read, whether or not Read has been called for it.
// The range must lie within the file. cached is false if the reader waited for the under store.
func (p *Planner) Done(file *proto.FileRef, offset, length int64, cached bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(p.plans) > 0 && length > 0 && file.BlockSize > 0 {
		bytes := min(length, file.BlockSize-offset%file.BlockSize)
		for _, u := range p.nearestUses(step{file: file, index: uint32(offset / file.BlockSize)}.block()) {
			p.complete(u.plan, u.step, bytes, cached)
		}
		offset += bytes
		length -= bytes
	}
}

// nearestUses returns the steps that a read of a block most likely belongs to: those nearest to
// their cursors, at most one in each plan. Two jobs that read the same files in different orders
// would otherwise advance each other's plans.
func (p *Planner) nearestUses(block dfs.BlockID) (nearest []use) {
	least := int64(math.MaxInt64)
	for _, u := range p.uses[block] {
		distance := u.plan.before(u.step) - u.plan.before(u.plan.cursor)
		if u.step < u.plan.cursor {
			distance = u.plan.behind(u.step)
		}

		switch {
		case u.plan.ended:
		case distance < least:
			least = distance
			nearest = append(nearest[:0], u)
		case distance == least && !slices.ContainsFunc(nearest, func(other use) bool { return other.plan == u.plan }):
			nearest = append(nearest, u)
		}
	}
	return nearest
}

// behind returns the bytes between step i and the cursor, which must be beyond it.
func (p *plan) behind(i int) int64 { return p.before(p.cursor) - p.steps[i].end }

// begin records that a read of step i has begun.
func (p *Planner) begin(pl *plan, i int) {
	s := &pl.steps[i]
	if s.begun && i < pl.cursor {
		return
	}

	s.begun = true
	switch {
	case i >= pl.cursor && pl.follows(i, p.windowBytes(pl)):
		p.advance(pl, i+1)
	case i < pl.cursor && !s.requested:
		p.requestSkipped(pl, i+1)
	}
}

// complete records that some bytes of step i have been read.
func (p *Planner) complete(pl *plan, i int, bytes int64, cached bool) {
	if !pl.steps[i].begun {
		p.begin(pl, i)
	}

	pl.steps[i].readBytes += bytes
	if i >= pl.cursor {
		return // The read may come from an unrelated program.
	}

	pl.spreadBytes = max(pl.spreadBytes, pl.behind(i))
	// While fetches wait for the scheduler, a larger window would take space and gain nothing.
	if !cached && pl.steps[i].requested && !p.fetcher.Backlogged(dfs.MountID(pl.steps[i].file.MountId)) {
		pl.waitedBytes += bytes
	}

	if pl.steps[i].isRead() {
		p.finish(pl, i)
		p.advanceTail(pl)
	}
}

func (s step) isRead() bool {
	_, length := s.span()
	return s.readBytes >= length
}

// follows records a read of step i, which is not before the cursor, and reports whether the cursor
// should move beyond it.
func (p *plan) follows(i int, window int64) bool {
	// A run of consecutive steps is one reader's batch, even if other batches interrupt it.
	run := i >= jumpReads-1 && !slices.ContainsFunc(p.steps[i-(jumpReads-1):i], func(s step) bool { return !s.begun })
	if !run && p.before(i)-p.before(p.cursor) > window {
		distance := p.before(max(i, p.far)) - p.before(min(i, p.far)+1)
		if distance > window {
			p.farReads = 0
		}
		if i != p.far {
			p.far, p.farReads = i, p.farReads+1
		}
		if p.farReads < jumpReads {
			return false
		}
	}

	p.farReads = 0
	return true
}

// advance moves a plan's cursor, and finishes the steps on the way that have been read already.
func (p *Planner) advance(pl *plan, cursor int) {
	for ; pl.cursor < cursor; pl.cursor++ {
		if pl.steps[pl.cursor].isRead() {
			p.finish(pl, pl.cursor)
		}
	}

	p.now = max(p.now, pl.began+pl.before(cursor))
	p.advanceTail(pl)
}

// advanceTail moves a plan's tail past the steps that are finished or too far behind. It ends the
// plan after its last step.
func (p *Planner) advanceTail(pl *plan) {
	lag := lagWindows * p.shareBytes(pl, maxWindowShare)
	for pl.tail < pl.cursor && (pl.steps[pl.tail].finished || pl.behind(pl.tail) > lag) {
		p.finish(pl, pl.tail)
		pl.tail++
	}

	if pl.tail == len(pl.steps) {
		p.end(pl)
	}
	pl.wake.TrySend(struct{}{})
}

// requestSkipped fetches the steps from i on that the cursor has jumped over, up to the size of the
// smallest window. It is called when a slower reader arrives there. Fetching them at the jump would
// be wasted on a job that resumes in the middle of its plan.
func (p *Planner) requestSkipped(pl *plan, i int) {
	limit := pl.before(i) + p.shareBytes(pl, minWindowShare)
	for ; i < pl.cursor && pl.before(i) <= limit && !pl.steps[i].requested; i++ {
		pl.steps[i].requested = true
		pl.skipped = append(pl.skipped, i)
	}
	pl.wake.TrySend(struct{}{})
}

// finish releases the block of step i, unless that has been done.
func (p *Planner) finish(pl *plan, i int) {
	s := &pl.steps[i]
	if s.finished {
		return
	}

	s.finished = true
	pl.finishedBytes += s.end - pl.before(i)
	p.setUses(s.block(), slices.DeleteFunc(p.uses[s.block()], func(u use) bool { return u == use{pl, i} }))
}

// end forgets a plan, unless that has been done. The plan's goroutine then cleans up.
func (p *Planner) end(pl *plan) {
	if pl.ended {
		return
	}

	pl.ended = true
	delete(p.plans, pl.id)
	p.blocks -= len(pl.steps)
	p.plansByUser.Add(pl.user, -1)
	p.blocksByUser.Add(pl.user, -len(pl.steps))
	pl.wake.Close()
}

// run fetches the blocks in a plan's window until the plan has ended or has been idle too long.
// Errors are ignored, because the read that needs the block reports them.
func (p *Planner) run(pl *plan) {
	for err := error(nil); err == nil; {
		for s, ok := p.nextFetch(pl); ok && p.ctx.Err() == nil; s, ok = p.nextFetch(pl) {
			p.startFetches(s)
		}

		ctx, cancel := p.h.WithTimeout(p.ctx, p.timeout(pl))
		_, err = pl.wake.Recv(ctx)
		cancel()
	}

	p.mu.Lock()
	p.end(pl)
	p.mu.Unlock()

	for from := 0; from < len(pl.steps); from += cleanUpSteps {
		p.cleanUp(pl, from, min(from+cleanUpSteps, len(pl.steps)))
	}
}

// startFetches fetches the block of s in the background. It waits for slots of the block's store.
func (p *Planner) startFetches(s step) {
	start, length := s.span()
	for offset := start; offset < start+length && p.ctx.Err() == nil; offset += fetchBytes {
		if p.slots.Acquire(p.ctx, s.file.MountId, 1) != nil {
			return
		}

		_ = p.fetches.Go(p.ctx, "fetch-planned", func() error { // A group without a limit never refuses.
			defer p.slots.Release(s.file.MountId, 1)
			_, _ = p.fetcher.Prefetch(p.ctx, fetch.Range{
				File: s.file, Offset: offset, Length: min(fetchBytes, start+length-offset), Purpose: fetch.Plan,
			})
			return nil
		})
	}
}

// timeout returns how long a plan may now go without progress.
func (p *Planner) timeout(pl *plan) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if pl.cursor == len(pl.steps) {
		return endTimeout
	}
	return IdleTimeout
}

// cleanUp returns the blocks of some steps of an ended plan to the eviction policy, unless another
// plan needs them.
func (p *Planner) cleanUp(pl *plan, from, to int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i := from; i < to; i++ {
		p.finish(pl, i)
		if block := pl.steps[i].block(); len(p.uses[block]) == 0 {
			p.cache.SetNextUse(block, -1)
		}
	}
}

// nextFetch returns the next step of a plan to fetch: a skipped one, or the first in the window
// that it has not returned before.
func (p *Planner) nextFetch(pl *plan) (step, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if pl.ended {
		return step{}, false
	}

	for len(pl.skipped) > 0 {
		s := pl.steps[pl.skipped[0]]
		pl.skipped = pl.skipped[1:]
		if !s.begun && !s.finished {
			return s, true
		}
	}

	i := max(pl.ahead, pl.cursor)
	if i == len(pl.steps) || pl.before(i)-pl.before(pl.cursor) > p.windowBytes(pl) {
		return step{}, false
	}

	pl.ahead = i + 1
	pl.steps[i].requested = true
	return pl.steps[i], true
}
