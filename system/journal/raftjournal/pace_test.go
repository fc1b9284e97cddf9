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
)

// oldEntries is a batch from the log's beginning with so many bytes in all.
func oldEntries(entries, bytes int, committed uint64) *raft.AppendEntriesRequest {
	batch := &raft.AppendEntriesRequest{LeaderCommitIndex: committed}
	for i := range entries {
		batch.Entries = append(batch.Entries, &raft.Log{Index: uint64(i + 1), Data: make([]byte, bytes/entries)})
	}
	return batch
}

// TestPacer: how long a batch is held back that follows one which went out when 1000 entries were committed.
func TestPacer(t *testing.T) {
	const full, quarter = maxAppendEntries, catchUpBytesPerSecond / 4
	for name, test := range map[string]struct {
		to       raft.ServerID
		batch    *raft.AppendEntriesRequest
		appended int64 // by clients, at the beginning of the pause
		want     time.Duration
	}{
		"clients are served":             {"m2", oldEntries(full, quarter, 1001), 0, time.Second / 4},
		"nothing commits without it":     {"m2", oldEntries(full, quarter, 1000), 0, 0},
		"another follower's first":       {"m3", oldEntries(full, quarter, 1001), 0, 0},
		"entries that wait for it":       {"m2", oldEntries(full, quarter, full-1), 0, 0},
		"its last batch":                 {"m2", oldEntries(full-1, quarter, 1001), 0, 0},
		"a heartbeat":                    {"m2", oldEntries(0, 0, 0), 0, 0},
		"small entries":                  {"m2", oldEntries(full, 100*full, 1001), 0, 0},
		"clients write half as much":     {"m2", oldEntries(full, quarter, 1001), quarter / 2, catchUpStep},
		"more than a pause makes up for": {"m2", oldEntries(full, 8*quarter, 1001), 0, time.Second / 2},
	} {
		v := hosttest.NewVirtual(1)
		p := &pacer{host: v, ctx: context.Background(), appended: new(atomic.Int64)}
		err := v.Run(func() {
			began := v.Now()
			p.wait("m2", oldEntries(full, quarter, 1000))
			v.Go("clients", func() { p.appended.Add(test.appended) })
			p.wait(test.to, test.batch)
			if took := v.Now().Sub(began); took != test.want {
				t.Errorf("%s: held back for %v, want %v", name, took, test.want)
			}
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestTrailingBytesStay: as much of the log stays behind the tenth snapshot as behind the first, for followers that are on their way.
func TestTrailingBytesStay(t *testing.T) {
	c := lone(vfs.NewMem())
	c.TrailingLogs, c.TrailingBytes = 1<<20, 4<<10
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	lead(t, j)
	var kept []uint64
	for round := range 10 {
		for i := range 20 {
			if err := propose(t, j, fmt.Sprintf("e%d-%02d", round, i)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := j.Snapshot(patient(t)); err != nil {
			t.Fatal(err)
		}
		kept = append(kept, j.raft.ReloadableConfig().TrailingLogs)
	}
	if kept[9] < kept[0]/2 {
		t.Errorf("entries that may stay: %v", kept)
	}
}
