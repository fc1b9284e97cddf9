// Package plan follows programs through the read orders that they have announced to a worker. It
// fetches blocks shortly before they are read, and tells the block store when each block is needed
// next. Package dataserver calls it. A plan is only a hint: no read depends on it.
//
// The reader may be another process than the one that sent the plan, so a plan advances by the
// reads that the worker sees. Those are somewhat out of order if there are several readers, and
// incomplete if clients have caches of their own. A plan therefore has three positions:
//
//	tail     earlier blocks are finished, and no longer protected from eviction
//	cursor   follows the furthest block that has been read
//	fetched  earlier blocks have been fetched; at most one window beyond the cursor
//
// Time is measured in bytes read, which lets the blocks of concurrent plans be compared.
package plan

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// Limits of one worker.
const (
	MaxBlocks       = 2 << 20 // in all plans; each takes about 400 bytes
	MaxPlans        = 4096
	maxUsesPerBlock = 4096
	// IdleTimeout is how long a plan lasts without progress.
	IdleTimeout = 15 * time.Minute

	// The windows of all plans together take 1/windowShare of the cache, and at most
	// maxWindowBytes.
	windowShare    = 16
	maxWindowBytes = 4 << 30
	fetchesAtOnce  = 128
	fetchBytes     = 8 << 20 // a larger block is fetched in pieces
	// minBlockBytes is what a block counts for at least, because it occupies that much of a disk.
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
}

// FetchFunc caches a range of a file.
type FetchFunc func(ctx context.Context, file *proto.FileRef, offset, length int64) (fetched int64, err error)

// Planner holds the plans of one worker. It is safe for concurrent use.
type Planner struct {
	h       host.Host
	cache   Cache
	fetch   FetchFunc
	ctx     context.Context
	cancel  context.CancelFunc
	runners *host.Group
	fetches *host.Group

	mu     sync.Mutex // acquired before the cache's lock
	plans  map[uint64]*plan
	uses   map[dfs.BlockID][]use // the steps from each plan's tail on; those of one plan are in order
	blocks int                   // steps in all plans
	now    int64                 // the latest time that any plan has reached
}

type plan struct {
	id       uint64
	steps    []step
	received int64 // the position, in the client's count, of the next block to append
	began    int64 // the time of the first step
	wake     *host.Queue[struct{}]

	tail, cursor, fetched int // indexes of steps
	far, farReads         int // the last read beyond the window, and the number of reads near it
}

// step is one read of a block.
type step struct {
	file  *proto.FileRef
	index uint32
	end   int64 // the bytes of this and all earlier steps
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
func New(h host.Host, cache Cache, fetch FetchFunc) *Planner {
	p := &Planner{
		h: h, cache: cache, fetch: fetch, runners: host.NewGroup(h, 0), fetches: host.NewGroup(h, fetchesAtOnce),
		plans: map[uint64]*plan{}, uses: map[dfs.BlockID][]use{},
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
func (p *Planner) Update(q *proto.UpdatePlanRequest) (existed bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	pl, existed := p.plans[q.Plan]
	if existed && q.Cancel {
		p.drop(pl)
	}
	if q.Cancel || len(q.Blocks) == 0 || (existed && q.Start < pl.received) {
		return existed, nil
	}
	if (!existed && len(p.plans) >= MaxPlans) || p.blocks+len(q.Blocks) > MaxBlocks {
		return existed, dfs.Errorf(dfs.ResourceExhausted, "plan", "",
			"a worker holds at most %d plans with %d blocks: announce one epoch at a time", MaxPlans, MaxBlocks)
	}

	if !existed {
		pl = &plan{id: q.Plan, began: p.now, wake: host.NewQueue[struct{}](p.h, 1)}
		p.plans[q.Plan] = pl
		// A group without a limit never blocks. It refuses only after Close.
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

	p.blocks, pl.received = p.blocks+len(q.Blocks), q.Start+int64(len(q.Blocks))
	pl.wake.TrySend(struct{}{})
	return existed, nil
}

// setUses replaces the planned uses of a block, and passes the earliest on to the cache.
func (p *Planner) setUses(block dfs.BlockID, uses []use) {
	next := int64(-1)
	for _, u := range uses {
		if at := u.plan.began + u.plan.before(u.step); next < 0 || at < next {
			next = at
		}
	}

	p.uses[block] = uses
	if len(uses) == 0 {
		delete(p.uses, block)
	}
	p.cache.SetNextUse(block, next)
}

// windowBytes returns how far each plan fetches ahead of its cursor.
func (p *Planner) windowBytes() int64 {
	return min(p.cache.CapacityBytes()/windowShare, maxWindowBytes) / int64(max(len(p.plans), 1))
}

// Read records a read at an offset of a valid file.
func (p *Planner) Read(file *proto.FileRef, offset int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.plans) == 0 || file.BlockSize <= 0 {
		return
	}

	var next []use // the earliest use in each plan
	for _, u := range p.uses[step{file: file, index: uint32(offset / file.BlockSize)}.block()] {
		if !slices.ContainsFunc(next, func(earlier use) bool { return earlier.plan == u.plan }) {
			next = append(next, u)
		}
	}

	for _, u := range next {
		if u.plan.follows(u.step, p.windowBytes()) {
			p.advance(u.plan, u.step+1)
		}
	}
}

// follows records a read of step i, and reports whether the cursor should move beyond it.
func (p *plan) follows(i int, window int64) bool {
	if i < p.cursor {
		return false
	}

	if p.before(i)-p.before(p.cursor) > window {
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

// advance moves a plan's cursor. Its tail follows half a window behind, which gives slower readers
// time to read their blocks.
func (p *Planner) advance(pl *plan, cursor int) {
	pl.cursor, p.now = cursor, max(p.now, pl.began+pl.before(cursor))
	if cursor == len(pl.steps) {
		p.drop(pl)
		return
	}
	for lag := p.windowBytes() / 2; pl.before(cursor-1)-pl.before(pl.tail) > lag; {
		p.finishStep(pl)
	}
	pl.wake.TrySend(struct{}{})
}

// finishStep advances a plan's tail by one step.
func (p *Planner) finishStep(pl *plan) {
	block := pl.steps[pl.tail].block()
	finished := use{pl, pl.tail}
	p.setUses(block, slices.DeleteFunc(p.uses[block], func(u use) bool { return u == finished }))
	pl.tail++
}

// drop forgets a plan, unless that has been done.
func (p *Planner) drop(pl *plan) {
	if p.plans[pl.id] != pl {
		return
	}
	for pl.tail < len(pl.steps) {
		p.finishStep(pl)
	}
	delete(p.plans, pl.id)
	p.blocks -= len(pl.steps)
	pl.wake.Close()
}

// run fetches the blocks in a plan's window until the plan is dropped or has been idle too long.
// Errors are ignored, because the read that needs the block reports them.
func (p *Planner) run(pl *plan) {
	for err := error(nil); err == nil; {
		for s, ok := p.nextFetch(pl); ok && p.ctx.Err() == nil; s, ok = p.nextFetch(pl) {
			start, length := s.span()
			for offset := start; offset < start+length && p.ctx.Err() == nil; offset += fetchBytes {
				_ = p.fetches.Go(p.ctx, "fetch-planned", func() error {
					_, _ = p.fetch(p.ctx, s.file, offset, min(fetchBytes, start+length-offset))
					return nil
				})
			}
		}

		ctx, cancel := p.h.WithTimeout(p.ctx, IdleTimeout)
		_, err = pl.wake.Recv(ctx)
		cancel()
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(pl)
}

// nextFetch returns the first step in a plan's window that it has not returned before.
func (p *Planner) nextFetch(pl *plan) (step, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := max(pl.fetched, pl.cursor)
	if p.plans[pl.id] != pl || i == len(pl.steps) || pl.before(i)-pl.before(pl.cursor) > p.windowBytes() {
		return step{}, false
	}
	pl.fetched = i + 1
	return pl.steps[i], true
}
