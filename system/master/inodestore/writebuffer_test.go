package inodestore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestWriteSetIsAMap checks a writeSet against a map through growth, overwrites, deletions, empty
// values and reuse.
func TestWriteSetIsAMap(t *testing.T) {
	var s writeSet
	r := rand.New(rand.NewPCG(1, 2))
	for _, keys := range []int{1, 3000, 3000, 5, 200} {
		want := map[string][]byte{}
		for range 3 * keys {
			key := fmt.Sprint(r.IntN(keys))
			value := [][]byte{nil, {}, fmt.Append(nil, r.Int())}[r.IntN(3)]
			s.set([]byte(key), value, value == nil)
			want[key] = value
		}

		for i := range keys + 10 {
			value, known := want[fmt.Sprint(i)]
			if got, written := s.get(fmt.Append(nil, i)); written != known || !bytes.Equal(got, value) ||
				(got == nil) != (value == nil) {
				t.Fatalf("key %d is %#v, %v; want %#v, %v", i, got, written, value, known)
			}
		}

		var order []string
		for _, w := range s.sorted(nil) {
			order = append(order, string(s.keyOf(w)))
		}

		if !slices.Equal(order, slices.Sorted(maps.Keys(want))) {
			t.Fatalf("%d keys are not sorted, or not there once each", keys)
		}
		s.reset()
	}
}

// stamp applies an entry of about 10 KiB whose record values all begin with index.
func stamp(t *testing.T, s Store, index uint64) {
	t.Helper()
	value := append(binary.BigEndian.AppendUint64(nil, index), make([]byte, 100)...)
	err := s.Apply(index, func(b Batch) {
		for key := range byte(100) {
			b.PutRecord(TableJob, []byte{key}, value)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// TestReadersDuringDrains checks that while the write buffer is being moved to Pebble, a lookup
// never returns a stale value and a scan never sees part of a journal entry.
func TestReadersDuringDrains(t *testing.T) { testenv.Virtual(t, testReadersDuringDrains) }

func testReadersDuringDrains(t *testing.T) {
	const last = 2000
	s := openMem(t, vfs.NewMem())
	defer s.Close()

	stamp(t, s, 1)
	var readers sync.WaitGroup
	readers.Go(func() {
		for applied := uint64(1); applied < last && !t.Failed(); applied = s.AppliedIndex() {
			if value, err := s.Record(TableJob, []byte{99}); len(value) == 0 ||
				binary.BigEndian.Uint64(value) < applied {
				t.Errorf("after entry %d a lookup gave %.8x, %v", applied, value, err)
			}
		}
	})

	readers.Go(func() {
		for applied := uint64(1); applied < last/2 && !t.Failed(); applied = s.AppliedIndex() {
			var seen []uint64
			err := s.Records(TableJob, nil, nil, func(_, value []byte) bool {
				seen = append(seen, binary.BigEndian.Uint64(value))
				return true
			})
			if len(seen) != 100 || seen[0] < applied || len(slices.Compact(seen)) != 1 {
				t.Errorf("after entry %d a scan gave %v, %v", applied, seen, err)
			}
		}
	})

	for index := uint64(2); index <= last; index++ {
		stamp(t, s, index)
	}
	readers.Wait()
}

// deferringHost collects goroutines for the test to run, instead of starting them.
type deferringHost struct {
	memHost
	goroutines []func()
}

func (h *deferringHost) Go(_ string, task func()) { h.goroutines = append(h.goroutines, task) }

// TestLateDrain delays the goroutine that moves the write buffer to Pebble. It checks that the
// buffer stays bounded, that Close loses nothing, and that the goroutine is harmless if it runs
// after Close.
func TestLateDrain(t *testing.T) { testenv.Virtual(t, testLateDrain) }

func testLateDrain(t *testing.T) {
	const last = 350
	h := &deferringHost{memHost: memHost{host.NewReal(), vfs.NewMem()}}
	s, err := OpenPebble(h, "/s", Options{})
	if err != nil {
		t.Fatal(err)
	}

	for index := uint64(1); index <= last; index++ {
		stamp(t, s, index)
		if held := len(s.(*pebbleStore).current.Load().buffer.filling.data); held >= bufferLimitBytes {
			t.Fatalf("the buffer holds %d bytes", held)
		}
	}

	if err := s.Close(); err != nil || len(h.goroutines) != 1 {
		t.Fatalf("closed with %v and %d goroutines, want one", err, len(h.goroutines))
	}

	h.goroutines[0]()
	again := openMem(t, h.fs)
	defer again.Close()

	if got := again.AppliedIndex(); got != last {
		t.Errorf("reopened at %d, want %d", got, last)
	}
}

// TestFailedDrain checks that after the write buffer fails to write to Pebble, the buffered writes
// stay readable and new writes are rejected.
func TestFailedDrain(t *testing.T) { testenv.Virtual(t, testFailedDrain) }

func testFailedDrain(t *testing.T) {
	fs := vfs.NewMem()
	s := openMem(t, fs)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	db, err := pebble.Open(s.generationDir(firstGeneration),
		&pebble.Options{FS: fs, ReadOnly: true, Logger: silentLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	var b writeBuffer
	var l writeList
	l.add([]byte("key"), []byte("value"), false)
	if _, err := b.add(&l); err != nil {
		t.Fatal(err)
	}
	if first, again := b.drain(db), b.drain(db); first == nil || again == nil {
		t.Error("a drain into a read-only database succeeded")
	}
	if _, err := b.add(&l); err == nil {
		t.Error("writes were accepted after a failed drain")
	}
	if got, _ := b.get([]byte("key")); string(got) != "value" {
		t.Errorf("read %q", got)
	}
}

// TestScansDrainOnlyTheirRange checks that a scan moves the write buffer to Pebble only if the
// buffer has keys of the scanned directory or table.
func TestScansDrainOnlyTheirRange(t *testing.T) { testenv.Virtual(t, testScansDrainOnlyTheirRange) }

func testScansDrainOnlyTheirRange(t *testing.T) {
	s := openMem(t, vfs.NewMem())
	defer s.Close()

	if err := s.Apply(1, func(b Batch) { b.PutInode(&Inode{Parent: 2, Name: "a"}) }); err != nil {
		t.Fatal(err)
	}

	found := 0
	count := func(*Inode) bool { found++; return true }
	err := errors.Join(s.List(3, "", count), s.Records(TablePin, nil, nil, func(_, _ []byte) bool { return true }))
	if err != nil || len(s.current.Load().buffer.filling.writes) == 0 {
		t.Errorf("scans of other things drained the buffer: %v", err)
	}

	if err := s.List(2, "", count); err != nil || found != 1 {
		t.Errorf("found %d entries, %v", found, err)
	}
}

// TestCrashesDuringDrains crashes while writes move from the write buffer to Pebble and to disk. It
// checks that the store recovers to the end of a journal entry at or after FlushedIndex, and that a
// checkpoint includes buffered writes.
func TestCrashesDuringDrains(t *testing.T) { testenv.Virtual(t, testCrashesDuringDrains) }

func testCrashesDuringDrains(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s, err := OpenPebble(memHost{host.NewReal(), fs}, "/s", Options{MemTableBytes: 64 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	whole := func(s Store, minIndex uint64) {
		t.Helper()
		at := s.AppliedIndex()
		stamped := 0
		err := s.Records(TableJob, nil, nil, func(_, value []byte) bool {
			if binary.BigEndian.Uint64(value) == at {
				stamped++
			}
			return true
		})
		if err != nil || at < minIndex || (at > 0 && stamped != 100) {
			t.Fatalf("at entry %d, want %d or later, with %d of its 100 records: %v", at, minIndex, stamped, err)
		}
	}

	const last = 1001
	for index := uint64(1); index <= last; index++ {
		stamp(t, s, index)
		if index%97 == 0 {
			flushed := s.FlushedIndex()
			crashed := openMem(t, fs.CrashClone(vfs.CrashCloneCfg{}))
			whole(crashed, flushed)
			_ = crashed.Close()
		}
	}

	if _, err := s.Checkpoint("/checkpoint"); err != nil {
		t.Fatal(err)
	}

	stamp(t, s, last+1) // This entry is still in the write buffer, and Replace must discard it.
	if err := s.Replace("/checkpoint"); err != nil {
		t.Fatal(err)
	}
	whole(s, last)
}
