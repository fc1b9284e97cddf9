package master

import (
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/testenv"
)

// fillableJournal reports a full disk on demand.
type fillableJournal struct {
	journal.Journal
	full, noSuccessor atomic.Bool
}

func (j *fillableJournal) Status() journal.Status {
	status := j.Journal.Status()
	if j.full.Load() {
		status.Fault = dfs.Errorf(dfs.NoSpace, "check disk", "/journal", "the disk is full")
		status.NoSuccessor = j.noSuccessor.Load()
	}
	return status
}

// TestRefusalOnFullDisk checks that a refusal is final only if no other master can take over, and
// that the retry of a mutation that has taken effect is not refused.
func TestRefusalOnFullDisk(t *testing.T) { testenv.Virtual(t, testRefusalOnFullDisk) }

func testRefusalOnFullDisk(t *testing.T) {
	j := &fillableJournal{}
	r := newRig(t, func(c *Config) {
		c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
			j.Journal = memjournal.Open(c.Host, sm)
			return j, nil
		}
	})

	r.session = r.must(opSession(3)).Session
	applied := opMkdir("/applied")
	r.must(applied)

	j.full.Store(true)
	if _, err := r.do(opMkdir("/new")); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("while another master may take over: %v", err)
	}

	j.noSuccessor.Store(true)
	if _, err := r.do(opMkdir("/new")); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("when no other master can take over: %v", err)
	}

	r.must(applied)
	r.must(opRemove("/applied", false))
}
