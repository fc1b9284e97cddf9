package memfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/workloads/content"
)

// dump returns the names and contents of the tree at name as text.
func dump(t *testing.T, fs vfs.FS, name string) string {
	info, err := fs.Stat(name)
	if err != nil {
		t.Fatal(err)
	}

	out := fmt.Sprintln(info.Name(), info.Mode(), info.Size())
	if !info.IsDir() {
		f, _ := fs.Open(name)
		defer f.Close()
		data, err := io.ReadAll(f)
		return out + fmt.Sprintln(string(data), err)
	}

	names, _ := fs.List(name)
	slices.Sort(names)

	for _, child := range names {
		out += dump(t, fs, fs.PathJoin(name, child))
	}
	return out + "end\n"
}

// useFile performs a few random operations on f, closes it, and returns their results as text.
func useFile(rng *rand.Rand, f vfs.File) (seen string) {
	defer f.Close()
	for range rng.IntN(4) {
		p := content.ID(rng.Uint64()).Bytes(1 + rng.IntN(1<<rng.IntN(13)))
		at := rng.Int64N(1 << rng.IntN(12))
		if rng.IntN(2) == 0 {
			p[rng.IntN(len(p))] ^= 1
		}

		var n int
		var err error
		switch rng.IntN(4) {
		case 0:
			n, err = f.Write(p)
		case 1:
			n, err = f.WriteAt(p, at)
		case 2:
			n, err = f.ReadAt(p, at)
			seen += string(p)
		default:
			err = f.SyncData()
		}
		seen += fmt.Sprintln(n, err == nil, errors.Is(err, io.EOF))
	}
	return seen
}

// step performs one random operation.
func step(rng *rand.Rand, fs vfs.FS) (seen string, err error) {
	dirs := []string{"/", "d", "/d/e", "a"}
	dir := dirs[rng.IntN(len(dirs))]
	name := dir + "/" + string(rune('a'+rng.IntN(3)))
	other := string(rune('b' + rng.IntN(2)))
	var f vfs.File
	switch rng.IntN(12) {
	case 0:
		err = fs.MkdirAll(dir, 0o755)
	case 1:
		err = fs.Remove(name)
	case 2:
		err = fs.RemoveAll(name)
	case 3:
		err = fs.Rename(name, other)
	case 4:
		err = fs.Link(name, other)
	case 5:
		f, err = fs.Create(name, "")
	case 6:
		f, err = fs.Open(name)
	case 7, 8, 9:
		f, err = fs.OpenDir(dir)
	default:
		f, err = fs.OpenReadWrite(name, "")
	}

	if f == nil {
		return "", err
	}
	return useFile(rng, f), nil
}

// TestMatchesPebble checks that random operations and crashes give the same results as on Pebble's
// MemFS.
func TestMatchesPebble(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	for seed := range uint64(100) {
		ours := New()
		theirs := vfs.NewCrashableMem()
		a, b := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 1))
		for i := 1; i <= 200; i++ {
			got, err := step(a, ours)
			want, wantErr := step(b, theirs)
			if got != want || (err == nil) != (wantErr == nil) || os.IsNotExist(err) != os.IsNotExist(wantErr) {
				t.Fatalf("seed %d, step %d: %q, %v; want %q, %v", seed, i, got, err, want, wantErr)
			}

			if i%50 == 0 {
				ours = ours.Synced()
				theirs = theirs.CrashClone(vfs.CrashCloneCfg{})
			}
			if dump(t, ours, "/") != dump(t, theirs, "/") {
				t.Fatalf("seed %d, step %d: the trees differ", seed, i)
			}
		}
	}
}

// TestPackedIsSmall checks that the two files in which a worker caches a small file (data and
// metadata) each take less than 100 bytes of memory.
func TestPackedIsSmall(t *testing.T) {
	var data, meta node
	data.write(content.Of("/f", 0).Bytes(4096), 0)
	meta.write(bytes.Repeat([]byte{1}, 52), 512)
	meta.write([]byte{1}, 1095)
	if data.body != nil || meta.body != nil || len(data.packed) > 16 || len(meta.packed) > 96 {
		t.Errorf("data %+v, meta %+v", data, meta)
	}
}

// TestLock checks that a lock is exclusive until it is closed or the disk crashes.
func TestLock(t *testing.T) {
	fs := New()
	first, err := fs.Lock("l")
	if err != nil {
		t.Fatal(err)
	}

	_ = first.Close()
	if _, err := fs.Lock("l"); err != nil {
		t.Errorf("after Close: %v", err)
	}

	_ = first.Close()
	if _, err := fs.Lock("l"); !errors.Is(err, syscall.EAGAIN) {
		t.Errorf("a second holder: %v", err)
	}
	if _, err := fs.Synced().Lock("l"); err != nil {
		t.Errorf("after a crash: %v", err)
	}
}

// TestFailedRename checks that renaming a directory into itself fails and leaves it in place.
func TestFailedRename(t *testing.T) {
	fs := New()
	_ = fs.MkdirAll("kept", 0o755)
	if err := fs.Rename("kept", "kept/below"); err == nil || !strings.Contains(dump(t, fs, "/"), "kept") {
		t.Errorf("%v:\n%s", err, dump(t, fs, "/"))
	}
}
