package master

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// scriptedJournal is an in-memory journal whose membership, leader and failures the test controls.
type scriptedJournal struct {
	journal.Journal

	mu        sync.Mutex
	leader    string
	members   []journal.Member
	fault     error
	barrier   error
	refuse    error  // the error for the next proposal
	refusing  func() // called before Propose returns refuse; may be nil
	transfers []string
	onMove    func(target string) error
}

func (j *scriptedJournal) with(f func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f()
}

func (j *scriptedJournal) Leader() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.leader
}

func (j *scriptedJournal) Members(context.Context) ([]journal.Member, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.members), j.fault
}

func (j *scriptedJournal) Status() journal.Status {
	s := j.Journal.Status()
	j.mu.Lock()
	defer j.mu.Unlock()
	s.Fault, s.Term = j.fault, 7
	return s
}

func (j *scriptedJournal) Add(_ context.Context, m journal.Member) error {
	j.with(func() { j.members = append(j.members, m) })
	return nil
}

func (j *scriptedJournal) Remove(_ context.Context, id string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	before := len(j.members)
	j.members = slices.DeleteFunc(j.members, func(m journal.Member) bool { return m.ID == id })
	if len(j.members) == before {
		return dfs.Errorf(dfs.NotFound, "remove member", id, "no such member")
	}
	return nil
}

func (j *scriptedJournal) Transfer(_ context.Context, target string) error {
	j.with(func() { j.transfers = append(j.transfers, target) })
	return j.onMove(target)
}

func (j *scriptedJournal) Barrier(ctx context.Context) error {
	var err error
	j.with(func() { err = j.barrier })
	if err != nil {
		return err
	}
	return j.Journal.Barrier(ctx)
}

type failedProposal struct{ err error }

func (r failedProposal) Wait(context.Context) (uint64, error) { return 0, r.err }

func (j *scriptedJournal) Propose(ctx context.Context, data []byte) journal.Pending {
	var err error
	j.with(func() { err, j.refuse = j.refuse, nil })
	if err != nil {
		if j.refusing != nil {
			j.refusing()
		}
		return failedProposal{err}
	}
	return j.Journal.Propose(ctx, data)
}

// useJournal makes the master use j as its journal.
func useJournal(j *scriptedJournal) func(*Config) {
	return func(c *Config) {
		h := c.Host
		j.leader = memjournal.MemberID
		j.members = []journal.Member{
			{ID: memjournal.MemberID, Address: "a:1", Voter: true, Leader: true},
			{ID: "m2", Address: "b:1", Voter: true},
		}
		c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
			j.Journal = memjournal.Open(h, sm)
			return j, nil
		}
	}
}

// TestChangeMembership checks that the response reflects added and removed members, and that
// incomplete requests are rejected.
func TestChangeMembership(t *testing.T) { testenv.Virtual(t, testChangeMembership) }

func testChangeMembership(t *testing.T) {
	j := &scriptedJournal{}
	r := newRig(t, useJournal(j))

	ids := func(q *proto.MembershipResponse) string {
		var out []string
		for _, m := range q.GetMembers() {
			out = append(out, m.Id)
		}
		return strings.Join(out, " ")
	}

	change := func(req *proto.ChangeMembershipRequest) (string, error) {
		q, err := r.m.ChangeMembership(testContext(t), req)
		return ids(q), rpc.FromStatus(err)
	}

	add := func(id, address string) *proto.ChangeMembershipRequest {
		return &proto.ChangeMembershipRequest{
			Change: &proto.ChangeMembershipRequest_Add{Add: &proto.Member{Id: id, Address: address}},
		}
	}

	remove := func(id string) *proto.ChangeMembershipRequest {
		return &proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Remove{Remove: id}}
	}
	for _, c := range []struct {
		what string
		req  *proto.ChangeMembershipRequest
		kind dfs.Kind
		want string
	}{
		{"add", add("m3", "c:1"), 0, "memory m2 m3"},
		{"add without an address", add("m4", ""), dfs.InvalidArgument, ""},
		{"add without an id", add("", "d:1"), dfs.InvalidArgument, ""},
		{"remove", remove("m2"), 0, "memory m3"},
		{"remove again", remove("m2"), dfs.NotFound, ""},
		{"nothing", &proto.ChangeMembershipRequest{}, dfs.InvalidArgument, ""},
	} {
		got, err := change(c.req)
		if got != c.want || (err != nil && !dfs.IsKind(err, c.kind)) || (err == nil && c.kind != 0) {
			t.Errorf("%s: %q, %v; want %q, kind %v", c.what, got, err, c.want, c.kind)
		}
	}

	q, err := r.m.Membership(testContext(t), nil)
	if err != nil || q.Term != 7 || q.Leader != "127.0.0.1:1" || ids(q) != "memory m3" || !q.Members[0].Voter ||
		!q.Members[0].Leader {
		t.Errorf("quorum %v, %v", q, err)
	}

	j.with(func() { j.fault = dfs.Errorf(dfs.Unavailable, "list members", "", "no majority") })
	if _, err := r.m.Membership(testContext(t), nil); !dfs.IsKind(rpc.FromStatus(err), dfs.Unavailable) {
		t.Errorf("Membership with a failing journal: %v", err)
	}
}

// TestTransfer checks that a transfer succeeds once the target leads, is retried while the target
// catches up, and stops at the caller's deadline.
func TestTransfer(t *testing.T) {
	behind := dfs.Errorf(dfs.Unavailable, "transfer leadership", "m2", "it has not caught up")
	for name, c := range map[string]struct {
		target string
		move   func(j *scriptedJournal, attempts int) error
		want   dfs.Kind
		asked  string // the targets passed to the journal, in order
	}{
		"at once": {"m2", func(j *scriptedJournal, _ int) error {
			j.with(func() { j.leader = "m2" })
			return nil
		}, 0, "m2"},
		"any master": {"any", func(j *scriptedJournal, _ int) error {
			j.with(func() { j.leader = "m9" })
			return nil
		}, 0, ""},
		"after catching up": {"m2", func(j *scriptedJournal, attempts int) error {
			if attempts < 3 {
				return behind
			}
			j.with(func() { j.leader = "m2" })
			return nil
		}, 0, "m2 m2 m2"},
		"another master is elected": {"m2", func(j *scriptedJournal, _ int) error {
			j.with(func() { j.leader = "m3" })
			return nil
		}, dfs.Unavailable, "m2"},
		"never": {"m2", func(*scriptedJournal, int) error { return behind }, dfs.Unavailable, ""},
		"no such member": {"m8", func(*scriptedJournal, int) error {
			return dfs.Errorf(dfs.NotFound, "transfer", "m8", "no such member")
		}, dfs.NotFound, "m8"},
	} {
		t.Run(name, func(t *testing.T) {
			j := &scriptedJournal{}
			j.onMove = func(string) error { return c.move(j, len(j.transfers)) }

			onVirtualTime(t, func(r *rig) {
				ctx, cancel := r.h.WithTimeout(context.Background(), 10*time.Second)
				defer cancel()

				_, err := r.m.ChangeMembership(ctx,
					&proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Transfer{Transfer: c.target}})
				if err = rpc.FromStatus(err); (err != nil && !dfs.IsKind(err, c.want)) || (err == nil && c.want != 0) {
					t.Errorf("%v, want kind %v", err, c.want)
				}
				if got := strings.Join(j.transfers, " "); name != "never" && got != c.asked {
					t.Errorf("the journal was asked for %q, want %q", got, c.asked)
				}
				if name == "never" && (len(j.transfers) < 5 || len(j.transfers) > 11) {
					t.Errorf("asked %d times in 10 s", len(j.transfers))
				}
			}, useJournal(j))
		})
	}
}

// TestReportNamesProblems checks that the report describes each kind of problem, and none in a
// healthy cluster.
func TestReportNamesProblems(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		report := func() string {
			rep, err := r.m.Report(context.Background(), nil)
			if err != nil {
				t.Error(err)
			}
			return strings.Join(rep.GetProblems(), "\n")
		}

		if got := report(); !strings.Contains(got, "no worker is live") {
			t.Errorf("without workers: %s", got)
		}

		lease := r.registerWorker("w1", nil)
		if got := report(); got != "" {
			t.Errorf("a healthy cluster: %s", got)
		}

		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Problems: []string{"its ssd tier hangs"}})
		if got := report(); !strings.Contains(got, "worker w1 at ") || !strings.Contains(got, ": its ssd tier hangs") {
			t.Errorf("a worker's problem: %s", got)
		}

		half := &registration{
			ctx: context.Background(), requests: []*proto.RegisterRequest{{Worker: worker("w2")}, {Last: true}},
		}
		half.before = func(i int) {
			if got := report(); i == 1 && !strings.Contains(got, "worker w2 at w2:1 is still registering") {
				t.Errorf("during a registration: %s", got)
			}
		}

		if err := r.m.register(half); err != nil {
			t.Error(err)
		}

		j.with(func() { j.fault = dfs.Errorf(dfs.NoSpace, "append", "/disk", "no space left") })
		if got := report(); !strings.Contains(got, "the journal cannot be written") ||
			!strings.Contains(got, "no space left") {
			t.Errorf("a full disk: %s", got)
		}

		j.with(func() { j.fault = nil })
		r.sleep(DefaultWorkerLostAfter + 5*time.Second)
		if got := report(); strings.Count(got, "was lost") != 2 || !strings.Contains(got, "no worker is live") {
			t.Errorf("lost workers: %s", got)
		}

		l := r.m.leader.Swap(nil)
		j.with(func() { j.leader = "" })
		if got := report(); !strings.Contains(got, "no leader is known") {
			t.Errorf("without a leader: %s", got)
		}
		if err := r.m.Ready(); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("ready without a leader: %v", err)
		}

		j.with(func() { j.leader = "m2" })
		if err := r.m.Ready(); err != nil {
			t.Errorf("not ready although another master leads: %v", err)
		}
		l.end()
	}, useJournal(j))
}

// TestNotLeaderExplainsCause checks that a NotLeader error names the leader, or the reason why this
// master cannot lead.
func TestNotLeaderExplainsCause(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		l := r.m.leader.Swap(nil)
		defer l.end()

		answer := func() *dfs.Error { return r.m.notLeader("ask") }
		j.with(func() { j.leader = memjournal.MemberID })
		if err := answer(); err.Kind != dfs.NotLeader || err.Leader != "" {
			t.Errorf("without a leader: %v, named %q", err, err.Leader)
		}

		r.m.setLastError(dfs.Errorf(dfs.NotLeader, "propose", "", "lost an election"))
		if err := answer(); strings.Contains(err.Detail, "election") {
			t.Errorf("a lost election was reported as a failure: %v", err)
		}

		r.m.setLastError(dfs.Errorf(dfs.NoSpace, "propose", "", "no space left"))
		if err := answer(); !strings.Contains(err.Detail, "last attempt to lead failed") ||
			!strings.Contains(err.Detail, "no space left") {
			t.Errorf("after a failure: %v", err)
		}

		j.with(func() { j.fault = dfs.Errorf(dfs.NoSpace, "append", "", "the disk is full") })
		if err := answer(); !strings.Contains(err.Detail, "its journal cannot be written") {
			t.Errorf("with a fault: %v", err)
		}

		j.with(func() { j.fault = nil })
		r.sleep(leaderErrorLifetime + time.Second)
		if err := answer(); strings.Contains(err.Detail, "no space") {
			t.Errorf("after leaderErrorLifetime: %v", err)
		}

		j.with(func() { j.leader = "m2" })
		if err := answer(); err.Leader != "" { // m2 has never led, so its address is unknown.
			t.Errorf("named %q", err.Leader)
		}
	}, useJournal(j))
}

// TestRejectedEntryEndsTheEpoch checks that a mutation whose entry the journal rejects fails with
// Unavailable and has no effect, and that the leader restarts its components in the same Raft term.
func TestRejectedEntryEndsTheEpoch(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		old := r.m.leader.Load()
		j.with(func() { j.refuse = dfs.Errorf(dfs.NoSpace, "append", "/disk", "no space left") })
		if _, err := r.do(opMkdir("/refused")); !dfs.IsKind(err, dfs.Unavailable) ||
			!strings.Contains(err.Error(), "no space left") {
			t.Errorf("the rejected mutation: %v", err)
		}

		r.until("a new epoch serves", func() bool { l := r.m.leader.Load(); return l != nil && l != old })
		if now := r.m.leader.Load(); now.term != old.term {
			t.Errorf("term %d, want the same %d", now.term, old.term)
		}

		r.must(opMkdir("/after"))
		if _, err := r.do(opStat("/refused")); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("stat of the rejected directory: %v", err)
		}
		if old.Ctx.Err() == nil {
			t.Error("the old epoch's context was not canceled")
		}
	}, useJournal(j))
}

// TestLeadsOnceTheBarrierPasses checks that a master retries a failing barrier for as long as it is
// the journal's leader.
func TestLeadsOnceTheBarrierPasses(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		j.with(func() {
			j.barrier = dfs.Errorf(dfs.NoSpace, "barrier", "", "no space left")
			j.refuse = dfs.Errorf(dfs.NoSpace, "append", "", "no space left")
		})
		_, _ = r.do(opMkdir("/refused"))
		r.sleep(5 * time.Second)
		if r.m.Serving() {
			r.t.Fatal("the master serves although its barrier failed")
		}
		if err := r.m.notLeader("ask"); !strings.Contains(err.Detail, "no space left") {
			t.Errorf("NotLeader lacks the cause: %v", err)
		}

		j.with(func() { j.barrier = nil })
		r.until("the master leads", r.m.Serving)
		r.must(opMkdir("/after"))
	}, useJournal(j))
}

// TestSoftStateStartsEmpty checks that a new leadership epoch inherits no workers or blocks.
func TestSoftStateStartsEmpty(t *testing.T) {
	j := &scriptedJournal{}
	onVirtualTime(t, func(r *rig) {
		lease := r.registerWorker("w1", cachedFile(9, 1, true, 0, 1))
		old := r.m.leader.Load()
		j.with(func() { j.refuse = dfs.Errorf(dfs.NoSpace, "append", "", "no space left") })
		_, _ = r.do(opMkdir("/refused"))
		r.until("a new epoch serves", func() bool { l := r.m.leader.Load(); return l != nil && l != old })
		if r.m.blockMap.Len() != 0 || len(r.m.workers.List()) != 0 {
			t.Errorf("%d blocks, workers %v", r.m.blockMap.Len(), r.m.workers.List())
		}

		if !r.heartbeat(&proto.HeartbeatRequest{
			Worker: "w1", Lease: lease, Added: cachedFile(9, 1, true, 2),
		}).Register {
			t.Error("a worker kept its lease from the previous epoch")
		}

		if r.m.blockMap.Len() != 0 {
			t.Error("a block report without a lease was accepted")
		}
	}, useJournal(j))
}

// TestGaugesRead checks that every metric can be read, and that those with known values are
// correct.
func TestGaugesRead(t *testing.T) { testenv.Virtual(t, testGaugesRead) }

func testGaugesRead(t *testing.T) {
	r := newRig(t)
	r.must(opSession(1))
	r.must(opMkdir("/d"))
	r.registerWorker("w1", cachedFile(9, 1, true, 0, 1))

	gauges := r.m.Gauges()
	for name, want := range map[string]float64{
		"serving": 1, "inodes": 2, "sessions": 1, "tracked_blocks": 2, "workers": 1, "registrations_running": 0,
		"term": 1,
	} {
		if got := gauges[name](); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}

	for name, gauge := range gauges {
		if got := gauge(); got < 0 {
			t.Errorf("%s is %v", name, got)
		}
	}

	if gauges["applied_index"]() < 3 || gauges["commit_index"]() < gauges["applied_index"]() {
		t.Errorf("applied %v, committed %v", gauges["applied_index"](), gauges["commit_index"]())
	}
	if res, err := r.m.Checkpoint(testContext(t), nil); err != nil || res.Index != 0 {
		t.Errorf("checkpoint of a journal in memory: %v, %v", res, err)
	}
	if l := r.m.leader.Swap(nil); l != nil {
		defer l.end()
	}
	if gauges["serving"]() != 0 {
		t.Error("the serving gauge is set without an epoch")
	}
}

// TestLocate checks block lookups by path and by inode, their limits, and their permission check.
func TestLocate(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		op := opCreate("/f", dfs.WriteMustCache)
		op.GetCreateFile().BlockSize = 1 << 20
		s := r.must(op).Status
		s = r.must(opComplete(s, dfs.WriteMustCache, 3<<20+5, "")).Status
		locate := func(path string, first, count uint32) (string, error) {
			res, err := r.do(&proto.Operation{
				Kind: &proto.Operation_LocateBlocks{
					LocateBlocks: &proto.LocateBlocks{Path: path, Inode: s.Id, Version: 1, First: first, Count: count},
				},
			})
			var out []string
			for _, b := range res.GetBlocks() {
				out = append(out, strings.Join(append([]string{string(rune('0' + b.Index))}, b.Workers...), ":"))
			}
			return strings.Join(out, " "), err
		}

		if _, err := locate("", 0, 2); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("before any registration: %v", err)
		}
		if got, err := locate("/f", 0, 2); err != nil || got != "0 1" {
			t.Errorf("by path, before any registration: %q, %v", got, err)
		}

		r.registerWorker("w1", cachedFile(s.Id, 1, true, 0, 3))
		r.registerWorker("w2", cachedFile(s.Id, 1, true, 3))
		r.sleep(time.Minute) // By now the new leader's start-up wait is over, and both workers are lost.
		first := r.registerWorker("w1", cachedFile(s.Id, 1, true, 0, 3))
		second := r.registerWorker("w2", cachedFile(s.Id, 1, true, 3))
		_, _ = first, second

		for _, c := range []struct {
			path         string
			first, count uint32
			want         string
		}{
			{"/f", 0, 0, "0:w1 1 2 3:w1:w2"}, {"/f", 2, 0, "2 3:w1:w2"}, {"/f", 3, 100, "3:w1:w2"}, {"/f", 4, 1, ""},
			{"/f", 1, 2, "1 2"},
			{"", 3, 2, "3:w1:w2 4"}, {"", 0, 0, ""},
		} {
			if got, err := locate(c.path, c.first, c.count); err != nil || got != c.want {
				t.Errorf("%q from %d, %d blocks: %q, %v; want %q", c.path, c.first, c.count, got, err, c.want)
			}
		}

		if _, err := locate("", 0, blockmanager.MaxLocateBlocks+1); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("too many: %v", err)
		}
		if _, err := locate("/none", 0, 1); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("missing path: %v", err)
		}
		if got := r.must(opStat("/f")).Status.CachedBytes; got != 1<<20+5 {
			// The cached bytes are the first block and the 5-byte last block.
			t.Errorf("%d bytes are cached", got)
		}

		mode := uint32(0o600)
		r.must(&proto.Operation{
			Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: "/f", Mode: &mode}},
		})
		r.user = "bob"
		if _, err := locate("/f", 0, 1); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("by another user: %v", err)
		}
	})
}
