package inodestore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// heapBytes returns a state file with the given body and a valid checksum.
func heapBytes(t testing.TB, index uint64, body func(w *checksumWriter)) []byte {
	t.Helper()
	var b bytes.Buffer
	w := newChecksumWriter(&b)
	w.raw([]byte(heapMagic))
	w.raw(binary.BigEndian.AppendUint64(nil, index))
	body(w)
	if err := w.finish(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestHeapFileRefuses checks that malformed files are rejected, with or without a valid checksum,
// and that the error names an undecodable inode.
func TestHeapFileRefuses(t *testing.T) {
	record := AppendInode(nil, typicalFile())
	end := func(w *checksumWriter) { w.raw([]byte{0}) }
	file := func(w *checksumWriter) { w.entry(inodeKey(nil, 1, "report"), record) }
	for name, c := range map[string]struct {
		body    []func(w *checksumWriter)
		wantErr string
	}{
		"no end":             {[]func(*checksumWriter){file}, "damaged"},
		"nothing at all":     {nil, "damaged"},
		"data after the end": {[]func(*checksumWriter){file, end, file}, "damaged"},
		"two ends":           {[]func(*checksumWriter){end, end}, "damaged"},
		"a key without a value": {[]func(*checksumWriter){func(w *checksumWriter) {
			w.raw([]byte{2, 's', 'x'})
		}}, "damaged"},
		"a key beyond the file": {[]func(*checksumWriter){func(w *checksumWriter) {
			w.raw([]byte{200, 1, 's'})
		}, end}, "damaged"},
		"a key without a parent": {[]func(*checksumWriter){func(w *checksumWriter) {
			w.entry([]byte{prefixInode, 0, 0, 1}, record)
		}, end}, "a key of 4 bytes"},
		"half an inode": {[]func(*checksumWriter){func(w *checksumWriter) {
			w.entry(inodeKey(nil, 1, "report"), record[:5])
		}, end}, "report"},
		"an inode of a newer build": {[]func(*checksumWriter){func(w *checksumWriter) {
			w.entry(inodeKey(nil, 1, "report"), binary.AppendUvarint(nil, knownBits+1))
		}, end}, "unknown field"},
	} {
		_, _, err := parseHeapFile(heapBytes(t, 7, func(w *checksumWriter) {
			for _, part := range c.body {
				part(w)
			}
		}))
		if err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v, want %q", name, err, c.wantErr)
		}
	}

	whole := heapBytes(t, 7, func(w *checksumWriter) { file(w); w.entry([]byte("s1"), nil); end(w) })
	if index, state, err := parseHeapFile(whole); err != nil || index != 7 || state.inodes.Len() != 1 ||
		state.records.Len() != 1 {
		t.Fatalf("a whole file: index %d, %v", index, err)
	}

	for at := range whole { // Flip a bit in each byte, and truncate at each offset.
		changed := bytes.Clone(whole)
		changed[at] ^= 0x40
		for what, data := range map[string][]byte{"changed": changed, "cut": whole[:at]} {
			if _, _, err := parseHeapFile(data); !errors.Is(err, errHeapFile) {
				t.Fatalf("%s at byte %d of %d: %v", what, at, len(whole), err)
			}
		}
	}
}

// TestHeapFileIsCanonical checks that equal states produce identical files regardless of write
// order, and that a file round-trips.
func TestHeapFileIsCanonical(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	var effects []heapEffect
	for i := range 300 {
		n := defaults(dfs.FileType(i % 2))
		fill(rng, &n)

		// Some parent IDs have the top bit set.
		n.Parent = dfs.InodeID(rng.Uint64() >> rng.IntN(64))
		n.Name = fmt.Sprint(i)

		effects = append(effects, heapEffect{inode: &n},
			heapEffect{
				record: heapRecord{
					key: string(recordKey(nil, TableSession, fmt.Append(nil, i))), value: make([]byte, i%3),
				},
			})
	}

	s := &heapStore{fs: fileSystem{vfs.NewMem()}}
	var files [2][]byte
	var states [2]heapState
	for i := range files {
		states[i] = newHeapState()
		for k := range effects {
			states[i].apply(&effects[k])
		}

		if err := s.writeFile("/f", 42, states[i]); err != nil {
			t.Fatal(err)
		}

		var err error
		files[i], err = s.fs.readFile("/f")
		if err != nil {
			t.Fatal(err)
		}
		rng.Shuffle(len(effects), func(a, b int) { effects[a], effects[b] = effects[b], effects[a] })
	}

	if !bytes.Equal(files[0], files[1]) {
		t.Error("the order of the effects shows in the file")
	}

	index, got, err := parseHeapFile(files[0])
	if err != nil || index != 42 {
		t.Fatalf("index %d: %v", index, err)
	}
	if !reflect.DeepEqual(got.inodes.Items(), states[0].inodes.Items()) ||
		!reflect.DeepEqual(got.records.Items(), states[0].records.Items()) {
		t.Error("what is read is not what was written")
	}
}

// TestKeyOrder checks that Pebble keys sort like the B-tree, and that a directory's key range holds
// exactly its entries, even at byte boundaries.
func TestKeyOrder(t *testing.T) {
	less := newHeapState().inodes.Less
	parents := []dfs.InodeID{0, 1, 0xfe, 0xff, 0x100, 0xffff, 1<<63 - 1, 1 << 63, 1<<64 - 2, 1<<64 - 1}
	names := []string{"", "\x00", "a", "a\x00", "a\xff", "aa", "b", "\xff", "\xff\xff"}
	var all []*Inode
	for _, parent := range parents {
		for _, name := range names {
			all = append(all, &Inode{Parent: parent, Name: name})
		}
	}

	for _, a := range all {
		key := string(inodeKey(nil, a.Parent, a.Name))
		first := inodeKey(nil, a.Parent, "")
		for _, b := range all {
			other := string(inodeKey(nil, b.Parent, b.Name))
			if less(a, b) != (key < other) {
				t.Errorf("%d/%q and %d/%q sort as %x and %x", a.Parent, a.Name, b.Parent, b.Name, key, other)
			}
			if within := other >= string(first) && other < string(prefixEnd(first)); within != (a.Parent == b.Parent) {
				t.Errorf("%d/%q is in the range of directory %d: %t", b.Parent, b.Name, a.Parent, within)
			}
		}

		if record := string(recordKey(nil, TableIntent, []byte(a.Name))); record >= string(first) &&
			record < string(prefixEnd(first)) {
			t.Errorf("record %q is in the range of directory %d", a.Name, a.Parent)
		}
	}
}

// fullAfter is a writer that accepts capacity bytes and then fails, with a different error each
// time.
type fullAfter struct{ capacity, refusals int }

func (f *fullAfter) Write(p []byte) (int, error) {
	f.capacity -= len(p)
	if f.capacity < 0 {
		f.refusals++
		return 0, fmt.Errorf("refusal %d", f.refusals)
	}
	return len(p), nil
}

// TestChecksumWriterKeepsFirstError checks that the writer returns its first error and stops
// writing.
func TestChecksumWriterKeepsFirstError(t *testing.T) {
	for _, capacity := range []int{0, 2 << 20, 5 << 20} { // Fail in the middle, and in the final flush.
		f := &fullAfter{capacity: capacity}
		w := newChecksumWriter(f)
		for range 5 {
			w.entry([]byte("k"), make([]byte, 1<<20))
		}
		if err := w.finish(); err == nil || err.Error() != "refusal 1" || f.refusals != 1 {
			t.Errorf("capacity %d: %v after %d failures", capacity, err, f.refusals)
		}
	}
}
