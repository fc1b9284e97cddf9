package powerloss

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/testenv"
)

// newFaultyHost returns a host, an open file on it, and a second mapping of its Faults, as the
// nemesis would have.
func newFaultyHost(t *testing.T) (Host, vfs.File, *Faults) {
	t.Helper()
	dir := t.TempDir()
	open := func() *Faults {
		f, err := OpenFaults(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		})
		return f
	}

	h, err := NewHost(host.NewReal(), filepath.Join(dir, UndoDir), open())
	if err != nil {
		t.Fatal(err)
	}

	file, err := disk.Of(h).Create(filepath.Join(dir, "log"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	return h, file, open()
}

// TestFullDisk checks that creates and writes fail with ENOSPC until Heal is called.
func TestFullDisk(t *testing.T) { testenv.Virtual(t, testFullDisk) }

func testFullDisk(t *testing.T) {
	h, file, faults := newFaultyHost(t)
	faults.Full.Store(true)

	_, create := disk.Of(h).Create(filepath.Join(t.TempDir(), "new"), vfs.WriteCategoryUnspecified)
	_, write := file.Write([]byte("lost"))
	_, writeAt := file.WriteAt([]byte("lost"), 0)
	for name, err := range map[string]error{"create": create, "write": write, "write at": writeAt} {
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if affected := faults.Heal(); affected != 3 {
		t.Errorf("%d calls affected, want 3", affected)
	}
	if _, err := file.Write([]byte("x")); err != nil {
		t.Errorf("healed: %v", err)
	}
	if info, err := file.Stat(); err != nil || info.Size() != 1 {
		t.Errorf("%v, %v; want only the byte written after Heal", info, err)
	}
}

// TestSlowDisk checks that Sync and SyncData are delayed until Heal is called.
func TestSlowDisk(t *testing.T) { testenv.Virtual(t, testSlowDisk) }

func testSlowDisk(t *testing.T) {
	const delay = 20 * time.Millisecond
	_, file, faults := newFaultyHost(t)
	faults.SyncDelayNs.Store(int64(delay))
	start := time.Now()
	if err := errors.Join(file.Sync(), file.SyncData()); err != nil {
		t.Fatal(err)
	}
	if took, affected := time.Since(start), faults.Heal(); took < 2*delay || affected != 2 {
		t.Errorf("two syncs took %v; %d calls affected", took, affected)
	}
	if err := file.Sync(); err != nil || faults.Heal() != 0 {
		t.Errorf("a sync failed or was delayed after Heal: %v", err)
	}
}

// TestClockJumps checks that the clock can be skewed in both directions and that Heal restores it.
func TestClockJumps(t *testing.T) { testenv.Virtual(t, testClockJumps) }

func testClockJumps(t *testing.T) {
	h, _, faults := newFaultyHost(t)
	ahead := func() time.Duration { return time.Until(h.Now()).Round(time.Hour) }
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		faults.SkewNs.Store(int64(jump))
		if ahead() != jump {
			t.Errorf("the clock is %v ahead, want %v", ahead(), jump)
		}
		faults.Heal()
		if ahead() != 0 {
			t.Errorf("the clock is %v ahead after Heal", ahead())
		}
	}
}
