package power

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
)

// afflicted gives a host with an open file, and its faults as a nemesis has them: by a mapping of its own.
func afflicted(t *testing.T) (Host, vfs.File, *Faults) {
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
	h, err := NewHost(host.NewReal(), filepath.Join(dir, Folder), open())
	if err != nil {
		t.Fatal(err)
	}
	file, err := h.FS().Create(filepath.Join(dir, "log"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	return h, file, open()
}

// TestFullDisk: nothing is made or written, with the kernel's error, until it is healed.
func TestFullDisk(t *testing.T) {
	h, file, faults := afflicted(t)
	faults.Full.Store(true)
	_, create := h.FS().Create(filepath.Join(t.TempDir(), "new"), vfs.WriteCategoryUnspecified)
	_, write := file.Write([]byte("lost"))
	_, writeAt := file.WriteAt([]byte("lost"), 0)
	for name, err := range map[string]error{"create": create, "write": write, "write at": writeAt} {
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if met := faults.Heal(); met != 3 {
		t.Errorf("it met %d calls, want 3", met)
	}
	if _, err := file.Write([]byte("x")); err != nil {
		t.Errorf("healed: %v", err)
	}
	if info, err := file.Stat(); err != nil || info.Size() != 1 {
		t.Errorf("%v, %v; want the one byte that had room", info, err)
	}
}

// TestSlowDisk: syncs of both kinds take the delay at least, and none does once it is healed.
func TestSlowDisk(t *testing.T) {
	const delay = 20 * time.Millisecond
	_, file, faults := afflicted(t)
	faults.SyncDelayNs.Store(int64(delay))
	began := time.Now()
	if err := errors.Join(file.Sync(), file.SyncData()); err != nil {
		t.Fatal(err)
	}
	if took, met := time.Since(began), faults.Heal(); took < 2*delay || met != 2 {
		t.Errorf("two syncs took %v, and %d were met", took, met)
	}
	if err := file.Sync(); err != nil || faults.Heal() != 0 {
		t.Errorf("healed, and a sync fails or is delayed: %v", err)
	}
}

// TestClockJumps both ways, and back to the right time.
func TestClockJumps(t *testing.T) {
	h, _, faults := afflicted(t)
	ahead := func() time.Duration { return time.Until(h.Now()).Round(time.Hour) }
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		if faults.SkewNs.Store(int64(jump)); ahead() != jump {
			t.Errorf("the clock is %v ahead, want %v", ahead(), jump)
		}
		if faults.Heal(); ahead() != 0 {
			t.Errorf("healed, and %v ahead", ahead())
		}
	}
}
