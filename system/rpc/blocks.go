package rpc

import (
	"iter"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits of a FindBlocksRequest.
const (
	MaxFindFiles  = 1024
	MaxFindBlocks = 1 << 20
)

// MaxFreeFiles limits the files in a FreeFilesRequest.
const MaxFreeFiles = 256

// FilterMatches reports whether f matches an inode ID. A nil filter matches none.
func FilterMatches(f *pb.ReportFilter, id dfs.InodeID) bool {
	_, found := slices.BinarySearch(f.GetBuckets(), uint64(id)>>f.GetShift())
	return found || (f.GetDerived() != nil && FilterMatches(f.Derived, id))
}

// SplitCommands yields one command for each file that commands name.
func SplitCommands(commands []*pb.WorkerCommand) iter.Seq[*pb.WorkerCommand] {
	return func(yield func(*pb.WorkerCommand) bool) {
		for _, c := range commands {
			if !yield(c) {
				return
			}

			inode := c.Inode
			for i := range min(len(c.MoreInodes), len(c.MoreVersions)) {
				inode += uint64(c.MoreInodes[i])
				if !yield(&pb.WorkerCommand{Action: c.Action, Inode: inode, Version: c.MoreVersions[i]}) {
					return
				}
			}
		}
	}
}
