//go:build e2e

package raftjournal

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// These tests need real time. Raft and its log hold mutexes while they sync, and virtual time
// stands still while a goroutine waits for one.

// startOnSlowDisks starts three members whose syncs each take delay nanoseconds.
func startOnSlowDisks(t *testing.T, tune func(*Config)) (c *cluster, delay *atomic.Int64) {
	delay = new(atomic.Int64)
	c, _ = startMembers(t, 3, func(config *Config) {
		tune(config)
		config.SegmentBytes = 64 << 10
		config.Host = diskHost{host.NewReal(), onSync(vfs.NewMem(), func() error {
			time.Sleep(time.Duration(delay.Load()))
			return nil
		})}
	})
	t.Cleanup(func() { delay.Store(0) })
	return c, delay
}

// TestSlowDisks checks that syncs slower than the lease and the heartbeat timeout do not depose the
// leader.
func TestSlowDisks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	t.Parallel()
	c, delay := startOnSlowDisks(t, longTimeouts)
	at := stableLeader(t, c.running[:3])
	j := c.running[at]
	term := j.raft.CurrentTerm()
	delay.Store(int64(3 * j.config.Timing.Heartbeat))
	if err := propose(t, j, "slow"); err != nil {
		t.Fatal(err)
	}
	if err := j.VerifyLeader(testContext(t)); err != nil || j.raft.CurrentTerm() != term {
		t.Fatalf("term %d after %d, %v", j.raft.CurrentTerm(), term, err)
	}
}

// TestElectionOnSlowDisks checks that a leader is replaced although the syncs of one vote take
// longer than the configured election timeout.
func TestElectionOnSlowDisks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c, delay := startOnSlowDisks(t, func(*Config) {})
	at := stableLeader(t, c.running[:3])
	delay.Store(int64(c.running[at].config.Timing.Election * 4 / 5))
	c.Kill(at)
	c.running[at] = nil
	waitLeader(t, c)
}

// TestLeaderWithHungDiskIsReplaced checks that the other members take over while the leader's syncs
// do not return, and that the old leader follows them afterwards.
func TestLeaderWithHungDiskIsReplaced(t *testing.T) {
	t.Parallel()
	var disks sync.Map // a *sync.RWMutex for each member, which is locked while its disk hangs
	c, _ := startMembers(t, 3, func(config *Config) {
		disk := new(sync.RWMutex)
		disks.Store(config.ID, disk)
		config.Timing.Stall, config.SegmentBytes = 2*time.Second, 64<<10
		config.Host = diskHost{host.NewReal(), onSync(vfs.NewMem(), func() error {
			disk.RLock()
			defer disk.RUnlock()
			return nil
		})}
	})

	members := c.running[:3]
	commitOnLeader(t, members, "before")
	at := stableLeader(t, members)
	old := members[at]
	disk, _ := disks.Load(old.config.ID)
	disk.(*sync.RWMutex).Lock()
	resume := sync.OnceFunc(disk.(*sync.RWMutex).Unlock)
	defer resume()

	if err := propose(t, old, "during"); !dfs.IsKind(err, dfs.NotLeader) {
		t.Fatalf("a proposal on the hung disk returned %v, want NotLeader", err)
	}

	index := commitOnLeader(t, slices.Delete(slices.Clone(members), at, at+1), "elsewhere")
	testenv.Until(t, "the old leader has noticed the stall", func() bool { return old.Status().Unfit() != nil })

	resume()
	testenv.Until(t, "the old leader has caught up and is fit", func() bool {
		status := old.Status()
		return status.AppliedIndex >= index && status.Unfit() == nil
	})
}
