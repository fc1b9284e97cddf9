package blockio

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

// replicaPicker assigns distinct workers to the replicas of one block, in rank order. It skips
// decommissioning workers, and workers that have failed since the last refresh. It is not safe for
// concurrent use.
type replicaPicker struct {
	c     *engine
	block dfs.BlockID

	live   *placement.Ring
	ranked []*Worker // a prefix of the ranking, extended on demand
	inUse  map[dfs.WorkerID]bool
	failed map[dfs.WorkerID]bool // since the last refresh
}

// newReplicaPicker ranks the live workers for a block.
func (c *engine) newReplicaPicker(ctx context.Context, block dfs.BlockID) (*replicaPicker, error) {
	p := &replicaPicker{c: c, block: block, inUse: make(map[dfs.WorkerID]bool)}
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

// rank ranks the first n workers, with suspected ones last.
func (p *replicaPicker) rank(n int) { p.ranked = p.c.workers.preferred(p.live.Rank(p.block, n)) }

// take returns the best eligible worker, or nil.
func (p *replicaPicker) take() *Worker {
	for {
		for _, w := range p.ranked {
			if !p.inUse[w.ID] && !p.failed[w.ID] && !w.Decommissioning {
				p.inUse[w.ID] = true
				return w
			}
		}
		if len(p.ranked) == len(p.live.Workers()) {
			return nil
		}
		p.rank(len(p.live.Workers()))
	}
}

// fail excludes w until the next refresh.
func (p *replicaPicker) fail(w *Worker) {
	delete(p.inUse, w.ID)
	p.failed[w.ID] = true
}
