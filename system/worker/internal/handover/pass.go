package handover

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

const (
	// An offer is sent once it reaches offerBytes. Its last part can nearly double that size.
	offerBytes   = 16 << 20
	offerTimeout = 30 * time.Second

	retryPause = 2 * time.Second
	// giveUpAfter is how long a pass retries without progress. By then, a root has restarted or the
	// leader has declared it lost.
	giveUpAfter = time.Minute
	// maxWasted is how long a pass may spend on failed calls before it skips all other blocks. It
	// would take days to give up on each of 3,000 roots if the fault is this worker's.
	maxWasted = 10 * time.Minute
	// maxBusyAttempts limits the wait for a root that is copying from other workers to an hour.
	maxBusyAttempts = int(time.Hour / (turnWait + retryPause))
)

// batchBlocks is the number of blocks that a pass collects before it offers them.
var batchBlocks = host.NewLimit("handover.batchBlocks", 1<<14, 1)

var probeMoved = host.NewProbe("a worker hands a block over to its new root")

// pass is one traversal of a worker's blocks. It belongs to the goroutine of Sender.Run.
type pass struct {
	*Sender
	draining       bool                  // the worker is being decommissioned
	offeredStrays  map[dfs.BlockID]stray // nil unless the pass offers only these
	abandoned      map[dfs.WorkerID]bool
	moved, skipped int64
	wasted         time.Duration // in failed calls
}

// delivery is some blocks with the same root.
type delivery struct {
	root   *placement.Worker
	blocks []dfs.BlockID
	err    error // why the last attempt has left these blocks
}

// interrupted reports whether ctx has ended, or a decommissioning has begun or been canceled.
func (p *pass) interrupted(ctx context.Context) bool {
	return ctx.Err() != nil || p.leaving.Load() != p.draining
}

// run offers the displaced blocks, or all but the extra copies if the worker is draining. It
// reports whether it has finished. displaced is nil if there is nothing to do.
func (p *pass) run(ctx context.Context, displaced func(dfs.BlockID) bool) bool {
	if displaced == nil {
		return true
	}

	p.Counters.Remaining.Store(int64(p.c.Store.NumBlocks()))
	defer p.Counters.Remaining.Store(0)

	var batch []dfs.BlockID
	for id := range p.c.Store.Blocks() {
		if p.interrupted(ctx) {
			return false
		}

		if (p.draining && !p.c.Store.IsExtra(id)) || displaced(id) {
			batch = append(batch, id)
		} else {
			p.Counters.Remaining.Add(-1)
		}

		if len(batch) == batchBlocks.On(p.h) {
			p.move(ctx, batch)
			batch = nil
		}
	}

	p.move(ctx, batch)
	if p.moved+p.skipped > 0 {
		p.c.Logger.Info("handed cached blocks over to other workers", "moved", p.moved, "skipped", p.skipped)
	}
	return !p.interrupted(ctx)
}

// move offers blocks until each has been moved or skipped.
func (p *pass) move(ctx context.Context, ids []dfs.BlockID) {
	progressAt := p.h.Now()
	for len(ids) > 0 && !p.interrupted(ctx) {
		stuck := p.h.Now().Sub(progressAt).Abs() >= giveUpAfter
		var left []dfs.BlockID
		for _, d := range p.attempt(ctx, ids) {
			left = append(left, d.blocks...)
			if stuck {
				p.abandoned[d.root.ID] = true
				p.c.Logger.Warn("cannot hand cached blocks over; the other worker will read the under store",
					"peer", d.root.Address, "error", d.err)
			}
		}

		if len(left) < len(ids) {
			progressAt = p.h.Now()
		}
		if len(left) > 0 {
			_ = p.h.Sleep(ctx, retryPause) // The loop checks ctx.
		}
		ids = left
	}
}

// attempt offers blocks to their current roots, and returns those that should be offered again.
func (p *pass) attempt(ctx context.Context, ids []dfs.BlockID) (failed []*delivery) {
	for _, d := range p.byRoot(ctx, ids) {
		p.deliver(ctx, d)
		if len(d.blocks) > 0 {
			failed = append(failed, d)
		}
	}
	return failed
}

// byRoot groups the blocks that another worker can take.
func (p *pass) byRoot(ctx context.Context, ids []dfs.BlockID) (deliveries []*delivery) {
	if len(ids) == 0 {
		return nil
	}

	ring := p.c.Members.Ring(ctx) // not nil, because the blocks were chosen with an earlier one
	byID := map[dfs.WorkerID]*delivery{}
	for _, id := range ids {
		switch root := ring.First(id); {
		case root == nil || root.Decommissioning || p.abandoned[root.ID] || p.wasted >= maxWasted:
			p.skip()
		case root.ID == p.c.ID:
			p.Counters.Remaining.Add(-1)
		case byID[root.ID] == nil:
			byID[root.ID] = &delivery{root: root, blocks: []dfs.BlockID{id}}
			deliveries = append(deliveries, byID[root.ID])
		default:
			byID[root.ID].blocks = append(byID[root.ID].blocks, id)
		}
	}
	return deliveries
}

func (p *pass) skip() {
	p.skipped++
	p.Counters.Skipped.Add(1)
	p.Counters.Remaining.Add(-1)
}

// deliver offers d's blocks, and leaves those in d that should be offered again.
func (p *pass) deliver(ctx context.Context, d *delivery) {
	pool := rpc.NewPinnedPool(p.h, p.c.Pin)
	defer func() { _ = pool.Close() }() // No call is in flight.

	conn, err := pool.Get(d.root.Address)
	if err != nil {
		d.err = err
		return
	}

	rest := d.blocks
	d.blocks = nil

	for len(rest) > 0 && p.wasted < maxWasted && !p.interrupted(ctx) {
		parts, taken := p.nextParts(rest)
		if err := p.offerParts(ctx, proto.NewDataClient(conn), parts); err != nil {
			d.err = err
			break
		}

		for _, b := range taken {
			p.conclude(ctx, d, b)
		}
		rest = rest[len(taken):]
	}
	d.blocks = append(d.blocks, rest...)
}

// offeredBlock is a block that is being offered.
type offeredBlock struct {
	id     dfs.BlockID
	ref    blockstore.Ref
	cached bool
	err    error // of one of its parts
}

// part is as much of a block as fits in an offer.
type part struct {
	block   *offeredBlock
	message *proto.OfferedBlock
	bytes   int64
}

// nextParts takes enough blocks for one offer from the start of ids.
func (p *pass) nextParts(ids []dfs.BlockID) (parts []*part, taken []*offeredBlock) {
	bytes := int64(0)
	for _, id := range ids {
		ref, pages := p.c.Store.Contents(id)
		b := &offeredBlock{id: id, ref: ref, cached: len(pages) > 0}
		taken = append(taken, b)
		if !ref.Persisted {
			continue
		}

		for _, one := range b.split(pages) {
			parts = append(parts, one)
			bytes += one.bytes
		}
		if bytes >= offerBytes || len(parts) >= maxOfferedBlocks.On(p.h) {
			break
		}
	}
	return parts, taken
}

// split divides the cached pages of b into parts, and joins adjacent ones.
func (b *offeredBlock) split(pages []blockstore.Span) (parts []*part) {
	file := &proto.FileRef{
		Inode: uint64(b.id.File.Inode), Version: b.id.File.Version, Length: b.ref.Length, BlockSize: b.ref.BlockSize,
		MountId: uint64(b.ref.Mount), UfsPath: b.ref.Name, Persisted: true, Pinned: b.ref.Pinned,
	}

	var last *part
	var run *proto.Range
	for _, page := range pages {
		if last == nil || last.bytes >= offerBytes {
			last = &part{block: b, message: &proto.OfferedBlock{File: file}}
			parts = append(parts, last)
			run = nil
		}
		if run == nil || run.Offset+run.Length != page.Start {
			run = &proto.Range{Offset: page.Start}
			last.message.Ranges = append(last.message.Ranges, run)
		}

		run.Length += page.End - page.Start
		last.bytes += page.End - page.Start
	}
	return parts
}

// offerParts sends parts in as many offers as they need, and records the results in their blocks.
func (p *pass) offerParts(ctx context.Context, root proto.DataClient, parts []*part) error {
	for len(parts) > 0 {
		q := &proto.OfferBlocksRequest{Address: p.c.Address}
		for bytes := int64(0); bytes < offerBytes && len(q.Blocks) < min(len(parts), maxOfferedBlocks.On(p.h)); {
			next := parts[len(q.Blocks)]
			q.Blocks = append(q.Blocks, next.message)
			bytes += next.bytes
		}

		results, err := p.offer(ctx, root, q)
		if err != nil {
			return err
		}
		if len(results) != len(q.Blocks) {
			return dfs.Errorf(dfs.Unknown, opOffer, "", "the worker returned %d results for %d blocks: see its log",
				len(results), len(q.Blocks))
		}

		for i, result := range results {
			if err := rpc.ErrorFromProto(result.Error); err != nil {
				parts[i].block.err = err
			}
		}
		parts = parts[len(results):]
	}
	return nil
}

// offer calls OfferBlocks, and repeats the call while the root is busy.
func (p *pass) offer(
	ctx context.Context, root proto.DataClient, q *proto.OfferBlocksRequest,
) ([]*proto.PrefetchResult, error) {
	for attempt := 1; ; attempt++ {
		began := p.h.Now()
		bounded, cancel := p.h.WithTimeout(ctx, offerTimeout)
		response, err := root.OfferBlocks(bounded, q)
		cancel()

		err = rpc.FromStatus(err)
		if err == nil {
			return response.Results, nil
		}

		if !dfs.IsKind(err, dfs.ResourceExhausted) || attempt == maxBusyAttempts || p.interrupted(ctx) {
			p.wasted += p.h.Now().Sub(began).Abs()
			return nil, err
		}
		_ = p.h.Sleep(ctx, retryPause) // The next call fails if ctx has ended.
	}
}

// conclude acts on the result of offering b.
func (p *pass) conclude(ctx context.Context, d *delivery, b *offeredBlock) {
	switch {
	case !b.cached:
		p.Counters.Remaining.Add(-1)
	case !b.ref.Persisted:
		p.Counters.Remaining.Add(-1)
		p.keepStray(b.id, stray{rounds: 1})
	case dfs.IsKind(b.err, dfs.ResourceExhausted), dfs.IsKind(b.err, dfs.InvalidArgument):
		p.skip()
	case b.err != nil:
		d.blocks = append(d.blocks, b.id)
		d.err = b.err
	default:
		probeMoved.Reached(p.h)
		p.moved++
		p.Counters.Moved.Add(1)
		p.Counters.Remaining.Add(-1)
		p.release(ctx, b)
	}
}

// release turns a block that its new root has into an extra copy. It spares what may be a wanted
// replica, unless that is pinned and would hold its space for ever. A repair reverses the change.
func (p *pass) release(ctx context.Context, b *offeredBlock) {
	one, isStray := p.offeredStrays[b.id]
	mayBeWanted := isStray || p.hasReplicas.Load() || p.c.Replicated(b.id.File.Inode)
	if p.draining || one.replica || (mayBeWanted && !b.ref.Pinned) {
		return
	}

	if !p.c.isRoot(ctx, b.id) { // The placement may have changed back during the offer.
		p.c.Store.SetExtra(b.id, true)
	}
}
