package scenario

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// mostReports is how many seconds the last changes of workers may take to reach the leader, and its commands to reach them.
// The wait is of virtual time, and ends as soon as all agree.
const mostReports = 30

// reportedWithin is how soon a worker reports a block that it has cached, in a run without faults.
const reportedWithin = 2 * time.Second

// beingWritten stands for the version of a file that may have any.
const beingWritten = 0

// judgeBlocks compares what the leader knows of blocks with what workers hold, and that with the files that there are and their
// versions. Both are given some time, since the judge's own reads have changed them. there is nil when nothing is known of
// files.
func (r *run) judgeBlocks(ctx context.Context, there map[dfs.InodeID]uint32) error {
	if r.s.Blocks > 0 { // workers report blocks that they do not hold
		return nil
	}
	for i := 0; ; i++ {
		known, all, gone := 0, map[dfs.BlockID]bool{}, []dfs.BlockID(nil)
		if l := r.cluster.Leader(); l >= 0 {
			known = int(r.cluster.Master(l).Gauges()["blocks"]())
		}
		for _, f := range r.held() {
			for _, index := range f.Blocks {
				all[dfs.BlockID{File: f.File, Index: index}] = true
			}
			if there != nil && r.mustBeGone(f, there) {
				gone = append(gone, dfs.BlockID{File: f.File, Index: f.Blocks[0]})
			}
		}
		if i == mostReports || known == len(all) && len(gone) == 0 {
			oracle.BlockMap{Book: r.book}.Settled(known, len(all), gone)
			return nil
		}
		if err := r.step(ctx, lookEvery); err != nil {
			return err
		}
	}
}

// leaveCachedBlocks are the operations that can leave cached blocks of a removed file to eviction.
var leaveCachedBlocks = []string{"overwrite", "jostle", "patch", "mount", "job", "link", "mirror", "collide", "symlink", "resync"}

// mustBeGone reports whether it is a violation for a worker to still hold f. Pinned and unpersisted
// blocks are never evicted, so they must be dropped when their file is removed or overwritten, even
// under faults. Other blocks of a removed file must be dropped only if the run had no fault and
// none of leaveCachedBlocks, and the file was not read just before its removal.
func (r *run) mustBeGone(f blockstore.Held, there map[dfs.InodeID]uint32) bool {
	version, ok := there[f.File.Inode]
	if f.Unpersisted || f.Pinned {
		return !ok || version != beingWritten && version != f.File.Version
	}
	_, justRead := r.lastRead[f.File.Inode]
	return !ok && !justRead && r.quiet() && !slices.ContainsFunc(leaveCachedBlocks, func(name string) bool { return r.s.Mix[name] > 0 })
}

// held is what workers hold as whole blocks, worker by worker.
//
// All of it in one batch: no task runs meanwhile, so that the workers are compared at one and the same moment.
func (r *run) held() (all []blockstore.Held) {
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w != nil {
			batch, _, _ := w.Store().HeldBatch(blockstore.Cursor{}, 1<<30)
			all = append(all, batch...)
		}
	}
	return all
}

// quiet tells whether nothing has gone wrong in a run, by its own doing.
func (r *run) quiet() bool { return r.report.Faults == 0 && len(r.s.Paths) == 0 }
