package blockio

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

// replicaPicker chooses a different worker for each replica of one block, in the order of the
// block's placement ranking. It skips decommissioning workers, and workers that have failed since
// the last call of refresh. It is not safe for concurrent use.
type replicaPicker struct {
	c     *engine
	block dfs.BlockID

	live   *placement.Ring
	ranked []*Worker // the best-ranked workers; take extends the list if necessary
	inUse  []*Worker
	failed map[dfs.WorkerID]bool // workers that have failed since the last refresh
}

// newReplicaPicker ranks the live workers for a block.
func (c *engine) newReplicaPicker(ctx context.Context, block dfs.BlockID) (*replicaPicker, error) {
	p := &replicaPicker{c: c, block: block}
	return p, p.refresh(ctx)
}

// refresh ranks the current workers and makes failed ones eligible again.
func (p *replicaPicker) refresh(ctx context.Context) error {
	live, err := p.c.workers.get(ctx)
	if err != nil {
		return err
	}
	p.live = live
	p.rank(initialRanked + p.c.workers.suspectedCount())
	p.failed = make(map[dfs.WorkerID]bool)
	return nil
}

// initialRanked is the number of workers ranked at first, which is enough for nearly all writes.
const initialRanked = 8

// rank sets p.ranked to the n best workers for the block, with those that have failed recently
// last.
func (p *replicaPicker) rank(n int) { p.ranked = p.c.workers.preferred(p.live.Rank(p.block, n)) }

// take returns the best eligible worker, or nil.
func (p *replicaPicker) take() *Worker {
	for {
		for _, w := range p.ranked {
			if !p.isInUse(w) && !p.failed[w.ID] && !w.Decommissioning {
				p.inUse = append(p.inUse, w)
				return w
			}
		}
		if len(p.ranked) == len(p.live.Workers()) {
			return nil
		}
		p.rank(len(p.live.Workers()))
	}
}

// isInUse reports whether w may have a replica already. A worker that has lost its disk returns at
// the same address with a new ID, and receives what an outdated list sends to the old one.
func (p *replicaPicker) isInUse(w *Worker) bool {
	return slices.ContainsFunc(p.inUse, func(used *Worker) bool { return used.ID == w.ID || used.Address == w.Address })
}

// fail excludes w until the next refresh.
func (p *replicaPicker) fail(w *Worker) {
	p.inUse = slices.DeleteFunc(p.inUse, func(used *Worker) bool { return used.ID == w.ID })
	p.failed[w.ID] = true
}
