package missratio

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestPartialReads checks that a miss costs whole pages, across blocks and at the end of a file.
func TestPartialReads(t *testing.T) {
	const page = dfs.PageSizeBytes
	e := New(Config{HighBytes: 1e9, LowBytes: 1e9})
	f := &proto.FileRef{Inode: 1, Length: 2*page + 50, BlockSize: 2 * page}
	e.Read(f, 2*page-10, 20, 0)
	e.Read(f, page-5, page, page-5)
	if p := e.Curve().Points[0]; p.MissedBytes != 25 || p.FetchedBytes != f.Length {
		t.Errorf("got %v, want 25 bytes missed and the whole file fetched", p)
	}
}
