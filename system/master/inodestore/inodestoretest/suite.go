// Package inodestoretest provides the conformance suite for inodestore drivers, and a differential
// test of two drivers.
package inodestoretest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Driver describes the implementation under test.
type Driver struct {
	// Open opens the store in dir on h's file system.
	Open func(h host.Host, dir string) (inodestore.Store, error)
	// Exclusive reports whether a second Open of the same directory fails.
	Exclusive bool
}

// Disk is the real host with a replaced file system.
type Disk struct {
	host.Host
	fs vfs.FS
}

// NewDisk returns a host that uses fs.
func NewDisk(fs vfs.FS) Disk { return Disk{host.NewReal(), fs} }

// FileSystem implements host.Host.
func (d Disk) FileSystem() host.FileSystem { return d.fs }

// dir is the directory of the suite's stores.
const dir = "/master/inodes"

// newDisk returns a crashable in-memory disk on which the parent of dir is durable.
func newDisk(t testing.TB) (Disk, *vfs.MemFS) {
	t.Helper()
	fs := vfs.NewCrashableMem()
	must(t, fs.MkdirAll("/master", 0o755))
	syncDirs(t, fs, "/", "/master")
	return NewDisk(fs), fs
}

// syncDirs makes the entries of dirs durable.
func syncDirs(t testing.TB, fs vfs.FS, dirs ...string) {
	t.Helper()
	for _, name := range dirs {
		d, err := fs.OpenDir(name)
		must(t, err)
		must(t, errors.Join(d.Sync(), d.Close()))
	}
}

// open opens the suite's store, failing the test on error.
func open(t testing.TB, d Driver, h host.Host) inodestore.Store {
	t.Helper()
	s, err := d.Open(h, dir)
	must(t, err)
	return s
}

// fresh returns a new store on a new disk, and closes it when the test ends.
func fresh(t testing.TB, d Driver) inodestore.Store {
	t.Helper()
	h, _ := newDisk(t)
	s := open(t, d, h)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// File returns a typical file inode. Its length is derived from its ID, so that mixed-up inodes are
// detectable.
func File(parent, id dfs.InodeID, name string) *inodestore.Inode {
	return &inodestore.Inode{ID: id, Parent: parent, Name: name, Mode: 0o644, Owner: "alice", Group: "staff",
		Length: int64(id) * 10, BlockSize: dfs.DefaultBlockSizeBytes, ModTime: time.Unix(1_700_000_000, 0).UTC(),
		Version: 1, LastVersion: 1, Persist: dfs.Persisted}
}

// apply applies one entry, failing the test on error.
func apply(t testing.TB, s inodestore.Store, index uint64, fill func(inodestore.Batch)) {
	t.Helper()
	must(t, s.Apply(index, fill))
}

// put applies one entry that stores inodes.
func put(t testing.TB, s inodestore.Store, index uint64, inodes ...*inodestore.Inode) {
	t.Helper()
	apply(t, s, index, func(b inodestore.Batch) {
		for _, n := range inodes {
			b.PutInode(n)
		}
	})
}

func wantChild(t testing.TB, s inodestore.Reader, parent dfs.InodeID, name string, want *inodestore.Inode) {
	t.Helper()
	for range 2 { // The second lookup may hit a cache.
		got, err := s.Child(parent, name)
		must(t, err)
		if why := Difference(got, want); why != "" {
			t.Fatalf("child %q of %d: %s", name, parent, why)
		}
	}
}

// names returns up to limit names of a directory.
func names(t testing.TB, s inodestore.Reader, parent dfs.InodeID, after string, limit int) (found []string) {
	t.Helper()
	must(t, s.List(parent, after, func(n *inodestore.Inode) bool {
		if n.Parent != parent {
			t.Fatalf("listing %d gave an entry of %d", parent, n.Parent)
		}
		found = append(found, n.Name)
		return len(found) < limit
	}))
	return found
}

// wantRecord checks a record's value. want is nil for a missing record, or a string.
func wantRecord(t testing.TB, s inodestore.Reader, table inodestore.Table, key string, want any) {
	t.Helper()
	got, err := s.Record(table, []byte(key))
	must(t, err)

	if want == nil {
		if got != nil {
			t.Fatalf("record %q: got %q, want none", key, got)
		}
		return
	}

	if got == nil || string(got) != want {
		t.Fatalf("record %q: got %q (nil: %v), want %q", key, got, got == nil, want)
	}
}

// wantIndexes checks the applied and flushed indexes.
func wantIndexes(t testing.TB, s inodestore.Store, applied, flushed uint64) {
	t.Helper()
	if a, f := s.AppliedIndex(), s.FlushedIndex(); a != applied || f != flushed {
		t.Fatalf("applied %d, flushed %d; want %d, %d", a, f, applied, flushed)
	}
}

// Difference describes how two inodes differ, or returns "" if they are equal. It ignores time
// zones, and treats nil and empty maps alike.
func Difference(got, want *inodestore.Inode) string {
	if got == nil || want == nil {
		if got == want {
			return ""
		}
		return fmt.Sprintf("got %+v, want %+v", got, want)
	}

	a, b := *got, *want
	if !a.ModTime.Equal(b.ModTime) {
		return fmt.Sprintf("time: got %v, want %v", a.ModTime, b.ModTime)
	}
	if !a.ChangeTime.Equal(b.ChangeTime) {
		return fmt.Sprintf("change time: got %v, want %v", a.ChangeTime, b.ChangeTime)
	}

	a.ModTime, b.ModTime, a.ChangeTime, b.ChangeTime = time.Time{}, time.Time{}, time.Time{}, time.Time{}
	if x, y := fmt.Sprintf("%+v", a), fmt.Sprintf("%+v", b); x != y { // fmt sorts maps
		return fmt.Sprintf("got %s, want %s", x, y)
	}
	return ""
}
