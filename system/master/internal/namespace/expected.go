package namespace

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// A failed write or rename can leave a private file's content in an object store, with no inode to
// protect it. So the nearest directory remembers the permissions that such an object gets if a sync
// finds it.

const (
	// expectedSlack allows for a request that is still in progress, and for the store's clock.
	expectedSlack = 30 * time.Minute
	// expectedLifetime is how long a loaded directory keeps a record at least.
	expectedLifetime = 7 * 24 * time.Hour
	// Beyond maxExpectedBytes, a directory makes all objects of that period private to root.
	maxExpectedBytes = 32 << 10
)

// expectedObject is an element of Inode.Expected, which is a JSON array.
type expectedObject struct {
	Path         string // relative to the directory; empty matches any path and size
	Size         int64
	From, Until  int64 // bounds of the modification time, in Unix seconds
	Mode         uint32
	Owner, Group string
}

func expectedIn(dir *inodestore.Inode) []expectedObject {
	if dir.Expected == "" {
		return nil
	}

	var all []expectedObject
	_ = json.Unmarshal([]byte(dir.Expected), &all) // Only encodeExpected writes it.
	return all
}

func encodeExpected(all []expectedObject) string {
	if len(all) == 0 {
		return ""
	}
	encoded, _ := json.Marshal(all) // It cannot fail.
	return string(encoded)
}

// findExpected returns what dir remembers about its object e, or nil.
func findExpected(dir *inodestore.Inode, e *ufs.Entry) *expectedObject {
	for _, x := range slices.Backward(expectedIn(dir)) {
		same := x.Path == "" || (x.Path == e.Name && x.Size == e.Size)
		if same && !e.Dir && x.From <= e.ModTime.Unix() && e.ModTime.Unix() <= x.Until {
			return &x
		}
	}
	return nil
}

// replacedByExpected reports whether the object e is another file's content, which a failed rename
// has put in place of n.
func replacedByExpected(dir, n *inodestore.Inode, e *ufs.Entry) bool {
	x := findExpected(dir, e)
	return x != nil && n.Fingerprint != e.Fingerprint &&
		PlainAttributes(n) != ufs.Attributes{Mode: x.Mode, Owner: x.Owner, Group: x.Group}
}

// stillExpects reports whether a request in progress may yet put a private object below dir.
func stillExpects(dir *inodestore.Inode, now time.Time) bool {
	return slices.ContainsFunc(expectedIn(dir), func(x expectedObject) bool { return x.Until >= now.Unix() })
}

// expectedBelow returns Inode.Expected for a newly found subdirectory of dir.
func expectedBelow(dir *inodestore.Inode, name string) string {
	var below []expectedObject
	for _, x := range expectedIn(dir) {
		if rest, ok := strings.CutPrefix(x.Path, name+"/"); ok || x.Path == "" {
			x.Path = rest
			below = append(below, x)
		}
	}
	return encodeExpected(below)
}

// IsPrivate reports whether the permissions of n keep anyone from reading it.
func IsPrivate(n *inodestore.Inode) bool { return PlainAttributes(n).Mode&0o044 != 0o044 }

// ExpectObject records that the under store may have an object at p with the given size and about
// the given modification time, which must be as private as file. It does nothing if all may read
// file, or if the store has permissions of its own.
func (e *Evaluator) ExpectObject(
	ctx context.Context, lock *PathLock, p dfs.Path, file *inodestore.Inode, size int64, at time.Time,
) error {
	a := PlainAttributes(file)
	if mount, _ := e.m.Mounts().Resolve(p); mount == nil || mount.POSIX || !IsPrivate(file) {
		return nil
	}

	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		added := expectedObject{
			Path: ancestor(p, max(f.missing, 1)).Relative(p), Size: size,
			From: at.Add(-expectedSlack).Unix(), Until: at.Add(expectedSlack).Unix(),
			Mode: a.Mode & 0o777, Owner: a.Owner, Group: a.Group,
		}
		t.expect(*f.deepest, added)
		return nil
	})
}

// expect adds a record to dir, and drops the expired ones.
func (t *txn) expect(dir inodestore.Inode, added expectedObject) {
	all := slices.DeleteFunc(expectedIn(&dir), func(x expectedObject) bool {
		return dir.Loaded && x.Until < t.e.now().Add(-expectedLifetime).Unix()
	})

	all = withRecord(all, added)
	dir.Expected = encodeExpected(all)
	if len(dir.Expected) > maxExpectedBytes {
		dir.Expected = encodeExpected([]expectedObject{spanOf(all)})
	}
	t.putInode(&dir)
}

// withRecord appends added to all. A retry only extends the record of the earlier attempt.
func withRecord(all []expectedObject, added expectedObject) []expectedObject {
	for i, x := range all {
		x.From, x.Until = added.From, added.Until
		if x == added {
			all[i].From = min(all[i].From, added.From)
			all[i].Until = max(all[i].Until, added.Until)
			return all
		}
	}
	return append(all, added)
}

// spanOf returns one record that protects all the given objects.
func spanOf(all []expectedObject) expectedObject {
	span := expectedObject{From: all[0].From, Mode: 0o600, Owner: "root", Group: "root"}
	for _, x := range all {
		span.From = min(span.From, x.From)
		span.Until = max(span.Until, x.Until)
	}
	return span
}

// Disown records that the under store's entry at p is another program's, and no version of the
// unpersisted file n. If it has overwritten such a version, it stays as private as that was.
func (e *Evaluator) Disown(
	ctx context.Context, lock *PathLock, p dfs.Path, n *inodestore.Inode, entry ufs.Entry,
) error {
	if n.Replaces != "" {
		if err := e.ExpectObject(ctx, lock, p, n, entry.Size, entry.ModTime); err != nil {
			return err
		}
	}
	return e.SetUnpublished(ctx, lock, p, n.ID, true)
}
