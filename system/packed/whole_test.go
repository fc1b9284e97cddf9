package packed_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
)

// FuzzReadWhole checks that a change of any byte of a record, and any truncation, is detected.
func FuzzReadWhole(f *testing.F) {
	data := bytes.Repeat([]byte("0123456"), 10_000)
	r := packed.Record{File: dfs.FileVersion{Inode: 7, Version: 2}, Length: int64(len(data))}
	file, err := os.Create(filepath.Join(f.TempDir(), "segment"))
	if err != nil {
		f.Fatal(err)
	}
	if err := errors.Join(r.Write(file, data), file.Close()); err != nil {
		f.Fatal(err)
	}

	intact, err := os.ReadFile(file.Name())
	got := make([]byte, len(data))
	if err := errors.Join(err, r.ReadWhole(bytes.NewReader(intact), got)); err != nil || !bytes.Equal(got, data) {
		f.Fatalf("cannot read the intact record: %v", err)
	}

	for _, at := range []uint{0, 8, 12, 16, 20, 100, 69_000} {
		f.Add(at)
	}

	f.Fuzz(func(t *testing.T, at uint) {
		at %= uint(len(intact))
		damaged := bytes.Clone(intact)
		damaged[at]++
		for _, segment := range [][]byte{damaged, intact[:at]} {
			if err := r.ReadWhole(bytes.NewReader(segment), got); !errors.Is(err, packed.ErrMismatch) {
				t.Errorf("damage at %d: got %v, want ErrMismatch", at, err)
			}
		}
	})
}
