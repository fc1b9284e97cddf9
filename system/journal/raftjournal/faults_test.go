package raftjournal

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// diskHost is a host with a replaced file system.
type diskHost struct {
	host.Host
	fs vfs.FS
}

func (h diskHost) FileSystem() host.FileSystem { return h.fs }

// singleMemberConfig returns the configuration of a single-member cluster on fs.
func singleMemberConfig(fs vfs.FS) Config {
	return Config{Host: diskHost{host.NewReal(), fs}, ID: "m", Dir: "/journal", Logger: testLogger(),
		Peers: []journal.Member{{ID: "m", Address: "127.0.0.1:1"}},
		Timing: Timing{
			Heartbeat: 50 * time.Millisecond, Election: 50 * time.Millisecond, Lease: 50 * time.Millisecond,
		},
		SegmentBytes: 8 << 10, TrailingLogs: 3}
}

func mustOpen(t *testing.T, c Config, sm journal.StateMachine) *Journal {
	t.Helper()
	j, err := Open(c, sm)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.stop(nil) })
	return j
}

// testContext returns a context that expires after 30 seconds.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// awaitLeadership blocks until j is the leader.
func awaitLeadership(t *testing.T, j *Journal) {
	t.Helper()
	for ctx := testContext(t); ; {
		if term, err := j.Leadership(ctx); err != nil {
			t.Fatal(err)
		} else if term > 0 && j.Barrier(ctx) == nil {
			return
		}
	}
}

func propose(t *testing.T, j *Journal, data string) error {
	t.Helper()
	_, err := j.Propose(testContext(t), []byte(data)).Wait(testContext(t))
	return err
}

func wantEntries(t *testing.T, sm *journaltest.Recorder, prefix string, count int) {
	t.Helper()
	got := sm.Entries()
	for i := range count {
		if i >= len(got) || string(got[i].Data) != fmt.Sprintf("%s%d", prefix, i) {
			t.Fatalf("entry %d of %d is missing or wrong; found %d entries", i, count, len(got))
		}
	}
}

// TestCrash checks that every acknowledged entry survives a machine crash while segments rotate and
// snapshots trim the log.
func TestCrash(t *testing.T) { testenv.Virtual(t, testCrash) }

func testCrash(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	fs := vfs.NewCrashableMem()
	c := singleMemberConfig(fs)
	c.SnapshotEntries, c.Timing.TrimInterval = 40, 5*time.Millisecond
	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)

	rng := rand.New(rand.NewPCG(8, 9))
	for i := range 400 {
		time.Sleep(time.Millisecond) // Every fifth proposal races with the timer of snapshots.
		p := j.Propose(testContext(t), fmt.Appendf(nil, "e%d", i))
		if i%10 != 9 {
			if _, err := p.Wait(testContext(t)); err != nil {
				t.Fatal(err)
			}
			continue
		}

		// Crash with a proposal, and possibly a snapshot, in flight.
		clone := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		if _, err := p.Wait(testContext(t)); err != nil {
			t.Fatal(err)
		}

		after := singleMemberConfig(clone)
		restarted := journaltest.NewRecorder(after.Host) // An empty state forces recovery from the journal.
		k := mustOpen(t, after, restarted)
		awaitLeadership(t, k)
		wantEntries(t, restarted, "e", i)
		if err := propose(t, k, "after"); err != nil {
			t.Fatal(err)
		}
		if err := k.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if v := sm.Violations(); len(v) > 0 {
		t.Error(v)
	}
	if st := j.Status(); st.FirstLogIndex < 100 {
		t.Errorf("the log was not trimmed: %+v", st)
	}
}

// faultyFS fails writes with ENOSPC on demand.
type faultyFS struct {
	vfs.FS
	log  atomic.Bool // fail segment writes and file creation
	meta atomic.Bool // fail writes to the meta file
	how  string      // how much a failing write stores: "nothing", "torn" (half) or "unsynced" (all)
}

func (f *faultyFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.log.Load() {
		return nil, syscall.ENOSPC
	}
	return f.FS.Create(name, c)
}

func (f *faultyFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	fails := &f.log
	if strings.HasSuffix(name, metaFileName) {
		fails = &f.meta
	} else if _, err := f.Stat(name); err != nil && f.log.Load() {
		return nil, syscall.ENOSPC
	}
	file, err := f.FS.OpenReadWrite(name, c, opts...)
	return faultyFile{file, f, fails}, err
}

type faultyFile struct {
	vfs.File
	fs    *faultyFS
	fails *atomic.Bool
}

func (f faultyFile) WriteAt(p []byte, offset int64) (int, error) {
	if !f.fails.Load() {
		return f.File.WriteAt(p, offset)
	}
	switch f.fs.how {
	case "torn":
		_, _ = f.File.WriteAt(p[:len(p)/2], offset)
	case "unsynced":
		return f.File.WriteAt(p, offset)
	}
	return 0, syscall.ENOSPC
}

func (f faultyFile) SyncData() error {
	if f.fails.Load() {
		return syscall.ENOSPC
	}
	return f.File.SyncData()
}

// TestDiskFull checks that proposals fail with NoSpace while the disk is full, that the journal
// recovers when space is freed, and that exactly the acknowledged entries remain.
func TestDiskFull(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	for _, how := range []string{"nothing", "torn", "unsynced"} {
		// With large entries, the failure also hits segment rotations.
		for _, entryBytes := range []int{10, 3000} {
			testenv.RunVirtual(t, fmt.Sprint(how, entryBytes), func(t *testing.T) { testDiskFull(t, how, entryBytes) })
		}
	}
}

func testDiskFull(t *testing.T, how string, entryBytes int) {
	fs := &faultyFS{FS: vfs.NewMem(), how: how}
	c := singleMemberConfig(fs)
	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)

	var acknowledged []string
	next := func() error {
		data := fmt.Sprintf("%0*d", entryBytes, len(acknowledged))
		err := propose(t, j, data)
		if err == nil {
			acknowledged = append(acknowledged, data)
		}
		return err
	}

	for round := range 4 {
		for range 5 {
			if err := next(); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		}

		fs.log.Store(true)
		for next() == nil { // A preallocated segment accepts writes until it is full.
		}

		for range 3 {
			if err := next(); !dfs.IsKind(err, dfs.NoSpace) || !strings.Contains(err.Error(), "free space") {
				t.Fatalf("on a full disk: %v", err)
			}
		}

		fs.log.Store(false)
		awaitLeadership(t, j)
	}

	if err := j.Close(); err != nil {
		t.Fatal(err)
	}

	again := journaltest.NewRecorder(c.Host)
	k := mustOpen(t, c, again)
	awaitLeadership(t, k)

	for name, sm := range map[string]*journaltest.Recorder{"before": sm, "after a restart": again} {
		got := sm.Entries()
		if len(got) != len(acknowledged) {
			t.Fatalf("%s: %d entries, %d were acknowledged", name, len(got), len(acknowledged))
		}
		for i, e := range got {
			if string(e.Data) != acknowledged[i] {
				t.Fatalf("%s: entry %d is wrong", name, i)
			}
		}
	}
}

// TestVoteCannotBeSaved checks that a member that cannot save its term blocks instead of panicking,
// resumes afterwards, and can be closed while blocked.
func TestVoteCannotBeSaved(t *testing.T) { testenv.Virtual(t, testVoteCannotBeSaved) }

func testVoteCannotBeSaved(t *testing.T) {
	fs := &faultyFS{FS: vfs.NewMem()}
	c := singleMemberConfig(fs)
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	awaitLeadership(t, j)
	fs.meta.Store(true)
	fs.log.Store(true)
	if err := propose(t, j, "x"); !dfs.IsKind(err, dfs.NoSpace) {
		// This failure makes the leader step down. It then blocks trying to save the next term.
		t.Fatalf("on a full disk: %v", err)
	}

	ctx, cancel := context.WithTimeout(testContext(t), 300*time.Millisecond)
	defer cancel()

	if term, err := j.Leadership(ctx); err != nil || term != 0 {
		t.Fatalf("leadership: %d, %v", term, err)
	}

	fs.log.Store(false)
	fs.meta.Store(false)
	awaitLeadership(t, j)
	if err := propose(t, j, "y"); err != nil {
		t.Fatal(err)
	}

	fs.meta.Store(true)
	fs.log.Store(true)
	_ = propose(t, j, "z")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
}

// damagedLog writes a log to the real disk, closes it, and applies edit to its last segment.
func damagedLog(t *testing.T, edit func(data []byte) []byte) (Config, *journaltest.Recorder) {
	c := singleMemberConfig(nil)
	c.Host = host.NewReal()
	c.Dir = t.TempDir()
	c.SegmentBytes = 64 << 10
	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)

	for i := range 20 {
		if err := propose(t, j, fmt.Sprintf("entry number %d", i)); err != nil {
			t.Fatal(err)
		}
	}

	if err := j.Close(); err != nil {
		t.Fatal(err)
	}

	segments, err := filepath.Glob(filepath.Join(c.Dir, "log", "*.wal"))
	if err != nil || len(segments) == 0 {
		t.Fatal(segments, err)
	}

	name := segments[len(segments)-1]
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(name, edit(data), 0o644); err != nil {
		t.Fatal(err)
	}
	return c, sm
}

func wantCorrupted(t *testing.T, err error, dir string) {
	t.Helper()
	if !dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), dir) ||
		!strings.Contains(err.Error(), "start it again") {
		t.Fatalf("got %v; want corrupted, naming %s and the remedy", err, dir)
	}
}

// TestDamagedEntry checks that Open detects a flipped bit in an entry.
func TestDamagedEntry(t *testing.T) { testenv.Virtual(t, testDamagedEntry) }

func testDamagedEntry(t *testing.T) {
	c, _ := damagedLog(t, func(data []byte) []byte {
		at := strings.Index(string(data), "number 7")
		data[at] ^= 1
		return data
	})
	_, err := Open(c, journaltest.NewRecorder(c.Host))
	wantCorrupted(t, err, c.Dir)
	if _, err := Open(c, journaltest.NewRecorder(c.Host)); !dfs.IsKind(err, dfs.Corrupted) {
		t.Fatalf("second Open, after the first must have released the lock: %v", err)
	}
}

// TestTornTail checks that a torn write after the last acknowledged entry is discarded.
func TestTornTail(t *testing.T) { testenv.Virtual(t, testTornTail) }

func testTornTail(t *testing.T) {
	c, _ := damagedLog(t, func(data []byte) []byte {
		end := strings.LastIndex(string(data), "number 19")
		for end++; end < len(data) && string(data[end:end+16]) != strings.Repeat("\x00", 16); end++ {
		}
		end = (end + 7) / 8 * 8
		// A frame header and part of its payload.
		copy(data[end:], "\x01\x00\x00\x00\x20\x00\x00\x00half of an ent")
		return data
	})

	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)
	wantEntries(t, sm, "entry number ", 20)
	if err := propose(t, j, "more"); err != nil {
		t.Fatal(err)
	}
}

// TestTruncatedTail checks that Open fails if a truncated segment lost entries that the state
// machine has applied.
func TestTruncatedTail(t *testing.T) { testenv.Virtual(t, testTruncatedTail) }

func testTruncatedTail(t *testing.T) {
	c, sm := damagedLog(t, func(data []byte) []byte {
		return data[:strings.Index(string(data), "number 12")]
	})
	_, err := Open(c, sm)
	wantCorrupted(t, err, c.Dir)
}

// TestUnreadableWhileRunning checks that an entry that is damaged at run time stops the member, and
// that every later call reports it.
func TestUnreadableWhileRunning(t *testing.T) { testenv.Virtual(t, testUnreadableWhileRunning) }

func testUnreadableWhileRunning(t *testing.T) {
	c := singleMemberConfig(vfs.NewMem())
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	awaitLeadership(t, j)
	if err := propose(t, j, "the entry"); err != nil {
		t.Fatal(err)
	}

	index := j.CommitIndex()
	j.log.cache.invalidate(0, index)
	fs := fileSystem{disk.Of(c.Host)}
	names, err := fs.List("/journal/log")
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range names {
		if strings.HasSuffix(name, ".wal") {
			flipBit(t, fs, "/journal/log/"+name, "the entry")
		}
	}

	done := make(chan struct{})
	go func() { // Use a separate goroutine, because GetLog calls runtime.Goexit on a damaged entry.
		defer close(done)
		var l raft.Log
		t.Errorf("read a damaged entry: %v", guardedLog{j.log, j}.GetLog(index, &l))
	}()

	<-done
	<-waitStopped(j)
	wantCorrupted(t, propose(t, j, "more"), c.Dir)
	wantCorrupted(t, j.Barrier(testContext(t)), c.Dir)

	for {
		if term, err := j.Leadership(testContext(t)); err != nil {
			wantCorrupted(t, err, c.Dir)
			break
		} else if term > 0 {
			continue
		}
	}

	if err := j.Close(); err != nil {
		t.Error(err)
	}
}

func waitStopped(j *Journal) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = j.stopped.Wait(background)
	}()
	return done
}

// flipBit flips one bit of the first occurrence of text in a file.
func flipBit(t *testing.T, fs fileSystem, name, text string) {
	t.Helper()
	data, err := fs.readFile(name)
	if err != nil {
		t.Fatal(err)
	}

	at := strings.Index(string(data), text)
	if at < 0 {
		return
	}

	f, err := fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := f.WriteAt([]byte{data[at] ^ 1}, int64(at)); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestInUse(t *testing.T) { testenv.Virtual(t, testInUse) }

func testInUse(t *testing.T) {
	c := singleMemberConfig(nil)
	c.Host = host.NewReal()
	c.Dir = t.TempDir()
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	if _, err := Open(c, journaltest.NewRecorder(c.Host)); !dfs.IsKind(err, dfs.Unavailable) ||
		!strings.Contains(err.Error(), c.Dir) {
		t.Errorf("the directory is in use: %v", err)
	}

	other := c
	other.Dir = t.TempDir()
	other.BindAddr = string(j.transport.LocalAddr())
	if _, err := Open(other, journaltest.NewRecorder(c.Host)); !dfs.IsKind(err, dfs.Unavailable) ||
		!strings.Contains(err.Error(), other.BindAddr) {
		t.Errorf("the address is in use: %v", err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	mustOpen(t, c, journaltest.NewRecorder(c.Host))
}

func TestConfigIsChecked(t *testing.T) { testenv.Virtual(t, testConfigIsChecked) }

func testConfigIsChecked(t *testing.T) {
	good := singleMemberConfig(vfs.NewMem())
	for name, change := range map[string]func(*Config){
		"no host":             func(c *Config) { c.Host = nil },
		"no id":               func(c *Config) { c.ID = "" },
		"no directory":        func(c *Config) { c.Dir = "" },
		"not among the peers": func(c *Config) { c.ID = "other" },
	} {
		c := good
		change(&c)
		if _, err := Open(c, nil); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestAutomaticTrim checks that the log stays within its entry and byte limits without calls to
// Snapshot.
func TestAutomaticTrim(t *testing.T) {
	for name, tune := range map[string]func(*Config){
		"entries": func(c *Config) { c.SnapshotEntries = 50 },
		"bytes": func(c *Config) {
			c.SnapshotBytes = 20 << 10
			c.TrailingLogs = 1 << 20
			c.TrailingBytes = 4 << 10
		},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c := singleMemberConfig(vfs.NewMem())
			c.Timing.TrimInterval = 2 * time.Millisecond
			tune(&c)
			sm := journaltest.NewRecorder(c.Host)
			j := mustOpen(t, c, sm)
			awaitLeadership(t, j)

			for i := range 1000 {
				if err := propose(t, j, fmt.Sprintf("e%d", i)); err != nil {
					t.Fatal(err)
				}
			}

			for ctx := testContext(t); ctx.Err() == nil; time.Sleep(time.Millisecond) {
				names, err := disk.Of(c.Host).List("/journal/snapshots")
				if err != nil {
					t.Fatal(err)
				}
				if st := j.Status(); len(names) == 1 && st.FirstLogIndex > 700 &&
					st.LogBytes < 2*metaSlotBytes+64<<10 && sm.FlushedIndex() >= st.SnapshotIndex-1 {
					return
				}
			}
			t.Errorf("the log was not trimmed: %+v, flushed %d", j.Status(), sm.FlushedIndex())
		})
	}
}

// TestSnapshotIsNotConsumed checks that a snapshot can be restored repeatedly and that restoring
// leaves no temporary files.
func TestSnapshotIsNotConsumed(t *testing.T) { testenv.Virtual(t, testSnapshotIsNotConsumed) }

func testSnapshotIsNotConsumed(t *testing.T) {
	c := singleMemberConfig(vfs.NewMem())
	sm := journaltest.NewRecorder(c.Host)
	j := mustOpen(t, c, sm)
	awaitLeadership(t, j)
	if err := propose(t, j, "e0"); err != nil {
		t.Fatal(err)
	}
	if _, err := j.Snapshot(testContext(t)); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if err := j.fsm.restore(j.snapshots, j.snapshots.newest()); err != nil {
			t.Fatal(err)
		}
	}

	wantEntries(t, sm, "e", 1)
	names, err := disk.Of(c.Host).List("/journal/snapshots")
	if err != nil || len(names) != 1 {
		t.Errorf("left behind: %v, %v", names, err)
	}
}

func TestEntryTooLarge(t *testing.T) { testenv.Virtual(t, testEntryTooLarge) }

func testEntryTooLarge(t *testing.T) {
	c := singleMemberConfig(vfs.NewMem())
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	awaitLeadership(t, j)
	if err := propose(t, j, strings.Repeat("x", journal.MaxEntryBytes+1)); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("too large: %v", err)
	}
	if err := propose(t, j, strings.Repeat("x", journal.MaxEntryBytes)); err != nil {
		t.Errorf("at the size limit: %v", err)
	}
}

var _ io.Closer = (*Journal)(nil)
