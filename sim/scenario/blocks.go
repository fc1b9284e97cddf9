package scenario

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// maxReportRounds is how many virtual seconds checkBlocks waits for block reports and the leader's
// commands to be delivered.
const mostReports = 30

// blockReportDelay is the longest time before a worker reports a newly cached block, in a run
// without faults.
const reportedWithin = 2 * time.Second

// beingWritten is the placeholder version of an incomplete file. It matches any version.
const beingWritten = 0

// checkBlocks compares the leader's block map with the workers' blocks, and those with the existing
// file versions. It retries for a while, because the final check's own reads change the caches.
// versions is nil if the files could not be listed.
func (r *run) judgeBlocks(ctx context.Context, there map[dfs.InodeID]uint32) error {
	if r.s.Blocks > 0 { // synthetic blocks would never match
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

// leaveCachedBlocks lists the operations after which blocks of a removed file may stay cached until
// they are evicted.
var leaveCachedBlocks = []string{"overwrite", "jostle", "patch", "mount", "job", "link", "mirror", "collide", "symlink", "resync"}

// mustBeDropped reports whether it is a violation for a worker to still hold f. Pinned and
// unpersisted blocks are never evicted, so they must be dropped when their file is removed or
// overwritten, even under faults. Other blocks of a removed file must be dropped only if the run
// had no fault and none of leaveCachedBlocks, and the file was not read just before its removal.
func (r *run) mustBeGone(f blockstore.Held, there map[dfs.InodeID]uint32) bool {
	version, ok := there[f.File.Inode]
	if f.Unpersisted || f.Pinned {
		return !ok || version != beingWritten && version != f.File.Version
	}
	_, justRead := r.lastRead[f.File.Inode]
	return !ok && !justRead && r.quiet() && !slices.ContainsFunc(leaveCachedBlocks, func(name string) bool { return r.s.Mix[name] > 0 })
}

// heldBlocks returns the complete blocks on all running workers. No goroutine runs meanwhile, so
// the result is a consistent snapshot.
func (r *run) held() (all []blockstore.Held) {
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w != nil {
			batch, _, _ := w.Store().HeldBatch(blockstore.Cursor{}, 1<<30)
			all = append(all, batch...)
		}
	}
	return all
}

// faultFree reports whether the run has had no faults and has no buggify points enabled.
func (r *run) quiet() bool { return r.report.Faults == 0 && len(r.s.Paths) == 0 }
