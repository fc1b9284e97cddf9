package blockio

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestNoteAccess checks that accesses are reported in batches, once per interval, and again if the
// master did not accept them.
func TestNoteAccess(t *testing.T) {
	got := map[uint64]int{}
	buf := 2
	calls := 0
	script := clienttest.SessionsThen(func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		note := b.Operations[0].GetNoteAccess()
		if note == nil {
			t.Errorf("unexpected request %v", b)
			return clienttest.Respond(&pb.Result{}, nil)
		}

		calls++
		if calls == 1 {
			return clienttest.Refuse(dfs.Unavailable, "")
		}

		reserved := min(buf, len(note.Files))
		for _, f := range note.Files[:reserved] {
			got[f.Inode]++
		}
		return clienttest.Respond(&pb.Result{AccessesAccepted: int64(reserved)}, nil)
	})

	inVirtualTime(t, session.Config{}, clienttest.Scripts{script}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		for range 100 {
			for id := range dfs.InodeID(5) {
				c.NoteAccess(&dfs.FileStatus{ID: id + 1, Path: "/f", UfsPath: "f"})
			}
		}

		_ = h.Sleep(t.Context(), 10*accessPause)
		if len(got) != 5 || got[1] != 1 || got[5] != 1 || calls > 5 {
			t.Errorf("reported %v in %d calls", got, calls)
		}

		_ = h.Sleep(t.Context(), access.Interval+time.Minute)
		c.NoteAccess(&dfs.FileStatus{ID: 1, Path: "/f", UfsPath: "f"})
		_ = h.Sleep(t.Context(), 2*accessPause)
		if got[1] != 2 {
			t.Errorf("a file accessed in two intervals was reported %d times, want 2", got[1])
		}
	})
}
