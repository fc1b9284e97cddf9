package namespace

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
)

// TestVersionTooNew: a replica follows the cluster's version and has it after a restart. One that
// it does not know stops it with nothing of that entry applied, and a state that has it is not
// opened.
func TestVersionTooNew(t *testing.T) {
	l := newLeader(t)
	m := newMachine(t, l.h)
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
				t.Errorf("it ended with %v at index %d, want %d", err, m.AppliedIndex(), applied)
			}
		}()
		m.Apply([]journal.Entry{
			{Index: applied + 1, Data: appendEntry(nil, entryHeader{epoch: 2, sequence: 1}, newer.effects)},
		})
	}()
	store, e := newMachine(t, l.h).store, newer.effects[0]
	if err := store.Apply(1, func(b inodestore.Batch) { b.PutRecord(e.table, e.key, e.value) }); err != nil {
		t.Fatal(err)
	}
	if _, err := NewStateMachine(l.h, store); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("a newer state was opened with %v", err)
	}
}
