package missratio

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
)

// TestPartialReads checks that a miss costs whole pages, across blocks and at the end of a file.
func TestPartialReads(t *testing.T) {
	const page = dfs.PageSizeBytes
	e := NewEstimator("", Capacity{HighBytes: 1e9, LowBytes: 1e9})
	f := &proto.FileRef{Inode: 1, Length: 2*page + 50, BlockSize: 2 * page}
	e.Read(f, 2*page-10, 20, 0)
	e.Read(f, page-5, page, page-5)
	if p := e.Curve().Points[0]; p.MissedBytes != 25 || p.FetchedBytes != f.Length {
		t.Errorf("got %v, want 25 bytes missed and the whole file fetched", p)
	}
}

// TestCache checks reads of whole and partly cached blocks, the watermarks, and removal.
func TestCache(t *testing.T) {
	const page = dfs.PageSizeBytes
	c := NewCache(eviction.New("lru"), Capacity{HighBytes: 6 * page, LowBytes: 4 * page})
	read := func(inode dfs.InodeID, size, from, to, wantFetched int64) {
		t.Helper()
		r := Range{Block: dfs.BlockID{File: dfs.FileVersion{Inode: inode}}, BlockBytes: size, From: from, To: to}
		if got := c.Read(r).FetchedBytes; got != wantFetched || c.Overfull() {
			t.Errorf("%+v fetched %d bytes, want %d; the cache holds %d", r, got, wantFetched, c.used)
		}
	}

	read(1, 3*page, 5, 6, page)
	read(1, 3*page, 0, 3*page, 2*page)
	read(1, 3*page, page, page+1, 0)
	read(2, 2*page, 0, 2*page, 2*page)
	read(3, page, 0, page, page)

	read(4, 2*page, 0, 2*page, 2*page) // evicts 1 and 2
	read(3, page, 0, page, 0)
	read(2, 2*page, 0, 1, page)

	read(5, 7*page, 0, 7*page, 7*page) // too large to displace anything
	read(4, 2*page, 0, 2*page, 0)

	c.Remove(dfs.BlockID{File: dfs.FileVersion{Inode: 4}})
	read(4, 2*page, 0, 2*page, 2*page)
}
