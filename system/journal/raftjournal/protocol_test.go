package raftjournal

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/testenv"
)

// entries returns consecutive entries with the given terms, starting at index first.
func entries(first uint64, terms ...uint64) (all []*raft.Log) {
	for i, term := range terms {
		all = append(all, &raft.Log{Index: first + uint64(i), Term: term})
	}
	return all
}

// newLearner returns the vote filter of a member that started with an empty disk, in a cluster
// whose initial log ends at index begin. The filter forwards the RPCs that it accepts to its rpcs
// channel.
func newLearner(t *testing.T, begin uint64) *learner {
	t.Helper()
	logger := raftLogger(discardLogger())
	stable := &stableStore{host: host.NewReal(), ctx: t.Context(), meta: newMeta(t, vfs.NewMem()), logger: logger}
	if err := stable.SetUint64(learnerKey, begin+1); err != nil {
		t.Fatal(err)
	}
	return &learner{journal: &Journal{logger: logger}, stable: stable, begin: begin, rpcs: make(chan raft.RPC, 1)}
}

// marked reports whether the stable store still marks the member as a learner.
func (n *learner) marked(t *testing.T) bool {
	t.Helper()
	mark, err := n.stable.GetUint64(learnerKey)
	if err != nil {
		t.Fatal(err)
	}
	return mark != 0
}

// TestLearnerVotes checks that a member that started with an empty disk refuses to vote for a
// candidate whose log has grown since the cluster was created. Once the member has caught up, it
// must pass all vote requests to Raft.
func TestLearnerVotes(t *testing.T) { testenv.Virtual(t, testLearnerVotes) }

func testLearnerVotes(t *testing.T) {
	for _, settled := range []bool{false, true} {
		for index, refused := range map[uint64]bool{0: false, 5: false, 6: true, 1 << 40: true} {
			for _, request := range []any{
				&raft.RequestVoteRequest{Term: 3, LastLogIndex: index},
				&raft.RequestPreVoteRequest{Term: 3, LastLogIndex: index},
			} {
				n := newLearner(t, 5)
				n.promoted.Store(settled)
				answers := make(chan raft.RPCResponse, 1)
				if !n.handle(raft.RPC{Command: request, RespChan: answers}, nil) {
					t.Fatal("it ended")
				}

				if got := len(answers) == 1; got != (refused && !settled) || len(n.rpcs) == len(answers) {
					t.Errorf("%T with last index %d, promoted %t: refused %t, %d forwarded",
						request, index, settled, got, len(n.rpcs))
				}
				if len(answers) == 0 {
					continue
				}

				granted, term := true, uint64(0)
				switch response := (<-answers).Response.(type) {
				case *raft.RequestVoteResponse:
					granted, term = response.Granted, response.Term
				case *raft.RequestPreVoteResponse:
					granted, term = response.Granted, response.Term
				}

				if granted || term != 3 {
					t.Errorf("%T: granted %t in term %d", request, granted, term)
				}
			}
		}
	}
}

// TestLearnerPromotion checks which AppendEntries requests let a member that started with an empty
// disk vote again: those that give it every committed entry, and those that carry the first entries
// of a new cluster.
func TestLearnerPromotion(t *testing.T) { testenv.Virtual(t, testLearnerPromotion) }

func testLearnerPromotion(t *testing.T) {
	for name, c := range map[string]struct {
		request  raft.AppendEntriesRequest
		refuses  bool // Raft rejects the request
		promotes bool
	}{
		"a heartbeat, which has no entries": {raft.AppendEntriesRequest{Term: 4}, false, false},
		"all that is committed, of this term": {
			raft.AppendEntriesRequest{
				Term: 4, PrevLogEntry: 8, PrevLogTerm: 3, LeaderCommitIndex: 9, Entries: entries(9, 4),
			}, false, true,
		},
		"more than is committed": {
			raft.AppendEntriesRequest{
				Term: 4, PrevLogEntry: 8, PrevLogTerm: 3, LeaderCommitIndex: 8, Entries: entries(9, 4, 4),
			}, false, true,
		},
		"less than is committed": {
			raft.AppendEntriesRequest{
				Term: 4, PrevLogEntry: 8, PrevLogTerm: 4, LeaderCommitIndex: 11, Entries: entries(9, 4, 4),
			}, false, false,
		},
		"all, but of an earlier term": {
			raft.AppendEntriesRequest{
				Term: 4, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 9, Entries: entries(8, 3, 3),
			}, false, false,
		},
		"no entries, previous entry of this term": {
			raft.AppendEntriesRequest{Term: 4, PrevLogEntry: 9, PrevLogTerm: 4, LeaderCommitIndex: 9}, false, true,
		},
		"no entries, previous entry of an earlier term": {
			raft.AppendEntriesRequest{Term: 4, PrevLogEntry: 9, PrevLogTerm: 3, LeaderCommitIndex: 9}, false, false,
		},
		"all, and Raft refuses it": {
			raft.AppendEntriesRequest{
				Term: 4, PrevLogEntry: 8, PrevLogTerm: 3, LeaderCommitIndex: 9, Entries: entries(9, 4),
			}, true, false,
		},
		"first entries of the cluster": {
			raft.AppendEntriesRequest{
				Term: 2, PrevLogEntry: 5, PrevLogTerm: 1, LeaderCommitIndex: 5, Entries: entries(6, 2),
			}, true, true,
		},
		"first entries with the initial ones": {
			raft.AppendEntriesRequest{Term: 2, LeaderCommitIndex: 0, Entries: entries(1, 1, 1, 1, 1, 1, 2)}, true, true,
		},
		"only the initial entries": {
			raft.AppendEntriesRequest{Term: 2, LeaderCommitIndex: 0, Entries: entries(1, 1, 1, 1, 1, 1)}, true, false,
		},
		"first entries from an earlier leader": {
			raft.AppendEntriesRequest{
				Term: 3, PrevLogEntry: 5, PrevLogTerm: 1, LeaderCommitIndex: 5, Entries: entries(6, 2, 3),
			}, true, false,
		},
		"first entries, one of them committed": {
			raft.AppendEntriesRequest{
				Term: 2, PrevLogEntry: 5, PrevLogTerm: 1, LeaderCommitIndex: 6, Entries: entries(6, 2),
			}, true, false,
		},
		"entries after the first ones": {
			raft.AppendEntriesRequest{
				Term: 2, PrevLogEntry: 6, PrevLogTerm: 2, LeaderCommitIndex: 5, Entries: entries(7, 2),
			}, true, false,
		},
	} {
		n := newLearner(t, 5)
		answers, responseCh := make(chan raft.RPCResponse, 1), make(chan struct{})
		go func() { // Play the part of Raft.
			defer close(responseCh)
			rpc := <-n.rpcs
			rpc.Respond(&raft.AppendEntriesResponse{Term: c.request.Term, Success: !c.refuses}, nil)
		}()

		if !n.handle(raft.RPC{Command: &c.request, RespChan: answers}, nil) {
			t.Fatal("it ended")
		}

		<-responseCh
		response, ok := (<-answers).Response.(*raft.AppendEntriesResponse)
		if !ok || response.Success == c.refuses {
			t.Errorf("%s: the leader received %+v", name, response)
		}

		if n.promoted.Load() != c.promotes || n.marked(t) == c.promotes {
			t.Errorf("%s: promoted %t, durably %t; want %t", name, n.promoted.Load(), !n.marked(t), c.promotes)
		}
	}
}

// TestLearnerStopsWithJournal checks that handle does not block once the journal has stopped.
func TestLearnerStopsWithJournal(t *testing.T) { testenv.Virtual(t, testLearnerStopsWithJournal) }

func testLearnerStopsWithJournal(t *testing.T) {
	ended := make(chan struct{})
	close(ended)

	for _, command := range []any{
		&raft.AppendEntriesRequest{Term: 4}, &raft.RequestVoteRequest{}, &raft.InstallSnapshotRequest{},
	} {
		n := newLearner(t, 5)
		n.rpcs = make(chan raft.RPC) // Raft no longer receives.
		if n.handle(raft.RPC{Command: command, RespChan: make(chan raft.RPCResponse, 1)}, ended) {
			t.Errorf("%T: handle returned true after the journal stopped", command)
		}
	}
}

// rejectingMachine is a state machine that rejects entries beginning with "no".
type rejectingMachine struct {
	journal.StateMachine
	applied uint64
	got     []string
}

var errRejected = errors.New("no")

func (p *rejectingMachine) AppliedIndex() uint64 { return p.applied }

func (p *rejectingMachine) Apply(entries []journal.Entry) []error {
	answers := make([]error, len(entries))
	for i, e := range entries {
		p.got = append(p.got, string(e.Data))
		if strings.HasPrefix(string(e.Data), "no") {
			answers[i] = errRejected
		}
	}
	return answers
}

// TestApplyBatchResults checks that results stay aligned with their entries when internal and
// already applied entries are skipped.
func TestApplyBatchResults(t *testing.T) { testenv.Virtual(t, testApplyBatchResults) }

func testApplyBatchResults(t *testing.T) {
	log := func(index uint64, kind raft.LogType, data string) *raft.Log {
		return &raft.Log{Index: index, Type: kind, Data: []byte(data), Extensions: checksum([]byte(data))}
	}
	sm := &rejectingMachine{applied: 11}
	j := &Journal{watchdog: disk.NewWatchdog(host.NewReal(), disk.DefaultStallTimeout)}
	answers := (&fsm{journal: j, sm: sm}).ApplyBatch([]*raft.Log{
		log(10, raft.LogCommand, "no, long ago"), log(11, raft.LogCommand, "had"),
		log(12, raft.LogConfiguration, "no command"), log(13, raft.LogCommand, "yes"),
		log(14, raft.LogCommand, "no 14"), log(15, raft.LogNoop, ""), log(16, raft.LogCommand, ""),
		log(17, raft.LogCommand, "no 17"),
	})

	for i, response := range answers {
		if refused := i == 4 || i == 7; (response == errRejected) != refused || (!refused && response != nil) {
			t.Errorf("entry %d has result %v", 10+i, response)
		}
	}

	if got := strings.Join(sm.got, ","); len(answers) != 8 || got != "yes,no 14,,no 17" {
		t.Errorf("%d results; applied %q", len(answers), got)
	}

	sm.got = nil
	if answers := (&fsm{sm: sm}).ApplyBatch([]*raft.Log{
		log(12, raft.LogNoop, ""), log(9, raft.LogCommand, "old"),
	}); len(answers) != 2 || sm.got != nil {
		t.Errorf("nothing to apply: results %v, applied %q", answers, sm.got)
	}
}

// TestLeadershipCoalesces checks that Leadership reports only the latest state, and distinguishes
// consecutive terms.
func TestLeadershipCoalesces(t *testing.T) { testenv.Virtual(t, testLeadershipCoalesces) }

func testLeadershipCoalesces(t *testing.T) {
	h := host.NewReal()
	j := &Journal{host: h, changed: h.NewEvent()}
	ended, end := context.WithCancel(t.Context())
	end()

	next := func() (uint64, bool) { // The canceled context makes Leadership non-blocking.
		term, err := j.Leadership(ended)
		return term, err == nil
	}
	for i, step := range []struct {
		terms []uint64
		want  uint64
		news  bool
	}{{nil, 0, false}, {[]uint64{3, 0}, 0, false}, {[]uint64{4}, 4, true}, {nil, 0, false}, {[]uint64{0, 6}, 6, true},
		{[]uint64{0, 7, 0}, 0, true}, {[]uint64{0}, 0, false}} {
		for _, term := range step.terms {
			j.setTerm(term)
		}
		if term, news := next(); news != step.news || term != step.want {
			t.Errorf("step %d, after %v: term %d, changed %t; want %d, %t",
				i, step.terms, term, news, step.want, step.news)
		}
	}
}

// TestTimingDefaults checks that the defaults complete a partial Timing to a valid Raft
// configuration.
func TestTimingDefaults(t *testing.T) { testenv.Virtual(t, testTimingDefaults) }

func testTimingDefaults(t *testing.T) {
	for _, given := range []Timing{
		{}, {Heartbeat: 10 * time.Millisecond}, {Heartbeat: 100 * time.Millisecond}, {Heartbeat: 5 * time.Second},
		{Election: time.Second},
		{Lease: 50 * time.Millisecond}, {Heartbeat: time.Second, Lease: time.Second}, {TrimInterval: time.Hour},
	} {
		c := singleMemberConfig(vfs.NewMem())
		c.Timing = given
		if err := c.setDefaults(); err != nil {
			t.Fatal(err)
		}
		if err := raft.ValidateConfig(c.raft()); err != nil {
			t.Errorf("%+v becomes %+v: %v", given, c.Timing, err)
		}
	}
}

// TestRaftLogger checks that Raft's messages are logged one level lower, and that its debug and
// trace messages are dropped.
func TestRaftLogger(t *testing.T) {
	var out bytes.Buffer
	l := raftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})))
	for level, want := range map[hclog.Level]string{
		hclog.Error: "WARN", hclog.Warn: "INFO", hclog.Info: "DEBUG", hclog.Debug: "", hclog.Trace: "",
	} {
		out.Reset()
		l.Log(level, "it happened", "peer", "m2")
		if got := out.String(); (want == "" && got != "") || (want != "" &&
			(!strings.Contains(got, "level="+want) || !strings.Contains(got, `"journal: it happened" peer=m2`))) {
			t.Errorf("%v: %q, want level %q", level, got, want)
		}
	}
}
