package ops

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle/filetree"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
)

// This file has the listings of fuse-tree.

// maxEntriesPerRead is small, so that a read often takes only a part of a reply.
const maxEntriesPerRead = 8

// listing is a pass through an open directory.
type listing struct {
	dir     *kernel.Directory
	node    *filetree.Node
	entries []fuse.DirEntry
	// changed holds the names that were added or removed meanwhile, which may or may not be listed.
	changed []string
}

// populate adds several entries to a directory and lists it.
func (t *treeUser) populate() error {
	dir := t.pickDir()
	for i := range 2 + t.Rand.IntN(8) {
		if err := t.create(path.Join(dir, fmt.Sprint("n", i)), syscall.S_IFREG); err != nil {
			return err
		}
	}
	if t.Rand.IntN(4) == 0 {
		return t.listWhileMoved(dir)
	}
	return t.listWithChanges(dir)
}

// listWhileMoved has another client move a directory away during its listing, which may then fail
// but must not seem complete. That ends the use of the tree.
func (t *treeUser) listWhileMoved(p string) error {
	dir, err := t.OpenDirectory(p)
	if err != nil {
		return t.expect("opendir "+p, err, nil)
	}
	defer dir.Close()

	l := &listing{dir: dir, node: t.tree.Get(p)}
	t.tree.Fail(t.tree.Root)

	for i := 0; ; i++ {
		entries, err := dir.Read(maxEntriesPerRead / 2)
		if err != nil {
			return errTreeEnded
		}
		if len(entries) == 0 {
			return cmp.Or(t.checkListing(l), errTreeEnded)
		}

		l.entries = append(l.entries, entries...)
		if i == 0 { // If the rename fails, the listing must be complete all the more.
			from, to := state.FUSEPath(p), state.FUSEPath(t.uniqueName("moved"))
			_ = t.Client.Rename(context.Background(), string(from), string(to))
		}
	}
}

func (t *treeUser) listAny() error { return t.listWithChanges(t.pickDir()) }

// listWithChanges lists a directory, and perhaps does something else between the reads.
func (t *treeUser) listWithChanges(dir string) error {
	between, _ := user.Choose(t.User, []func(*listing) error{
		nil, t.seekBack, t.removeListed, t.addEntry, t.renameListed,
	})
	return t.list(dir, between)
}

// list checks a listing. It calls between after each read, unless that is nil.
func (t *treeUser) list(p string, between func(*listing) error) error {
	dir, err := t.OpenDirectory(p)
	if err != nil {
		return t.expect("opendir "+p, err, nil)
	}
	defer dir.Close()

	l := &listing{dir: dir, node: t.tree.Get(p)}
	for {
		entries, err := dir.Read(1 + t.Rand.IntN(maxEntriesPerRead))
		if err != nil {
			return t.expect("readdir "+p, err, nil)
		}
		if len(entries) == 0 {
			return t.checkListing(l)
		}

		l.entries = append(l.entries, entries...)
		if between == nil {
			continue
		}
		if err := between(l); err != nil {
			return err
		}
	}
}

func (t *treeUser) checkListing(l *listing) error {
	dir := t.tree.PathOf(l.node)
	var got []string
	for _, e := range l.entries {
		if slices.Contains(got, e.Name) {
			return t.mismatch("a listing of %q has %q twice", dir, e.Name)
		}
		got = append(got, e.Name)

		if n := t.tree.Get(dir + "/" + e.Name); n != nil && n.Type() != e.Mode {
			return t.mismatch("a listing of %q gives %q the type %#o, want %#o", dir, e.Name, e.Mode, n.Type())
		}
	}

	unchanged := func(names []string) []string {
		slices.Sort(names)
		return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(l.changed, name) })
	}
	got = unchanged(got)
	if want := unchanged(append(t.tree.Names(dir), ".", "..")); !slices.Equal(got, want) {
		return t.mismatch("a listing of %q has %q, want %q, apart from %q", dir, got, want, l.changed)
	}
	return nil
}

// seekBack sometimes calls seekdir(3) or rewinddir(3).
func (t *treeUser) seekBack(l *listing) error {
	if t.Rand.IntN(4) > 0 {
		return nil
	}

	l.entries = l.entries[:t.Rand.IntN(len(l.entries))]
	l.dir.Offset = 0
	if len(l.entries) > 0 {
		l.dir.Offset = l.entries[len(l.entries)-1].Off
	}
	return nil
}

// removeListed removes the files that have been listed, as rm -r does.
func (t *treeUser) removeListed(l *listing) error {
	for _, e := range l.entries {
		if e.Mode == syscall.S_IFDIR || slices.Contains(l.changed, e.Name) {
			continue
		}

		l.changed = append(l.changed, e.Name)
		if err := t.remove(path.Join(t.tree.PathOf(l.node), e.Name), false); err != nil {
			return err
		}
	}
	return nil
}

func (t *treeUser) addEntry(l *listing) error {
	name, _ := user.Choose(t.User, namesByType[syscall.S_IFREG])
	p := path.Join(t.tree.PathOf(l.node), name)
	if t.tree.Get(p) != nil {
		return nil
	}

	l.changed = append(l.changed, name)
	return t.create(p, syscall.S_IFREG)
}

// renameListed renames the directory that is being listed.
func (t *treeUser) renameListed(l *listing) error {
	return t.rename(t.tree.PathOf(l.node), t.pickName(syscall.S_IFDIR))
}
