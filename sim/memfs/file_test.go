package memfs

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/workloads/content"
)

// create creates a file with the given data and returns it open.
func create(t *testing.T, fs *FS, name string, data []byte) vfs.File {
	t.Helper()
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(data); err != nil {
		t.Fatal(err)
	}
	return f
}

// readAll returns the contents of an existing file.
func readAll(t *testing.T, fs *FS, name string) []byte {
	t.Helper()
	f, err := fs.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	data, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestPackingPreservesCorruption checks that a file with one flipped bit reads back with that bit
// still flipped. Otherwise the compact encoding would hide bit rot and bugs that write wrong bytes.
func TestPackingPreservesCorruption(t *testing.T) {
	fs := New()
	for _, size := range []int{7, 8, 9, maxSparseBytes, maxSparseBytes + 1} {
		for at := range size {
			data := content.Of("/f", 0).Bytes(size)
			data[at] ^= 1 << (at % 8)
			create(t, fs, "f", data)
			if !bytes.Equal(readAll(t, fs, "f"), data) {
				t.Fatalf("byte %d of %d", at, size)
			}
		}
	}
}

// FuzzWrites checks that two writes to a node have the same result as on a byte slice, in every
// encoding.
func FuzzWrites(f *testing.F) {
	generated := content.Of("/f", 0).Bytes(100)
	f.Add(generated, uint16(0), generated[:50], uint16(0))
	f.Add(generated, uint16(8), []byte{0}, uint16(9))
	f.Add([]byte{1}, uint16(maxSparseBytes-1), []byte{2}, uint16(maxSparseBytes))

	f.Fuzz(func(t *testing.T, a []byte, atA uint16, b []byte, atB uint16) {
		var n node
		n.write(a, int(atA))
		n.write(b, int(atB))
		want := make([]byte, max(int(atA)+len(a), int(atB)+len(b)))
		copy(want[atA:], a)
		copy(want[atB:], b)
		got := bytes.Repeat([]byte{0xff}, n.size())
		n.read(got[:atB], 0)
		n.read(got[atB:], int(atB))
		if !bytes.Equal(got, want) {
			t.Errorf("%x, want %x", got, want)
		}
	})
}

// TestOpenFileOutlivesItsName checks that an open file stays readable after it is replaced and
// removed, as workers require during eviction.
func TestOpenFileOutlivesItsName(t *testing.T) {
	fs := New()
	old := create(t, fs, "f", []byte("former"))
	create(t, fs, "f", []byte("new"))
	if err := fs.Remove("f"); err != nil {
		t.Fatal(err)
	}

	info, err := old.Stat()
	if err != nil {
		t.Fatal(err)
	}

	got := make([]byte, info.Size())
	if _, err := old.ReadAt(got, 0); err != nil || string(got) != "former" {
		t.Errorf("%q, %v", got, err)
	}
}

// TestReuseForWrite checks that ReuseForWrite renames the file and keeps the bytes that are not
// overwritten.
func TestReuseForWrite(t *testing.T) {
	fs := New()
	create(t, fs, "old", []byte("abcdef"))
	f, err := fs.ReuseForWrite("old", "new", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := f.Write([]byte("XY")); err != nil {
		t.Fatal(err)
	}
	if got := readAll(t, fs, "new"); string(got) != "XYcdef" {
		t.Errorf("it has %q", got)
	}
	if _, err := fs.ReuseForWrite("old", "other", vfs.WriteCategoryUnspecified); err == nil {
		t.Error("the old name still exists")
	}
}

// TestListIsSorted checks that List returns sorted names, which determinism depends on.
func TestListIsSorted(t *testing.T) {
	fs := New()
	for _, name := range "qwertzuiopasdfghjkl" {
		create(t, fs, string(name), nil)
	}
	if names, err := fs.List(""); err != nil || len(names) != 19 || !slices.IsSorted(names) {
		t.Errorf("%q, %v", names, err)
	}
}

// TestClosedFilePanics checks that using a closed file panics.
func TestClosedFilePanics(t *testing.T) {
	for name, use := range map[string]func(vfs.File){
		"close": func(f vfs.File) { _ = f.Close() },
		"read":  func(f vfs.File) { _, _ = f.Read(make([]byte, 1)) },
		"write": func(f vfs.File) { _, _ = f.Write([]byte{1}) },
		"sync":  func(f vfs.File) { _ = f.Sync() },
	} {
		t.Run(name, func(t *testing.T) {
			f := create(t, New(), "f", nil)
			_ = f.Close()
			defer func() {
				if recover() == nil {
					t.Error("no panic")
				}
			}()
			use(f)
		})
	}
}
