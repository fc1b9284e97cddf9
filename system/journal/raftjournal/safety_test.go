package raftjournal

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// onSync returns a file system that calls f before each sync of a file's data, and fails if f does.
func onSync(fs vfs.FS, f func() error) vfs.FS { return syncHookFS{fs, f} }

type syncHookFS struct {
	vfs.FS
	hook func() error
}

func (fs syncHookFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	if err != nil {
		return nil, err
	}
	return syncHookFile{f, fs.hook}, nil
}

type syncHookFile struct {
	vfs.File
	hook func() error
}

func (f syncHookFile) SyncData() error {
	if err := f.hook(); err != nil {
		return err
	}
	return f.File.SyncData()
}

// stableLeader waits until there is a leader and all members vote, and returns the leader's index.
func stableLeader(t *testing.T, members []*Journal) int {
	t.Helper()
	awaitLeader(t, members)
	for _, j := range members {
		testenv.Until(t, "every member votes", func() bool {
			h := j.admission.describe(true)
			return h.Voting && h.History
		})
	}
	return awaitLeader(t, members)
}

// TestDeposedLeaderWritesNothing checks that a leader that learns of its successor through a
// heartbeat appends no entry with the successor's term (hashicorp/raft issue 695).
func TestDeposedLeaderWritesNothing(t *testing.T) {
	testenv.Virtual(t, testDeposedLeaderWritesNothing)
}

func testDeposedLeaderWritesNothing(t *testing.T) {
	c, _ := startMembers(t, 3, nil)
	at := stableLeader(t, c.running[:3])
	j, successor := c.running[at], c.running[(at+1)%3]
	if err := propose(t, j, "first"); err != nil && !dfs.IsKind(err, dfs.NotLeader) {
		t.Fatal(err)
	}

	led := j.raft.CurrentTerm()
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: successor.detector.header(), Term: led + 1}
	err := successor.transport.AppendEntries(raft.ServerID(c.members[at].ID), raft.ServerAddress(c.members[at].Address),
		heartbeat, new(raft.AppendEntriesResponse))
	if err != nil {
		t.Fatal(err)
	}

	response := propose(t, j, "late")
	last, _ := j.log.LastIndex()
	for index := uint64(1); index <= last; index++ {
		var l raft.Log
		if j.log.GetLog(index, &l) == nil && string(l.Data) == "late" && l.Term == led+1 {
			t.Errorf("the leader of term %d wrote entry %d with term %d; the proposal returned %v",
				led, index, l.Term, response)
		}
	}
}

// TestTransferToHungMember checks that repeated transfers to a member that does not answer leave
// the leader able to commit (hashicorp/raft issue 696).
func TestTransferToHungMember(t *testing.T) { testenv.Virtual(t, testTransferToHungMember) }

func testTransferToHungMember(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	c, _ := startMembers(t, 3, longTimeouts)
	at := stableLeader(t, c.running[:3])
	j, hung := c.running[at], (at+1)%3
	c.Kill(hung)

	// Listen without accepting, so that the member appears to hang.
	silent, err := sockets.Listen(c.members[hung].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()

	for i := range 3 {
		if err := propose(t, j, "x"); err != nil {
			t.Fatalf("after %d transfers: %v", i, err)
		}
		if err := j.Transfer(testContext(t), c.members[hung].ID); !dfs.IsKind(err, dfs.Unavailable) {
			t.Fatalf("transfer %d: %v", i, err)
		}
	}

	if err := propose(t, j, "y"); err != nil {
		t.Fatal(err)
	}
}

// TestSnapshotOverDivergentLog checks that a follower whose uncommitted entries reach to or beyond
// the leader's snapshot catches up after installing it once (hashicorp/raft issue 697).
func TestSnapshotOverDivergentLog(t *testing.T) {
	for _, beyond := range []uint64{0, 10} {
		testenv.RunVirtual(t, fmt.Sprint(beyond), func(t *testing.T) {
			c := newCluster(t, 3, func(config *Config) {
				longTimeouts(config)
				// Use tiny segments, because trimming removes only whole segments.
				config.TrailingLogs, config.SegmentBytes = 1, 256
			})

			var members []*Journal
			for i := range 3 {
				members = append(members, mustOpen(t, c.config(i), journaltest.NewRecorder(host.NewReal())))
			}

			at := stableLeader(t, members)
			behind, other := (at+1)%3, (at+2)%3
			oldTerm := members[at].raft.CurrentTerm()
			_ = members[behind].stop(nil)
			testenv.Until(t, "a transfer", func() bool {
				return members[at].Transfer(testContext(t), c.members[other].ID) == nil
			})
			pair := []*Journal{members[at], members[other]}
			j := pair[awaitLeader(t, pair)]
			for i := range 10 {
				if err := propose(t, j, fmt.Sprint("e", i)); err != nil {
					t.Fatal(err)
				}
			}

			snapshot, err := j.Snapshot(testContext(t))
			if err != nil {
				t.Fatal(err)
			}

			config := c.config(behind)
			fs := fileSystem{disk.Of(config.Host)}
			log := mustOpenLog(t, fs, fs.PathJoin(config.Dir, logDirName))
			for log.last < snapshot+beyond {
				if err := log.StoreLog(&raft.Log{Index: log.last + 1, Term: oldTerm, Type: raft.LogNoop}); err != nil {
					t.Fatal(err)
				}
			}

			_ = log.close()
			sm := journaltest.NewRecorder(host.NewReal())
			mustOpen(t, config, sm)
			testenv.Until(t, "the snapshot is installed", func() bool { return sm.Restores() > 0 })
			if err := propose(t, j, "e10"); err != nil {
				t.Fatal(err)
			}

			testenv.Until(t, "the follower catches up", func() bool { return len(sm.Entries()) == 11 })
			wantEntries(t, sm, "e", 11)
			if n := sm.Restores(); n != 1 {
				t.Errorf("the snapshot was installed %d times", n)
			}
		})
	}
}

func mustOpenLog(t *testing.T, fs fileSystem, dir string) *logStore {
	t.Helper()
	log, err := openLog(host.NewReal(), fs, dir, 4<<10, raftLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	return log
}

// TestTruncatedTailIsReadable checks that after the end of the log is truncated, the remaining
// entries of that segment can still be read after a restart (raft-wal issue 31).
func TestTruncatedTailIsReadable(t *testing.T) { testenv.Virtual(t, testTruncatedTailIsReadable) }

func testTruncatedTailIsReadable(t *testing.T) {
	fs := fileSystem{vfs.NewMem()}
	log := mustOpenLog(t, fs, "/log")
	for index := uint64(1); index <= 5; index++ {
		if err := log.StoreLog(&raft.Log{Index: index, Term: 1, Type: raft.LogNoop}); err != nil {
			t.Fatal(err)
		}
	}

	if err := log.DeleteRange(5, 5); err != nil {
		t.Fatal(err)
	}

	_ = log.close()
	log = mustOpenLog(t, fs, "/log")
	defer log.close()

	if err := log.GetLog(1, new(raft.Log)); err != nil || log.last != 4 {
		t.Errorf("the log ends at %d, and reading entry 1 returns %v", log.last, err)
	}
}

// TestRecoveredEntriesAreDurable checks that opening the log syncs entries that a killed process
// wrote but did not sync. The new process may acknowledge those entries, so they must survive a
// later power failure.
func TestRecoveredEntriesAreDurable(t *testing.T) {
	testenv.Virtual(t, testRecoveredEntriesAreDurable)
}

func testRecoveredEntriesAreDurable(t *testing.T) {
	disk := vfs.NewCrashableMem()
	var killed atomic.Bool
	log := mustOpenLog(t, fileSystem{onSync(disk, func() error {
		if killed.Load() {
			return syscall.EIO
		}
		return nil
	})}, "/log")

	for index := uint64(1); index <= 2; index++ {
		_ = log.StoreLog(&raft.Log{Index: index, Term: 1, Type: raft.LogNoop})
		killed.Store(true)
	}

	_ = log.close()
	restarted := mustOpenLog(t, fileSystem{disk}, "/log")
	defer restarted.close()

	afterPowerLoss := mustOpenLog(t, fileSystem{disk.CrashClone(vfs.CrashCloneCfg{})}, "/log")
	defer afterPowerLoss.close()

	if restarted.last != 2 || afterPowerLoss.last != 2 {
		t.Errorf("the log ends at %d after the restart, and at %d after the power failure",
			restarted.last, afterPowerLoss.last)
	}
}
