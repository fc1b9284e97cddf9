package namespace

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal/memjournal"
)

// TestRenumber: after a restore ids and versions are new to everybody, also under the next leader,
// and a file of the backup keeps its version until its content changes.
func TestRenumber(t *testing.T) {
	l := newLeader(t)
	write := func(p dfs.Path) uint32 { return l.begin(t, asRoot, p, dfs.WriteMustCache).LastVersion }
	before := time.Now()
	old := l.mkdir(t, "/old")
	if v := write("/file"); v != 1 {
		t.Fatalf("a new file's version is %d", v)
	}
	kept := l.peek(t, "/file").ID
	if err := l.e.Renumber(background); err != nil {
		t.Fatal(err)
	}
	if n := l.peek(t, "/file"); n.ID != kept || n.LastVersion != 1 {
		t.Errorf("a file of the backup became inode %d, version %d", n.ID, n.LastVersion)
	}
	check := func(name dfs.Path) {
		t.Helper()
		if n := l.mkdir(t, name); uint64(n.ID) < uint64(before.Unix())*idsPerSecond || n.ID <= old.ID ||
			uint64(n.ID) >= 1<<53 {
			t.Errorf("%s has id %d", name, n.ID)
		}
	}
	check("/new")
	first := write("/file")
	if least := uint32(before.Sub(versionsSince)/time.Minute) * versionsPerMinute; first <= least {
		t.Errorf("the next version is %d, want one above %d", first, least)
	}
	if v := write("/file"); v != first+1 {
		t.Errorf("the one behind %d is %d", first, v)
	}

	l.e.Close()
	next, err := NewEvaluator(l.h, l.tee.StateMachine, memjournal.Open(l.h, l.tee), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(next.Close)
	l.e = next
	if err := l.e.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}
	check("/newer")
	write("/other")
	if v := write("/other"); v <= first-1 {
		t.Errorf("under the next leader a second version is %d", v)
	}
}
