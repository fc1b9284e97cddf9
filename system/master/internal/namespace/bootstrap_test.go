package namespace

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/testenv"
)

// TestRenumber checks that IDs and versions assigned after a restore are higher than any used
// before, also under the next leader. A restored file keeps its version until it is overwritten.
func TestRenumber(t *testing.T) { testenv.Virtual(t, testRenumber) }

func testRenumber(t *testing.T) {
	time.Sleep(time.Until(versionsSince.AddDate(1, 0, 0))) // Virtual time starts before that date.
	l := newLeader(t)
	write := func(p dfs.Path) uint32 { return l.create(t, asRoot, p, dfs.WriteMustCache).LastVersion }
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
		t.Errorf("a restored file became inode %d, version %d", n.ID, n.LastVersion)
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
		t.Errorf("the version after %d is %d", first, v)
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

func FuzzDecodeIdentity(f *testing.F) {
	f.Add(ClusterIdentity{FirstInode: 5, BaseVersion: 6}.encode())
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := decodeIdentity(b); err == nil && b != nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("%x decodes to %+v", b, c)
		}
	})
}

// TestVersionTooNew checks that a replica tracks the cluster version across restarts. It must panic
// before applying an entry with an unknown version, and refuse to open a store that has one.
func TestVersionTooNew(t *testing.T) { testenv.Virtual(t, testVersionTooNew) }

func testVersionTooNew(t *testing.T) {
	l := newLeader(t)
	m := newTestStateMachine(t, l.h)
	m.Apply(l.tee.entries)
	if again, err := NewStateMachine(l.h, m.store); err != nil || m.Version() != LatestVersion ||
		again.Version() != LatestVersion {
		t.Fatalf("the replica has version %d, and %d after a restart: %v", m.Version(), again.Version(), err)
	}

	var newer txn
	newer.putVersion(LatestVersion + 1)

	applied := m.AppliedIndex()
	func() {
		defer func() {
			if err, _ := recover().(error); !dfs.IsKind(err, dfs.UnsupportedFeature) || m.AppliedIndex() != applied {
				t.Errorf("Apply panicked with %v at index %d, want index %d", err, m.AppliedIndex(), applied)
			}
		}()
		m.Apply([]journal.Entry{
			{Index: applied + 1, Data: appendEntry(nil, entryHeader{epoch: 2, sequence: 1}, newer.effects)},
		})
	}()

	store := newTestStateMachine(t, l.h).store
	e := newer.effects[0]
	if err := store.Apply(1, func(b inodestore.Batch) { b.PutRecord(e.table, e.key, e.value) }); err != nil {
		t.Fatal(err)
	}
	if _, err := NewStateMachine(l.h, store); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("opening a store of a newer version: %v", err)
	}
}

// TestVersionComesWithASnapshot checks that Restore adopts the snapshot's cluster version, and
// rejects one that is too new.
func TestVersionComesWithASnapshot(t *testing.T) {
	testenv.Virtual(t, testVersionComesWithASnapshot)
}

func testVersionComesWithASnapshot(t *testing.T) {
	h := disk(vfs.NewMem())
	open := func(dir string) *StateMachine {
		s, err := inodestore.OpenHeap(h, dir)
		if err != nil {
			t.Fatal(err)
		}
		m, err := NewStateMachine(h, s)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}

	from, to := open("/from"), open("/to")
	for v := Version1; v <= LatestVersion+1; v++ {
		dir := fmt.Sprint("/snapshot", v)
		put := from.store.Apply(uint64(v), func(b inodestore.Batch) {
			b.PutRecord(inodestore.TableMeta, metaClusterVersion, idKey(uint64(v)))
		})
		if _, err := from.Checkpoint(dir); put != nil || err != nil {
			t.Fatal(put, err)
		}

		switch err := to.Restore(dir); {
		case v > LatestVersion:
			if !dfs.IsKind(err, dfs.UnsupportedFeature) {
				t.Errorf("restoring version %d: %v", v, err)
			}
		case err != nil || to.RequireVersion(v, "do", "/") != nil || to.RequireVersion(v+1, "do", "/") == nil:
			t.Errorf("version %d was restored as %d, %v", v, to.Version(), err)
		}
	}
}
