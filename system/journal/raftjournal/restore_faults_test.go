package raftjournal

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// writeHook is an errorfs.Injector that calls the function in its at field before each mutating
// file system operation. The operations are numbered from 0. If the function returns an error, the
// operation fails.
type writeHook struct {
	next int // not synchronized; see lockedWriteHook
	at   func(step int, op errorfs.Op) error
}

func (w *writeHook) String() string { return "writes" }

// MaybeError implements errorfs.Injector.
func (w *writeHook) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
		return nil
	}
	w.next++
	return w.at(w.next-1, op)
}

// TestRestoreOnFullDisk checks that a failed write makes Restore return NoSpace, and that the
// restore can be repeated. To save time, it fails only every other write.
func TestRestoreOnFullDisk(t *testing.T) { testenv.Virtual(t, testRestoreOnFullDisk) }

func testRestoreOnFullDisk(t *testing.T) {
	backup, index := takeBackup(t, 5)
	for step, failed := 0, true; failed; step += 2 {
		failed = false
		disk := vfs.NewMem()
		what := ""
		full := errorfs.Wrap(disk, &writeHook{at: func(n int, op errorfs.Op) error {
			if n != step {
				return nil
			}
			failed = true
			what = fmt.Sprintf("step %d, %v %s", n, op.Kind, op.Path)
			return syscall.ENOSPC
		}})

		_, err := Restore(singleMemberConfig(full), bytes.NewReader(backup))
		if !failed {
			if err != nil || step < 10 {
				t.Fatalf("a restore of %d steps: %v", step, err)
			}
			break
		}

		if err == nil { // Some removals and closes may fail harmlessly.
			wantRestored(t, disk, 5, what)
			continue
		}
		if !dfs.IsKind(err, dfs.NoSpace) || !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s: %v", what, err)
		}
		if got, err := Restore(singleMemberConfig(disk), bytes.NewReader(backup)); err != nil || got != index {
			t.Errorf("%s, and again: index %d, want %d, %v", what, got, index, err)
			continue
		}
		if step%8 == 0 {
			wantRestored(t, disk, 5, what)
		}
	}
}

// wantRestored checks that the journal on disk opens with the given number of entries.
func wantRestored(t *testing.T, disk vfs.FS, entries int, when string) {
	t.Helper()
	c := singleMemberConfig(disk)
	sm := journaltest.NewRecorder(c.Host)
	j, err := Open(c, sm)
	if err != nil {
		t.Errorf("%s: %v", when, err)
		return
	}
	defer func() { _ = j.stop(nil) }()

	if got := sm.Entries(); len(got) != entries {
		t.Errorf("%s: the state has %d entries, want %d", when, len(got), entries)
	}
}

// TestCrashWhileRestoring checks that a crash at any point in a restore leaves either the complete
// backup or a directory that can be restored again.
func TestCrashWhileRestoring(t *testing.T) { testenv.Virtual(t, testCrashWhileRestoring) }

func testCrashWhileRestoring(t *testing.T) {
	backup, index := takeBackup(t, 5)
	rng := rand.New(rand.NewPCG(3, 4))
	disk := vfs.NewCrashableMem()
	type crash struct {
		when string
		disk *vfs.MemFS
	}
	var crashes []crash
	watched := errorfs.Wrap(disk, &writeHook{at: func(n int, op errorfs.Op) error {
		if n%2 == 0 { // TestRestoreOnFullDisk covers the even steps.
			return nil
		}
		percent := 50 * (n % 3)
		crashes = append(crashes,
			crash{fmt.Sprintf("step %d (%v %s), %d%% of what was not synced", n, op.Kind, op.Path, percent),
				disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})})
		return nil
	}})

	if _, err := Restore(singleMemberConfig(watched), bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}

	after := disk.CrashClone(vfs.CrashCloneCfg{RNG: rng})
	wantRestored(t, after, 5, "after the restore")

	whole := 0
	for _, c := range crashes {
		got, err := Restore(singleMemberConfig(c.disk), bytes.NewReader(backup))
		switch {
		case dfs.IsKind(err, dfs.AlreadyExists):
			whole++ // The restore had finished.
		case err != nil || got != index:
			t.Errorf("%s: second restore: index %d, want %d, %v", c.when, got, index, err)
			continue
		}
		wantRestored(t, c.disk, 5, c.when)
	}

	if whole == len(crashes) || len(crashes) < 10 {
		t.Errorf("of %d crashes %d came after the restore", len(crashes), whole)
	}
}

// TestInterruptedRestoreDoesNotStart checks that after a crash during a restore, Open either fails
// or recovers the complete backup.
func TestInterruptedRestoreDoesNotStart(t *testing.T) {
	testenv.Virtual(t, testInterruptedRestoreDoesNotStart)
}

func testInterruptedRestoreDoesNotStart(t *testing.T) {
	backup, _ := takeBackup(t, 5)
	disk := vfs.NewCrashableMem()
	rng := rand.New(rand.NewPCG(5, 6))
	refused := 0
	watched := errorfs.Wrap(disk, &writeHook{at: func(n int, op errorfs.Op) error {
		clone := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100 * (n % 2), RNG: rng})
		if names, _ := clone.List("/journal"); len(names) == 0 {
			return nil // The restore has not written anything yet.
		}

		c := singleMemberConfig(clone)
		sm := journaltest.NewRecorder(c.Host)
		j, err := Open(c, sm)
		if err != nil {
			refused++
			if refused%8 != 1 {
				return nil
			}
			if _, err := Restore(c, bytes.NewReader(backup)); err != nil {
				t.Errorf("step %d: restored again after a start: %v", n, err)
			}
			return nil
		}
		defer func() { _ = j.stop(nil) }()

		if got := sm.Entries(); len(got) != 5 {
			t.Errorf("step %d (%v %s): started with %d entries of 5", n, op.Kind, op.Path, len(got))
		}
		return nil
	}})

	if _, err := Restore(singleMemberConfig(watched), bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	if refused == 0 {
		t.Error("no crash left an incomplete restore")
	}
}
