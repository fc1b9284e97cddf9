package dataserver

import (
	"cmp"
	"context"
	"slices"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// What a FUSE mount has read is in memory twice: in the kernel's pages of the mount, and in those of
// the cache file. If the mount is the worker's only reader, the latter are dropped.

// minDroppedBytes is the length of a read from which that is worth a write-back.
const minDroppedBytes = 4 << 20

// dropSecondCopy is called with ranges of a file that have been read. It sorts them.
func (s *Server) dropSecondCopy(file *proto.FileRef, ranges ...*proto.Range) {
	if !s.c.OneMount || file.Length < minDroppedBytes {
		return
	}

	ref, err := fetch.Ref(file)
	if err != nil {
		return
	}

	slices.SortFunc(ranges, func(a, b *proto.Range) int { return cmp.Compare(a.Offset, b.Offset) })
	for len(ranges) > 0 { // The kernel's reads arrive out of order.
		start, end := ranges[0].Offset, ranges[0].Offset
		for ; len(ranges) > 0 && ranges[0].Offset <= end; ranges = ranges[1:] {
			end = max(end, ranges[0].Offset+ranges[0].Length)
		}
		if end-start >= minDroppedBytes {
			s.c.Fetcher.WriteBehind.Offer(end-start, func(ctx context.Context) {
				s.c.Store.WriteBack(ctx, ref, start, end-start)
			})
		}
	}
}
