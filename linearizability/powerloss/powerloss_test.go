package powerloss

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/testenv"
)

// TestRollback checks that synced writes survive, even after a rename, and that unsynced writes are
// undone.
func TestRollback(t *testing.T) { testenv.Virtual(t, testRollback) }

func testRollback(t *testing.T) {
	dir := t.TempDir()
	notes := filepath.Join(dir, "notes")

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	open := func(name string) vfs.File {
		t.Helper()
		h, err := NewHost(host.NewReal(), notes, &Faults{})
		must(err)
		f, err := disk.Of(h).OpenReadWrite(filepath.Join(dir, name), vfs.WriteCategoryUnspecified)
		must(err)
		return f
	}

	write := func(f vfs.File, text string, at int64) {
		t.Helper()
		_, err := f.WriteAt([]byte(text), at)
		must(err)
	}

	want := func(name, text string) {
		t.Helper()
		must(Rollback(notes))
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || string(got) != text {
			t.Errorf("%q, %v; want %q", got, err, text)
		}
	}

	f := open("a")
	write(f, "synced", 0)
	must(f.SyncData())
	write(f, "SYN", 0)
	write(f, "lost and long", 2)
	must(os.Rename(filepath.Join(dir, "a"), filepath.Join(dir, "b")))
	want("b", "synced")

	f = open("b")
	write(f, "kept by the kernel", 0)
	must(f.Close())
	f = open("b") // a restart without power loss
	write(f, "K", 0)
	must(f.Sync())
	write(f, "x", 1)
	must(f.Sync())
	want("b", "Kxpt by the kernel")

	h, err := NewHost(host.NewReal(), notes, &Faults{})
	must(err)
	f, err = disk.Of(h).Create(filepath.Join(dir, "new"), vfs.WriteCategoryUnspecified)
	must(err)
	for range 2 { // sequential writes
		_, err = f.Write([]byte("never synced"))
		must(err)
	}
	want("new", "")
}

// diskModel runs random operations on a Disk, and tracks each file's expected contents in the page
// cache (kernel) and on stable storage (saved).
type diskModel struct {
	t             *testing.T
	rnd           *rand.Rand
	dir, undoDir  string
	disk          vfs.FS
	open          map[string]vfs.File
	kernel, saved map[string][]byte
}

// start simulates a process start on the existing files.
func (m *diskModel) start() {
	m.t.Helper()
	h, err := NewHost(host.NewReal(), m.undoDir, &Faults{})
	if err != nil {
		m.t.Fatal(err)
	}
	m.disk = disk.Of(h)
	m.open = map[string]vfs.File{}
	for name, content := range m.kernel {
		m.saved[name] = slices.Clone(content)
	}
}

func (m *diskModel) file(name string) vfs.File {
	m.t.Helper()
	if m.open[name] == nil {
		f, err := m.disk.OpenReadWrite(filepath.Join(m.dir, name), vfs.WriteCategoryUnspecified)
		if err != nil {
			m.t.Fatal(err)
		}
		m.open[name] = f
	}
	return m.open[name]
}

func (m *diskModel) step() {
	m.t.Helper()
	name := string(rune('a' + m.rnd.IntN(3)))
	f := m.file(name)
	err := error(nil)
	switch m.rnd.IntN(8) {
	case 0:
		err = f.Sync()
		m.saved[name] = slices.Clone(m.kernel[name])
	case 1:
		err = f.SyncData()
		m.saved[name] = slices.Clone(m.kernel[name])
	case 2: // reopening a file must reuse its undo log
		delete(m.open, name)
		err = f.Close()
	default:
		text := bytes.Repeat([]byte{byte('A' + m.rnd.IntN(26))}, m.rnd.IntN(50))
		at := m.rnd.IntN(len(m.kernel[name]) + 20) // may be past the end, which leaves a hole
		_, err = f.WriteAt(text, int64(at))
		if now := m.kernel[name]; len(text) > 0 {
			now = append(now, make([]byte, max(0, at+len(text)-len(now)))...)
			copy(now[at:], text)
			m.kernel[name] = now
		}
	}

	if err != nil {
		m.t.Fatal(err)
	}
}

// crash simulates a process exit, with power loss if lose is set, and checks the files.
func (m *diskModel) crash(lose bool) {
	m.t.Helper()
	for _, f := range m.open {
		_ = f.Close()
	}

	want := m.kernel
	if lose {
		want = m.saved
		if err := Rollback(m.undoDir); err != nil {
			m.t.Fatal(err)
		}
	}

	for name := range m.kernel {
		got, err := os.ReadFile(filepath.Join(m.dir, name))
		if err != nil || !bytes.Equal(got, want[name]) {
			m.t.Fatalf("%s (power lost: %t): %q, %v; want %q", name, lose, got, err, want[name])
		}
		m.kernel[name] = slices.Clone(got)
	}
}

// TestRandomCrashes checks file contents against a model, across random writes, syncs, restarts and
// power losses.
func TestRandomCrashes(t *testing.T) { testenv.Virtual(t, testRandomCrashes) }

func testRandomCrashes(t *testing.T) {
	for seed := range uint64(5) {
		dir := t.TempDir()
		m := &diskModel{
			t: t, rnd: rand.New(rand.NewPCG(seed, 1)), dir: dir, undoDir: filepath.Join(dir, "notes"),
			kernel: map[string][]byte{}, saved: map[string][]byte{},
		}
		for range 6 {
			m.start()
			for range 60 {
				m.step()
			}
			m.crash(m.rnd.IntN(3) > 0)
		}
	}
}

// TestUndoLogIsBounded checks that syncs truncate the undo log.
func TestUndoLogIsBounded(t *testing.T) { testenv.Virtual(t, testUndoLogIsBounded) }

func testUndoLogIsBounded(t *testing.T) {
	dir := t.TempDir()
	h, err := NewHost(host.NewReal(), filepath.Join(dir, "notes"), &Faults{})
	if err != nil {
		t.Fatal(err)
	}

	f, err := disk.Of(h).Create(filepath.Join(dir, "f"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	page, maximum := make([]byte, 1<<20), int64(0)
	for range 3 * maxUndoBytes / len(page) {
		_, written := f.WriteAt(page, 0)
		if err := errors.Join(written, f.Sync()); err != nil {
			t.Fatal(err)
		}
		logs, _ := filepath.Glob(filepath.Join(dir, "notes", "*"+undoSuffix))
		for _, log := range logs {
			if info, err := os.Stat(log); err == nil {
				maximum = max(maximum, info.Size())
			}
		}
	}

	if maximum > maxUndoBytes+2*int64(len(page)) {
		t.Errorf("the undo log grew to %d bytes", maximum)
	}
}

// TestFailedSync checks that a failed sync keeps the undo records.
func TestFailedSync(t *testing.T) {
	n := &undoLog{dirty: true}
	refused := errors.New("the disk is broken")
	if err := n.synced(refused); !errors.Is(err, refused) || !n.dirty {
		t.Errorf("%v; undo records kept: %t", err, n.dirty)
	}
}

// TestRollbackMissingFiles checks that a missing undo directory is ignored, and that a missing hard
// link is an error.
func TestRollbackMissingFiles(t *testing.T) {
	dir := t.TempDir()
	if err := Rollback(filepath.Join(dir, "none")); err != nil {
		t.Error(err)
	}

	// A size record for an empty file.
	log := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, math.MaxUint64), 0)
	if err := os.WriteFile(filepath.Join(dir, "7"+undoSuffix), log, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Rollback(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%v", err)
	}
}

// FuzzParse checks that parse returns only records that fit in the log and have valid offsets.
func FuzzParse(f *testing.F) {
	record := func(offset, length int64, old string) []byte {
		b := binary.LittleEndian.AppendUint64(nil, uint64(offset))
		return append(binary.LittleEndian.AppendUint64(b, uint64(length)), old...)
	}
	whole := slices.Concat(record(sizeRecord, 5, ""), record(0, 3, "old"), record(2, 1, "d"))
	f.Add(whole)
	f.Add(whole[:len(whole)-1])
	f.Add(record(0, -5, "x"))
	f.Add(record(-7, 1, "x"))

	f.Fuzz(func(t *testing.T, log []byte) {
		size, records, err := parse(log)
		if err != nil && records != nil {
			t.Errorf("parse returned records together with error %v", err)
		}

		total := 0
		for _, r := range records {
			total += headerBytes + len(r.old)
			if r.offset < 0 {
				t.Errorf("a record of %d", r.offset)
			}
		}

		if total > len(log) || (size < 0 && size != -1) {
			t.Errorf("size %d, and %d bytes of records in %d", size, total, len(log))
		}
	})
}
