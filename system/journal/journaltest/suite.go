// Package journaltest provides the conformance suite for journal implementations, and a state
// machine for tests.
package journaltest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/testenv"
)

// Cluster is a set of members under test. Each test creates its own.
type Cluster interface {
	// Open opens member i, reusing its directory. Members 0 to n-1 are the initial members, and
	// member n is a spare that waits to be added.
	Open(i int, sm journal.StateMachine) (journal.Journal, error)
	// Kill stops member i as a crash would. It may be called while the member is busy or already
	// stopped. When it returns, the member's port and locks are free.
	Kill(i int)
	// Wipe erases the disk of the stopped member i.
	Wipe(i int)
	// Member returns the ID and address of member i.
	Member(i int) journal.Member
}

// Driver describes the implementation under test.
type Driver struct {
	// Members is the number of initial members.
	Members int
	// Durable reports whether the log survives a restart and is trimmed by snapshots.
	Durable bool
	// New creates a cluster that lives until the end of the test.
	New func(t *testing.T) Cluster
	// Drive, if not nil, runs a test's body, for example on a simulated host.
	Drive func(t *testing.T, c Cluster, body func())
}

// Hosted is implemented by clusters that do not run on the real host. Host returns the host of
// member i, or the test's own host for -1. The suite uses only that host to wait, so it also runs
// in virtual time.
type Hosted interface {
	Host(i int) host.Host
}

// waitTimeout bounds each wait, so that a driver that hangs fails at the call that hangs.
const waitTimeout = 30 * time.Second

var background = context.Background()

// Run runs the conformance suite in virtual time. It skips the restart tests unless d.Durable is
// set, and the replication tests unless d.Members is greater than 1.
func Run(t *testing.T, d Driver) {
	run := func(name string, applies bool, test func(*testing.T, *env)) {
		if applies {
			testenv.RunVirtual(t, name, func(t *testing.T) {
				c := d.New(t)
				body := func() {
					e := newEnv(t, d, c)
					defer e.end()
					test(t, e)
				}

				if d.Drive == nil {
					body()
					return
				}
				d.Drive(t, c, body)
			})
		}
	}

	run("order and results", true, testOrder)
	run("EntryLimit", true, testEntryLimit)
	run("refusal", true, testRefusal)
	run("back-pressure", true, testBackPressure)
	run("barrier", true, testBarrier)
	run("commit index", true, testCommitIndex)
	run("leadership", true, testLeadership)
	run("closed", true, testClosed)
	run("restart replays what was not flushed", d.Durable, testRestart)
	run("snapshot, trim, restart", d.Durable, testSnapshot)
	run("lost state comes back from the snapshot", d.Durable, testLostState)
	run("state without its log is refused", d.Durable, testLostLog)
	run("members agree", d.Members > 1, testAgree)
	run("not leader", d.Members > 1, testNotLeader)
	run("leader dies", d.Members > 1, testLeaderDies)
	run("follower catches up by snapshot", d.Members > 1, testCatchUp)
	run("membership", d.Members > 1, testMembership)
	run("transfer", d.Members > 1, testTransfer)
	run("close hands over", d.Members > 1, testCloseHandsOver)
	run("lost quorum", d.Members > 1, testLostQuorum)
}

// env is a cluster with its state machines. journals and sms have an extra element for the spare.
type env struct {
	t        *testing.T
	d        Driver
	host     host.Host
	cluster  Cluster
	journals []journal.Journal // nil if the member is not running
	sms      []*Recorder
}

// newEnv opens the initial members with empty state machines. It does not open the spare.
func newEnv(t *testing.T, d Driver, c Cluster) *env {
	e := &env{t: t, d: d, cluster: c}
	e.host = e.hostOf(-1)
	e.journals = make([]journal.Journal, d.Members+1)
	e.sms = make([]*Recorder, d.Members+1)
	for i := range e.sms {
		e.sms[i] = e.recorder(i)
	}

	for i := range d.Members {
		e.open(i)
	}
	return e
}

// hostOf returns the host of member i, or the test's host for -1.
func (e *env) hostOf(i int) host.Host {
	if h, ok := e.cluster.(Hosted); ok {
		return h.Host(i)
	}
	if e.host == nil {
		e.host = host.NewReal()
	}
	return e.host
}

// recorder returns an empty state machine for member i.
func (e *env) recorder(i int) *Recorder { return NewRecorder(e.hostOf(i)) }

// withTimeout returns a context that expires on the test host's clock.
func (e *env) withTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	return e.host.WithTimeout(background, d)
}

// start runs f in a goroutine and returns an event that is set when f returns.
func (e *env) start(f func()) host.Event {
	done := e.host.NewEvent()
	e.host.Go("beside", func() {
		defer done.Set()
		f()
	})
	return done
}

// end closes the running members and reports the contract violations that their state machines saw.
func (e *env) end() {
	for i, j := range e.journals {
		if j != nil {
			e.close(i)
		}
	}
	for i, sm := range e.sms {
		if v := sm.Violations(); len(v) > 0 {
			e.t.Errorf("member %d: %v", i, v)
		}
	}
}

// open opens member i with its current state machine.
func (e *env) open(i int) {
	e.t.Helper()
	j, err := e.cluster.Open(i, e.sms[i])
	if err != nil {
		e.t.Fatalf("open member %d: %v", i, err)
	}
	e.journals[i] = j
}

// close shuts member i down cleanly. Its state machine keeps the applied state.
func (e *env) close(i int) {
	e.t.Helper()
	if err := e.journals[i].Close(); err != nil {
		e.t.Fatalf("close member %d: %v", i, err)
	}
	e.journals[i] = nil
}

// kill crashes member i and reverts its state machine to the flushed state.
func (e *env) kill(i int) {
	e.cluster.Kill(i)
	e.journals[i] = nil
	e.sms[i] = e.sms[i].Crash()
}

// ctx returns a context that expires after waitTimeout.
func (e *env) ctx() context.Context {
	ctx, cancel := e.withTimeout(waitTimeout)
	e.t.Cleanup(cancel)
	return ctx
}

// until polls until ok returns true, and fails the test after waitTimeout.
func (e *env) until(what string, ok func() bool) {
	e.t.Helper()
	ctx, cancel := e.withTimeout(waitTimeout)
	defer cancel()
	for !ok() {
		if e.host.Sleep(ctx, 2*time.Millisecond) != nil {
			e.t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

// leader waits for a member on which a barrier succeeds, and returns its index. Calling
// Journal.Leader is not enough, because its result may be stale. The barrier has a short timeout
// because it can block on a deposed leader.
func (e *env) leader() int {
	e.t.Helper()
	leader := -1
	e.until("a leader", func() bool {
		leader = slices.IndexFunc(e.journals, func(j journal.Journal) bool {
			if j == nil || j.Leader() == "" {
				return false
			}
			ctx, cancel := e.withTimeout(2 * time.Second)
			defer cancel()
			return j.Barrier(ctx) == nil
		})
		return leader >= 0
	})
	return leader
}

// follower returns a running initial member that is not listed in not.
func (e *env) follower(not ...int) int {
	for i := range e.d.Members {
		if e.journals[i] != nil && !slices.Contains(not, i) {
			return i
		}
	}
	e.t.Fatal("no follower")
	return -1
}

// propose makes count pipelined proposals and waits for all of them.
func (e *env) propose(leader int, prefix string, count int) {
	e.t.Helper()
	var all []journal.Pending
	for i := range count {
		all = append(all, e.journals[leader].Propose(e.ctx(), fmt.Appendf(nil, "%s%d", prefix, i)))
	}
	for i, p := range all {
		if _, err := p.Wait(e.ctx()); err != nil {
			e.t.Fatalf("proposal %s%d: %v", prefix, i, err)
		}
	}
}

// wantAll waits until member i has as many entries as sets describe, then checks that they match
// exactly.
func (e *env) wantAll(i int, sets ...entrySet) {
	e.t.Helper()
	var want []string
	for _, s := range sets {
		for k := range s.count {
			want = append(want, fmt.Sprintf("%s%d", s.prefix, k))
		}
	}

	e.until(fmt.Sprintf("member %d has %d entries", i, len(want)), func() bool {
		return len(e.sms[i].Entries()) >= len(want)
	})
	if got := payloads(e.sms[i].Entries()); !slices.Equal(got, want) {
		e.t.Fatalf("member %d: got %d entries %.200q, want %d %.200q", i, len(got), got, len(want), want)
	}
}

// entrySet describes the entries of one call to propose: prefix+"0" to prefix+(count-1).
type entrySet struct {
	prefix string
	count  int
}

// payloads returns the entries' data as strings.
func payloads(entries []journal.Entry) []string {
	var all []string
	for _, x := range entries {
		all = append(all, string(x.Data))
	}
	return all
}
