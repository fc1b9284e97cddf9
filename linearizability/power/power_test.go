package power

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
)

// TestLose: what was synced stays, under whatever name, and the rest is as it was.
func TestLose(t *testing.T) {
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
		f, err := h.FS().OpenReadWrite(filepath.Join(dir, name), vfs.WriteCategoryUnspecified)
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
		must(Lose(notes))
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
	f = open("b") // a life that began without a loss
	write(f, "K", 0)
	must(f.Sync())
	write(f, "x", 1)
	must(f.Sync())
	want("b", "Kxpt by the kernel")

	h, err := NewHost(host.NewReal(), notes, &Faults{})
	must(err)
	f, err = h.FS().Create(filepath.Join(dir, "new"), vfs.WriteCategoryUnspecified)
	must(err)
	for range 2 { // one after the other
		_, err = f.Write([]byte("never synced"))
		must(err)
	}
	want("new", "")
}

// machine is a disk under test beside what it must hold: for each file what the kernel has, and what survives.
type machine struct {
	t             *testing.T
	rnd           *rand.Rand
	dir, notes    string
	disk          vfs.FS
	open          map[string]vfs.File
	kernel, saved map[string][]byte
}

// start begins a life on what is there.
func (m *machine) start() {
	m.t.Helper()
	h, err := NewHost(host.NewReal(), m.notes, &Faults{})
	if err != nil {
		m.t.Fatal(err)
	}
	m.disk, m.open = h.FS(), map[string]vfs.File{}
	for name, content := range m.kernel {
		m.saved[name] = slices.Clone(content)
	}
}

func (m *machine) file(name string) vfs.File {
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

func (m *machine) step() {
	m.t.Helper()
	name := string(rune('a' + m.rnd.IntN(3)))
	f, err := m.file(name), error(nil)
	switch m.rnd.IntN(8) {
	case 0:
		err = f.Sync()
		m.saved[name] = slices.Clone(m.kernel[name])
	case 1:
		err = f.SyncData()
		m.saved[name] = slices.Clone(m.kernel[name])
	case 2: // a second descriptor of the same file has the same notes
		delete(m.open, name)
		err = f.Close()
	default:
		text := bytes.Repeat([]byte{byte('A' + m.rnd.IntN(26))}, m.rnd.IntN(50))
		at := m.rnd.IntN(len(m.kernel[name]) + 20) // also behind the end, which leaves a hole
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

// die ends the life, with or without a loss of power.
func (m *machine) die(lose bool) {
	m.t.Helper()
	for _, f := range m.open {
		_ = f.Close()
	}
	want := m.kernel
	if lose {
		want = m.saved
		if err := Lose(m.notes); err != nil {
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

// TestLikeADisk: over lives of random writes and syncs, some of which end with the power, each file has what a disk would have.
func TestLikeADisk(t *testing.T) {
	for seed := range uint64(5) {
		dir := t.TempDir()
		m := &machine{
			t: t, rnd: rand.New(rand.NewPCG(seed, 1)), dir: dir, notes: filepath.Join(dir, "notes"), kernel: map[string][]byte{}, saved: map[string][]byte{},
		}
		for range 6 {
			m.start()
			for range 60 {
				m.step()
			}
			m.die(m.rnd.IntN(3) > 0)
		}
	}
}

// TestNotesStaySmall: notes of what was synced are dropped, so that a long life does not take the disk twice.
func TestNotesStaySmall(t *testing.T) {
	dir := t.TempDir()
	h, err := NewHost(host.NewReal(), filepath.Join(dir, "notes"), &Faults{})
	if err != nil {
		t.Fatal(err)
	}
	f, err := h.FS().Create(filepath.Join(dir, "f"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	page, most := make([]byte, 1<<20), int64(0)
	for range 3 * tidyBytes / len(page) {
		_, written := f.WriteAt(page, 0)
		if err := errors.Join(written, f.Sync()); err != nil {
			t.Fatal(err)
		}
		logs, _ := filepath.Glob(filepath.Join(dir, "notes", "*"+beforeSuffix))
		for _, log := range logs {
			if info, err := os.Stat(log); err == nil {
				most = max(most, info.Size())
			}
		}
	}
	if most > tidyBytes+2*int64(len(page)) {
		t.Errorf("the notes of one file took %d bytes", most)
	}
}

// TestFailedSync: what a disk refused to sync is lost with the power.
func TestFailedSync(t *testing.T) {
	n := &notes{dirty: true}
	refused := errors.New("the disk is broken")
	if err := n.synced(refused); !errors.Is(err, refused) || !n.dirty {
		t.Errorf("%v; the notes are kept: %t", err, n.dirty)
	}
}

// TestLoseTwice: without notes there is nothing to take, and a file whose second name is gone is told.
func TestLoseTwice(t *testing.T) {
	dir := t.TempDir()
	if err := Lose(filepath.Join(dir, "none")); err != nil {
		t.Error(err)
	}
	log := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, math.MaxUint64), 0) // it had no bytes
	if err := os.WriteFile(filepath.Join(dir, "7"+beforeSuffix), log, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Lose(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%v", err)
	}
}

// FuzzParse: whatever a dying process left in its notes, what is read lies within them, and belongs to a place in a file.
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
			t.Errorf("records beside %v", err)
		}
		total := 0
		for _, r := range records {
			total += headerBytes + len(r.old)
			if r.offset < 0 {
				t.Errorf("a record of %d", r.offset)
			}
		}
		if total > len(log) || size < 0 && size != -1 {
			t.Errorf("size %d, and %d bytes of records in %d", size, total, len(log))
		}
	})
}
