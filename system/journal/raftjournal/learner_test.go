package raftjournal

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// logCounter is a slog.Handler that counts messages containing a substring.
type logCounter struct {
	slog.Handler
	text  string
	count *atomic.Int64
}

func (e logCounter) Enabled(context.Context, slog.Level) bool { return true }

func (e logCounter) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, e.text) {
		e.count.Add(1)
	}
	if e.Handler.Enabled(ctx, r.Level) {
		return e.Handler.Handle(ctx, r)
	}
	return nil
}

func (e logCounter) WithAttrs(a []slog.Attr) slog.Handler {
	return logCounter{e.Handler.WithAttrs(a), e.text, e.count}
}

// TestWipedMemberGivesNoVote checks that a member that lost its disk does not vote for a lagging
// member. Electing that member would lose acknowledged entries that only the stopped leader has.
func TestWipedMemberGivesNoVote(t *testing.T) { testenv.Virtual(t, testWipedMemberGivesNoVote) }

func testWipedMemberGivesNoVote(t *testing.T) {
	var refusals atomic.Int64
	c := newCluster(t, 3, func(config *Config) {
		config.Logger = slog.New(logCounter{config.Logger.Handler(), learnerRefusalMessage, &refusals})
	})
	sms := make([]*journaltest.Recorder, 3)
	open := func(i int) {
		t.Helper()
		if _, err := c.Open(i, sms[i]); err != nil {
			t.Fatal(err)
		}
	}

	for i := range sms {
		sms[i] = journaltest.NewRecorder(host.NewReal())
		open(i)
	}

	leader := awaitLeader(t, c.running[:3])
	behind, wiped := (leader+1)%3, (leader+2)%3

	for i := range sms { // Wait until no member is a learner, so that only the wipe can prevent an election.
		testenv.Until(t, "the member is no longer a learner", func() bool {
			mark, err := c.running[i].log.meta.GetStable(learnerKey)
			return err == nil && string(mark) == string(make([]byte, 8))
		})
	}

	// A member is promoted before it stores the first leader's entry. Without any entry, it and the
	// wiped member would not connect, so no vote would be requested.
	testenv.Until(t, "the lagging member has an entry", func() bool { return c.running[behind].raft.LastIndex() > 1 })

	c.Kill(behind)
	for range 20 {
		if err := propose(t, c.running[leader], "acknowledged"); err != nil {
			t.Fatal(err)
		}
	}

	c.Kill(wiped)
	c.Kill(leader)
	c.Wipe(wiped)
	sms[wiped] = journaltest.NewRecorder(host.NewReal())
	refusals.Store(0) // Ignore refusals from the bootstrap.
	open(behind)
	open(wiped)
	testenv.Until(t, "the lagging member requests votes", func() bool { return refusals.Load() > 0 })

	for _, i := range []int{behind, wiped} {
		if c.running[i].raft.State() == raft.Leader {
			t.Fatal("a majority without the acknowledged entries elected a leader")
		}
	}

	open(leader)
	for i := range sms {
		testenv.Until(t, "all members have all entries", func() bool { return len(sms[i].Entries()) == 20 })
	}

	for i := range sms {
		c.Kill(i)
	}
}

// TestLostLog checks that a member that lost only its log refuses to start.
func TestLostLog(t *testing.T) { testenv.Virtual(t, testLostLog) }

func testLostLog(t *testing.T) {
	c := singleMemberConfig(vfs.NewMem())
	fs := disk.Of(c.Host)
	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)
	if err := j.stop(nil); err != nil {
		t.Fatal(err)
	}

	dir := fs.PathJoin(c.Dir, logDirName)
	for range 2 { // The second time, the log directory exists but is empty.
		if err := fs.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		_, err := Open(c, sm)
		wantCorrupted(t, err, dir)
		if err := fs.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

// TestAddWaits checks that an unreachable new member gets no vote and does not block commits, and
// becomes a voter once it has caught up.
func TestAddWaits(t *testing.T) { testenv.Virtual(t, testAddWaits) }

func testAddWaits(t *testing.T) {
	c, leader := startMembers(t, 1, nil)
	j := c.running[leader]
	if err := propose(t, j, "x"); err != nil {
		t.Fatal(err)
	}

	short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	if err := j.Add(short, c.members[1]); !dfs.IsKind(err, dfs.Unavailable) ||
		!strings.Contains(err.Error(), "does not answer") {
		t.Fatalf("a member that does not run was added: %v", err)
	}
	if err := propose(t, j, "y"); err != nil {
		t.Fatalf("the absent member blocks commits: %v", err)
	}
	if _, err := c.Open(1, &nullMachine{}); err != nil {
		t.Fatal(err)
	}
	if err := j.Add(testContext(t), c.members[1]); err != nil {
		t.Fatal(err)
	}

	members, err := j.Members(t.Context())
	if err != nil || len(members) != 2 || !members[1].Voter {
		t.Errorf("members: %v, %v", members, err)
	}
	c.Kill(1)
}
