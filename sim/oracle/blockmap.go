package oracle

import "github.com/forebay/forebay/system/dfs"

// BlockMap checks that the leader's block map matches the workers' contents once the cluster is
// idle. A block missing from the map may be the only replica, and an extra one misdirects readers.
// It also checks that workers do not retain unevictable blocks of deleted files or versions.
type BlockMap struct{ Book *Book }

// Check compares the numbers of distinct blocks in the block map and on the workers. orphans lists
// the blocks of deleted files that workers still hold.
func (o BlockMap) Settled(known, held int, gone []dfs.BlockID) {
	if known != held {
		o.Book.Violation("blockmap", "the block map has %d blocks, but workers hold %d", known, held)
	}
	if len(gone) > 0 {
		o.Book.Violation("blockmap", "workers hold blocks of %d deleted files or versions; the first is inode %d, version %d",
			len(gone), gone[0].File.Inode, gone[0].File.Version)
	}
}
