package raftjournal

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// oldEntries returns an AppendEntries request for a lagging follower. It holds the first entries of
// the log, with the given total size in bytes.
func oldEntries(entries, bytes int, committed uint64) *raft.AppendEntriesRequest {
	batch := &raft.AppendEntriesRequest{LeaderCommitIndex: committed}
	for i := range entries {
		batch.Entries = append(batch.Entries, &raft.Log{Index: uint64(i + 1), Data: make([]byte, bytes/entries)})
	}
	return batch
}

// TestCatchUpLimiter checks how long the leader delays a batch of old entries for a lagging
// follower. In each case, the previous batch went to m2 when the commit index was 1000.
func TestCatchUpLimiter(t *testing.T) {
	const full, quarter = maxAppendEntries, catchUpBytesPerSecond / 4
	for name, test := range map[string]struct {
		to       raft.ServerID
		batch    *raft.AppendEntriesRequest
		appended int64 // bytes that clients append as the delay begins
		want     time.Duration
	}{
		"quorum commits without the follower": {"m2", oldEntries(full, quarter, 1001), 0, time.Second / 4},
		"nothing was committed meanwhile":     {"m2", oldEntries(full, quarter, 1000), 0, 0},
		"first batch of another follower":     {"m3", oldEntries(full, quarter, 1001), 0, 0},
		"uncommitted entries":                 {"m2", oldEntries(full, quarter, full-1), 0, 0},
		"last batch":                          {"m2", oldEntries(full-1, quarter, 1001), 0, 0},
		"a heartbeat":                         {"m2", oldEntries(0, 0, 0), 0, 0},
		"small entries":                       {"m2", oldEntries(full, 100*full, 1001), 0, 0},
		"clients write half as much":          {"m2", oldEntries(full, quarter, 1001), quarter / 2, catchUpStep},
		"maximum delay":                       {"m2", oldEntries(full, 8*quarter, 1001), 0, time.Second / 2},
	} {
		v := hosttest.NewVirtual(1)
		p := &catchUpLimiter{host: v, ctx: context.Background(), appended: new(atomic.Int64)}
		err := v.Run(func() {
			began := v.Now()
			p.wait("m2", oldEntries(full, quarter, 1000))
			v.Go("clients", func() { p.appended.Add(test.appended) })
			p.wait(test.to, test.batch)
			if took := v.Now().Sub(began); took != test.want {
				t.Errorf("%s: delayed by %v, want %v", name, took, test.want)
			}
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestTrailingLogsStable checks that the number of log entries retained behind a snapshot does not
// keep shrinking over successive snapshots.
func TestTrailingLogsStable(t *testing.T) { testenv.Virtual(t, testTrailingLogsStable) }

func testTrailingLogsStable(t *testing.T) {
	c := singleMemberConfig(vfs.NewMem())
	c.TrailingLogs, c.TrailingBytes = 1<<20, 4<<10
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	awaitLeadership(t, j)

	var kept []uint64
	for round := range 10 {
		for i := range 20 {
			if err := propose(t, j, fmt.Sprintf("e%d-%02d", round, i)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := j.Snapshot(testContext(t)); err != nil {
			t.Fatal(err)
		}
		kept = append(kept, j.raft.ReloadableConfig().TrailingLogs)
	}

	if kept[9] < kept[0]/2 {
		t.Errorf("trailing entries after each snapshot: %v", kept)
	}
}
