package journaltest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// testAgree checks that all members have the same entries at the same indexes.
func testAgree(t *testing.T, e *env) {
	e.propose(e.leader(), "a", 100)
	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 100})
	}

	for i := 1; i < e.d.Members; i++ {
		if !slices.EqualFunc(e.sms[0].Entries(), e.sms[i].Entries(), func(a, b journal.Entry) bool {
			return a.Index == b.Index
		}) {
			t.Fatalf("members 0 and %d have the entries at different indexes", i)
		}
	}
}

// testNotLeader checks that a follower rejects leader-only calls with NotLeader, without side
// effects, and reports the leader and the members so that clients can redirect.
func testNotLeader(t *testing.T, e *env) {
	leader := e.leader()
	j := e.journals[e.follower(leader)]
	calls := map[string]func() error{
		"propose":  func() error { _, err := j.Propose(e.ctx(), []byte("x")).Wait(e.ctx()); return err },
		"barrier":  func() error { return j.Barrier(e.ctx()) },
		"verify":   func() error { return j.VerifyLeader(e.ctx()) },
		"add":      func() error { return j.Add(e.ctx(), e.cluster.Member(e.d.Members)) },
		"remove":   func() error { return j.Remove(e.ctx(), e.cluster.Member(0).ID) },
		"transfer": func() error { return j.Transfer(e.ctx(), "") },
	}

	for name, call := range calls {
		if err := call(); !dfs.IsKind(err, dfs.NotLeader) {
			t.Errorf("%s at a follower: %v", name, err)
		}
	}

	e.until("the follower knows the leader", func() bool { return j.Leader() == e.cluster.Member(leader).ID })
	members, err := j.Members(e.ctx())
	if err != nil || len(members) != e.d.Members {
		t.Errorf("members at a follower: %v, %v", members, err)
	}

	// If the follower forwarded a proposal that it rejected, a retry would apply it twice.
	if len(e.sms[leader].Entries()) != 0 {
		t.Error("a rejected proposal took effect")
	}
}

// testLeaderDies checks that the next leader has every acknowledged entry, in order and exactly
// once. A failed proposal may also have taken effect. The leader is killed after the 40th proposal,
// and at most three proposals are in flight at a time, so the first 37 must succeed.
func testLeaderDies(t *testing.T, e *env) {
	var acknowledged []string
	for round := range 3 {
		leader := e.leader()
		var all []journal.Pending
		for i := range 60 {
			if i == 40 {
				// The remaining proposals race with the crash.
				e.host.Go("kill", func() { e.cluster.Kill(leader) })
			}
			ctx, cancel := e.withTimeout(time.Second)
			all = append(all, e.journals[leader].Propose(ctx, fmt.Appendf(nil, "r%d-%02d", round, i)))
			cancel()
		}

		for i, p := range all {
			if _, err := p.Wait(e.ctx()); err == nil {
				acknowledged = append(acknowledged, fmt.Sprintf("r%d-%02d", round, i))
			} else if i < 37 {
				t.Fatalf("round %d, proposal %d: %v", round, i, err)
			}
		}

		e.kill(leader)
		next := e.leader()
		wantInOrder(t, payloads(e.sms[next].Entries()), acknowledged)
		e.open(leader)
	}
}

// wantInOrder checks that want is a subsequence of got, and that got is sorted and has no
// duplicates. Entries are named so that they sort in proposal order.
func wantInOrder(t *testing.T, got, want []string) {
	t.Helper()
	seen := map[string]bool{}
	for _, x := range got {
		if seen[x] {
			t.Fatalf("%s took effect twice", x)
		}
		seen[x] = true
		if len(want) > 0 && x == want[0] {
			want = want[1:]
		}
	}

	if len(want) > 0 {
		t.Fatalf("%d acknowledged entries are missing or out of order, from %s", len(want), want[0])
	}
	if !slices.IsSorted(got) {
		t.Fatalf("out of order: %q", got)
	}
}

// testCatchUp checks that a follower behind the start of the log, and one that lost its disk, catch
// up by installing a snapshot, and that the result is durable. The lagging follower must need only
// one snapshot, or it would never catch up in a busy cluster.
func testCatchUp(t *testing.T, e *env) {
	leader := e.leader()
	lagging := e.follower(leader)
	empty := e.follower(leader, lagging)
	e.propose(leader, "a", 10)
	e.wantAll(lagging, entrySet{"a", 10})
	e.sms[lagging].Flush()
	e.kill(lagging)
	e.propose(leader, "b", 100)

	for range 2 {
		if _, err := e.journals[leader].Snapshot(e.ctx()); err != nil {
			t.Fatal(err)
		}
	}

	e.propose(leader, "c", 30)
	e.open(lagging)
	e.wantAll(lagging, entrySet{"a", 10}, entrySet{"b", 100}, entrySet{"c", 30})
	if n := e.sms[lagging].Restores(); n != 1 {
		t.Errorf("the lagging follower restored %d times, want once", n)
	}

	e.kill(empty)
	e.cluster.Wipe(empty)
	e.sms[empty] = e.recorder(empty)
	e.open(empty)
	e.wantAll(empty, entrySet{"a", 10}, entrySet{"b", 100}, entrySet{"c", 30})

	// An installed snapshot survives a restart, and the log continues after it.
	for i := range e.d.Members {
		e.kill(i)
	}
	for i := range e.d.Members {
		e.open(i)
	}
	e.propose(e.leader(), "d", 5)
	for i := range e.d.Members {
		e.wantAll(i, entrySet{"a", 10}, entrySet{"b", 100}, entrySet{"c", 30}, entrySet{"d", 5})
	}
}

// testMembership checks that proposals continue and Members is accurate while a member is added, a
// follower is removed, and the leader removes itself.
func testMembership(t *testing.T, e *env) {
	leader := e.leader()
	e.propose(leader, "a", 10)
	spare := e.d.Members

	// Start the member first, because Add may wait for it to catch up.
	e.open(spare)
	if err := e.journals[leader].Add(e.ctx(), e.cluster.Member(spare)); err != nil {
		t.Fatal(err)
	}

	e.wantAll(spare, entrySet{"a", 10})
	e.wantMembers(leader, e.d.Members+1)
	removed := e.follower(leader)
	if err := e.journals[leader].Remove(e.ctx(), e.cluster.Member(removed).ID); err != nil {
		t.Fatal(err)
	}

	e.wantMembers(leader, e.d.Members)
	e.propose(leader, "b", 10)
	e.wantAll(spare, entrySet{"a", 10}, entrySet{"b", 10})
	e.close(removed)

	// When the leader removes itself, another member takes over.
	if err := e.journals[leader].Remove(e.ctx(), e.cluster.Member(leader).ID); err != nil {
		t.Fatal(err)
	}

	e.close(leader)
	next := e.leader()
	e.wantMembers(next, e.d.Members-1)
	e.propose(next, "c", 10)
}

func (e *env) wantMembers(at, count int) {
	e.t.Helper()
	members, err := e.journals[at].Members(e.ctx())
	if err != nil || len(members) != count {
		e.t.Fatalf("members: %+v, %v; want %d", members, err, count)
	}
	for _, m := range members {
		if !m.Voter || m.Address == "" || m.Leader != (m.ID == e.cluster.Member(at).ID) {
			e.t.Fatalf("member %+v", m)
		}
	}
}

// testTransfer checks that a leadership transfer under load loses no acknowledged entry and
// notifies both members, and that a transfer to an unknown member is rejected.
func testTransfer(t *testing.T, e *env) {
	leader := e.leader()
	target := e.follower(leader)
	if term, err := e.journals[leader].Leadership(e.ctx()); err != nil || term == 0 {
		t.Fatalf("leadership before: %d, %v", term, err)
	}

	var acknowledged []string
	done := e.start(func() {
		for i := 0; ; i++ {
			// Pad with zeros, because wantInOrder compares strings.
			data := fmt.Sprintf("p%05d", i)
			if _, err := e.journals[leader].Propose(e.ctx(), []byte(data)).Wait(e.ctx()); err != nil {
				return
			}
			acknowledged = append(acknowledged, data)
		}
	})

	if err := e.journals[leader].Transfer(e.ctx(), e.cluster.Member(target).ID); err != nil {
		t.Fatal(err)
	}
	if err := done.Wait(e.ctx()); err != nil {
		t.Fatal(err)
	}
	if term, err := e.journals[leader].Leadership(e.ctx()); err != nil || term != 0 {
		t.Fatalf("leadership after: %d, %v", term, err)
	}
	if term, err := e.journals[target].Leadership(e.ctx()); err != nil || term == 0 {
		t.Fatalf("leadership of the target: %d, %v", term, err)
	}
	if err := e.journals[target].Barrier(e.ctx()); err != nil {
		t.Fatal(err)
	}

	wantInOrder(t, payloads(e.sms[target].Entries()), acknowledged)
	if err := e.journals[target].Transfer(e.ctx(), "unknown"); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("transfer to an unknown member: %v", err)
	}
	e.propose(target, "q", 1)
}

// testCloseHandsOver checks that closing the leader loses no acknowledged entry.
func testCloseHandsOver(t *testing.T, e *env) {
	leader := e.leader()
	e.propose(leader, "a", 10)
	e.close(leader)
	next := e.leader()
	e.wantAll(next, entrySet{"a", 10})
	e.propose(next, "b", 1)
}

// testLostQuorum checks that a leader without a quorum stops acknowledging and reports the loss of
// leadership, and that the cluster recovers when the others return. The proposal made in between
// has an unknown outcome, so only the first five entries are compared.
func testLostQuorum(t *testing.T, e *env) {
	leader := e.leader()
	j := e.journals[leader]
	e.propose(leader, "a", 5)
	if term, err := j.Leadership(e.ctx()); err != nil || term == 0 {
		t.Fatalf("leadership: %d, %v", term, err)
	}

	var dead []int
	for i := range e.d.Members {
		if i != leader {
			dead = append(dead, i)
			e.kill(i)
		}
	}

	if _, err := j.Propose(e.ctx(), []byte("lost?")).Wait(e.ctx()); !dfs.IsKind(err, dfs.NotLeader) {
		t.Fatalf("acknowledged without a quorum: %v", err)
	}
	if term, err := j.Leadership(e.ctx()); err != nil || term != 0 {
		t.Fatalf("leadership after the loss: %d, %v", term, err)
	}
	if err := j.VerifyLeader(e.ctx()); !dfs.IsKind(err, dfs.NotLeader) {
		t.Fatalf("verified without a quorum: %v", err)
	}

	for _, i := range dead {
		e.open(i)
	}

	next := e.leader()
	if got := payloads(e.sms[next].Entries()); len(got) < 5 || got[4] != "a4" {
		t.Fatalf("after the quorum is back: %q", got)
	}
	e.propose(next, "b", 1)
}
