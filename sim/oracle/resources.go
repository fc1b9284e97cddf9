package oracle

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Capacity checks that no tier of a worker exceeds its capacity. The caller must skip workers that
// have just started. A starting worker loads every block on its disk, including evicted blocks
// whose deletion a crash undid, and needs time to evict the excess (see tier.ForceReserve).
type Capacity struct{ Log *Log }

// Check checks the tiers of one worker.
func (o Capacity) Check(worker string, tiers []*proto.TierInfo) {
	for _, t := range tiers {
		if t.UsedBytes > t.CapacityBytes || t.UsedBytes < 0 {
			o.Log.Report("capacity", "worker %s: tier %s holds %d bytes of %d",
				worker, t.Name, t.UsedBytes, t.CapacityBytes)
		}
	}
}

// CheckSegments checks that each working tier counts at least the bytes of its segments on disk.
func (o Capacity) CheckSegments(worker string, tiers []*proto.TierInfo, segmentBytes []int64) {
	for i, t := range tiers {
		if !t.Failed && segmentBytes[i] > t.UsedBytes {
			o.Log.Report("capacity", "worker %s: tier %s counts %d bytes, but its segments alone have %d",
				worker, t.Name, t.UsedBytes, segmentBytes[i])
		}
	}
}

// BlockMap checks that the leader's block map has exactly the workers' unpersisted and replicated
// blocks once the cluster is idle. A block missing from the map may be the only replica. An extra
// one misdirects readers, or makes the leader pay for an ordinary cached file.
// It also checks that workers do not retain unevictable blocks of deleted files or versions.
type BlockMap struct{ Log *Log }

// Check compares the numbers of such blocks in the block map and on the workers. orphans lists
// the blocks of deleted files that workers still hold.
func (o BlockMap) Check(known, held int, orphans []dfs.BlockID) {
	if known != held {
		o.Log.Report("blockmap", "the block map has %d blocks, but workers hold %d that need tracking", known, held)
	}
	if len(orphans) > 0 {
		o.Log.Report("blockmap",
			"workers hold blocks of %d deleted files or versions; the first is inode %d, version %d",
			len(orphans), orphans[0].File.Inode, orphans[0].File.Version)
	}
}

// Leaks checks that the resources in use are bounded after the workload ends and the cluster
// settles. The bounds can be generous, because a leak grows with the workload.
type Leaks struct{ Log *Log }

// Check reports a violation if more than bound resources are left.
func (o Leaks) Check(what string, left, bound int) {
	if left > bound {
		o.Log.Report("leaks", "%d %s are left, want at most %d", left, what, bound)
	}
}
