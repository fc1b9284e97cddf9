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

// TestLeadersRepeatNoNumbers starts two leaders on equal states, as after a rollback. They must not
// allocate the same ID or version, whether or not the clock is right.
func TestLeadersRepeatNoNumbers(t *testing.T) {
	for name, start := range map[string]time.Time{"right clock": numbersSince.AddDate(7, 0, 0), "wrong clock": {}} {
		t.Run(name, func(t *testing.T) {
			testenv.Virtual(t, func(t *testing.T) { testLeadersRepeatNoNumbers(t, start) })
		})
	}
}

func testLeadersRepeatNoNumbers(t *testing.T, start time.Time) {
	time.Sleep(time.Until(start)) // Virtual time starts before numbersSince.

	var ids []dfs.InodeID
	var versions []uint64
	for range 2 {
		l := newLeader(t)
		l.create(t, asRoot, "/file", dfs.WriteMustCache)
		l.e.Close()
		time.Sleep(time.Millisecond)

		next, err := NewEvaluator(l.h, l.tee.StateMachine, memjournal.Open(l.h, l.tee), nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(next.Close)

		l.e = next
		if err := next.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
			t.Fatal(err)
		}
		if n := l.peek(t, "/file"); n.LastVersion != 1 {
			t.Errorf("an untouched file has version %d", n.LastVersion)
		}

		ids = append(ids, l.mkdir(t, "/new").ID)
		versions = append(versions, l.create(t, asRoot, "/file", dfs.WriteMustCache).LastVersion)
	}

	if ids[0] == ids[1] || versions[0] == versions[1] || max(ids[0], ids[1]) >= 1<<53 {
		t.Errorf("the leaders have allocated the IDs %v and the versions %v", ids, versions)
	}
}

// bootstrapWithoutSkipping is Bootstrap for tests that predict IDs and versions across leaders.
func bootstrapWithoutSkipping(e *Evaluator, address string) error {
	next := e.nextID
	if err := e.Bootstrap(background, "root", "root", "m1", address); err != nil || e.baseVersion == 0 {
		return err
	}

	return e.logOwn(background, nil, func(t *txn) {
		e.nextID = next
		e.reserved = next
		e.baseVersion = 0
		t.putRecord(inodestore.TableMeta, metaNextID, idKey(next))
	})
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
