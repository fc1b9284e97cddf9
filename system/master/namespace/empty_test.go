package namespace

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestCreateEmpty: a file that is to stay empty is complete when its one entry is applied, waits
// for the under store where that is to have it, lives as long as its TTL says, and is nobody's to
// write.
func TestCreateEmpty(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	for p, w := range map[dfs.Path]dfs.WriteType{
		"/m/kept": dfs.WriteCacheThrough, "/m/later": dfs.WriteAsyncThrough, "/m/here": dfs.WriteMustCache,
	} {
		out, err := l.e.Create(background, asRoot, p,
			&proto.CreateFile{Mode: 0o640, WriteType: proto.WriteType(w), Empty: true, Ttl: int64(time.Hour)})
		done(t, out, err)
		n := l.peek(t, p)
		if !n.Completed() || n.Writing || n.Length != 0 || n.Version != 1 || n.Mode != 0o640 {
			t.Errorf("%s is %+v", p, n)
		}
		if id, version, _ := out.Proposal.Result(); id != n.ID || version != 1 {
			t.Errorf("%s: the session remembers %v, version %d", p, id, version)
		}
		if _, err := l.e.Complete(background, asRoot, &proto.CompleteFile{Inode: uint64(n.ID), Version: 1, Length: 5},
			nil); !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("%s was completed again: %v", p, err)
		}
	}
	queue, err := l.tee.PersistQueue(0, 9)
	if err != nil || len(queue) != 2 || queue[0].Path == "/m/here" || queue[1].Path == "/m/here" {
		t.Errorf("to be persisted are %+v: %v", queue, err)
	}
	if due, _, err := l.tee.DueTTLs(time.Now().Add(2*time.Hour), nil, 9); err != nil || len(due) != 3 {
		t.Errorf("%d files expire: %v", len(due), err)
	}
	for name, op := range map[string]*proto.CreateFile{
		"over another":        {Empty: true},
		"with leave to do so": {Empty: true, Overwrite: true},
	} {
		if _, err := l.e.Create(background, asRoot, "/m/here", op); !dfs.IsKind(err, dfs.AlreadyExists) &&
			!dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
