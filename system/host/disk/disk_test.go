package disk

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// limitedFile fails writes beyond a given size.
type limitedFile struct {
	vfs.File
	size   int
	writes int
}

func (f *limitedFile) WriteAt(p []byte, offset int64) (int, error) {
	f.writes++
	if int(offset)+len(p) > f.size {
		n, _ := f.File.WriteAt(p[:max(f.size-int(offset), 0)], offset)
		return n, errors.New("full")
	}
	return f.File.WriteAt(p, offset)
}

// TestWriteAtInPieces checks that split writes store the right bytes, and that a short write
// returns the right count.
func TestWriteAtInPieces(t *testing.T) {
	content := make([]byte, 3*writePieceBytes+5)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(content)

	for _, test := range []struct {
		length, offset, room, n, writes int
	}{
		{0, 5, 1 << 30, 0, 1}, {1, 0, 1 << 30, 1, 1}, {writePieceBytes, 7, 1 << 30, writePieceBytes, 1},
		{writePieceBytes + 1, 4096, 1 << 30, writePieceBytes + 1, 2},
		{len(content), 3, 1 << 30, len(content), 4}, {len(content), 0, writePieceBytes + 9, writePieceBytes + 9, 2},
		{len(content), 0, 0, 0, 1},
	} {
		path := filepath.Join(t.TempDir(), "f")
		file, err := Real.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}

		cut := &limitedFile{File: file.(*diskFile).File, size: test.room}
		n, err := (&diskFile{File: cut}).WriteAt(content[:test.length], int64(test.offset))
		if n != test.n || (err == nil) != (test.n == test.length) || cut.writes != test.writes {
			t.Errorf("%+v: wrote %d bytes in %d calls, %v", test, n, cut.writes, err)
		}

		if err := file.Close(); err != nil {
			t.Fatal(err)
		}

		want := append(make([]byte, test.offset), content[:test.n]...)
		if got, err := os.ReadFile(path); err != nil || (test.n > 0 && !bytes.Equal(got, want)) {
			t.Errorf("%+v: the file has %d bytes, want %d, %v", test, len(got), len(want), err)
		}
	}
}

// TestGuard checks that Guard calls nest on one descriptor, and that Guard fails on another
// descriptor until all of them are undone.
func TestGuard(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	open := func() Guarder {
		f, err := Real.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f.(Guarder)
	}

	one, other := open(), open()
	for range 2 {
		if !one.Guard() || other.Guard() {
			t.Error("want exactly the first descriptor to hold the guard")
		}
	}

	one.Unguard()
	if other.Guard() {
		t.Error("the first Unguard released both guards")
	}

	one.Unguard()
	if !other.Guard() || one.Guard() {
		t.Error("the file cannot be guarded after its release")
	}
}
