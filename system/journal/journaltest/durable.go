package journaltest

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// testRestart checks that after all members crash, each replays exactly the entries above its
// FlushedIndex, once each.
func testRestart(t *testing.T, e *env) {
	leader := e.leader()
	e.propose(leader, "a", 20)

	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 20})
		e.sms[i].Flush()
	}

	e.propose(leader, "b", 30)
	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 20}, entrySet{"b", 30})
	}

	for range 2 { // Restart twice. The second restart must replay the same entries.
		flushed := make([]uint64, e.d.Members)
		for i := range e.d.Members {
			e.kill(i)
			flushed[i] = e.sms[i].AppliedIndex()
		}

		for i := range e.d.Members {
			e.open(i)
		}

		for i := range e.d.Members {
			e.wantAll(i, entrySet{"a", 20}, entrySet{"b", 30})
			if got := e.sms[i].FromLog(); len(got) != 30 || got[0] <= flushed[i] {
				t.Fatalf("member %d had flushed %d but replayed %v", i, flushed[i], got)
			}
		}
	}

	e.propose(e.leader(), "c", 5)
	e.wantAll(0, entrySet{"a", 20}, entrySet{"b", 30}, entrySet{"c", 5})
}

// testSnapshot checks that a snapshot trims the log, that it can be repeated, and that a restart
// does not restore it over a newer state. The log may retain a few entries before the snapshot.
func testSnapshot(t *testing.T, e *env) {
	leader := e.leader()
	j := e.journals[leader]
	e.propose(leader, "a", 50)
	applied := e.sms[leader].AppliedIndex()
	index, err := j.Snapshot(e.ctx())
	if err != nil || index < applied {
		t.Fatalf("snapshot at %d, %v; %d was applied", index, err, applied)
	}

	st := j.Status()
	if st.SnapshotIndex != index || (st.FirstLogIndex != 0 && st.FirstLogIndex <= applied-10) {
		t.Fatalf("after a snapshot at %d: %+v", index, st)
	}

	if again, err := j.Snapshot(e.ctx()); err != nil || again < index {
		t.Fatalf("a second snapshot: %d, %v", again, err)
	}

	e.propose(leader, "b", 20)
	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 50}, entrySet{"b", 20})
	}

	for i := range e.d.Members {
		e.kill(i)
	}

	for i := range e.d.Members {
		e.open(i)
	}

	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 50}, entrySet{"b", 20})
	}

	if n := e.sms[leader].Restores(); n != 0 {
		t.Errorf("the snapshot was restored %d times over a newer state", n)
	}
	e.propose(e.leader(), "c", 1)
}

// testLostState checks that a member that lost its state after the log was trimmed restores its
// local snapshot once and replays the rest of the log.
func testLostState(t *testing.T, e *env) {
	leader := e.leader()
	e.propose(leader, "a", 50)

	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 50})
		if _, err := e.journals[i].Snapshot(e.ctx()); err != nil {
			t.Fatal(err)
		}
	}

	e.propose(leader, "b", 5)
	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 50}, entrySet{"b", 5})
	}

	for i := range e.d.Members {
		e.kill(i)
		e.sms[i] = e.recorder(i)
	}

	for i := range e.d.Members {
		e.open(i)
	}

	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 50}, entrySet{"b", 5})
		if n := e.sms[i].Restores(); n != 1 {
			t.Errorf("member %d restored %d times", i, n)
		}
	}
}

// testLostLog checks that a member with a state but no log refuses to start. It has lost its votes
// and acknowledged entries, so it could help elect a leader that lacks committed entries.
func testLostLog(t *testing.T, e *env) {
	leader := e.leader()
	e.propose(leader, "a", 5)
	e.sms[leader].Flush()
	e.kill(leader)
	e.cluster.Wipe(leader)

	if j, err := e.cluster.Open(leader, e.sms[leader]); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("opened a state without its log: %v", err)
		if err == nil {
			_ = j.Close()
		}
	}
}
