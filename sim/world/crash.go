package world

import (
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/memfs"
)

// This file computes the contents of a disk after a crash. The seed decides, block by block, which
// unsynced writes survive. The result satisfies three invariants:
//
//   - Everything that was synced survives.
//   - Any other surviving data was really written at that location.
//   - Renames are atomic: a file is never lost between two names or mixed with the file it
//     replaces.
//
// The computation uses three file systems. crash.before is the state that the process saw.
// crash.after starts as the synced state and becomes the result. crash.durable has every name in
// before, but only the synced contents of each file. It supplies the contents of a file whose data
// was synced but whose name was not.
//
// As in a journaling file system, unsynced renames survive in order, up to a random point.

// tornBlock is the disk's atomic write unit. Writes can be torn only at its boundaries.
const tornBlock = 4096

// crash replaces the disk's contents with a possible post-crash state.
func (d *disk) crash() {
	after := d.mem.Synced() // exactly the synced state
	c := &crash{
		d: d, before: d.mem, after: after, survivalPercent: d.rng.IntN(101), unchanged: map[string]bool{},
		fresh: map[string]bool{},
	}

	// Sync the directories only after c.after has been copied, because c.after must lack the
	// unsynced names.
	c.syncDirectories(c.before, "")
	c.durable = c.before.Synced()
	c.rename(d.renames)
	c.directory("")
	c.syncDirectories(c.after, "") // the result must survive the next crash
	d.mem = after
	d.FS = after
	d.renames = nil
	if !d.shared {
		d.n.on.diskFree = 0
	}
}

// crash is the state of one crash computation. The survival rate is drawn once per crash, so that
// some crashes lose almost everything and some almost nothing. That finds more bugs than a fixed
// rate.
type crash struct {
	d               *disk
	before          *memfs.FS
	durable         *memfs.FS
	after           *memfs.FS       // the result
	survivalPercent int             // percentage of unsynced changes that survive
	unchanged       map[string]bool // names involved in renames that were lost
	// fresh holds the targets of surviving renames whose source name had never been synced.
	fresh map[string]bool
}

func (c *crash) survives() bool { return c.d.rng.IntN(100) < c.survivalPercent }

// must panics on an error, which on an in-memory file system indicates a bug in this file.
func (c *crash) must(err error) {
	if err != nil {
		panic(fmt.Sprintf("world: crash of a disk in memory: %v", err))
	}
}

// syncDirectories syncs all directories of a tree, but not the contents of its files.
func (c *crash) syncDirectories(fs *memfs.FS, dir string) {
	for _, name := range names(fs, dir) {
		path := fs.PathJoin(dir, name)
		if isDir(fs, path) {
			c.syncDirectories(fs, path)
		}
	}
	c.sync(fs.OpenDir(dir))
}

// rename applies a random prefix of the unsynced renames to c.after. It adds the names involved in
// the remaining renames to c.unchanged. If the source name of a surviving rename was never synced,
// c.after lacks the file. The target is then added to c.fresh, and the method entry creates it
// later.
func (c *crash) rename(all []renamed) {
	// Made holds the names that were created again since the last sync.
	happened, made := 0, map[string]bool{}
	for happened < len(all) && c.survives() {
		r := all[happened]
		if r.from == "" {
			made[r.to] = true
			happened++
			continue
		}

		if c.after.MkdirAll(c.after.PathDir(r.to), 0o755) != nil {
			// The target's directory cannot be created. A file was removed from that path, but the
			// removal was not synced, so the file is still there.
			break
		}

		happened++
		_, err := c.after.Stat(r.from)
		if c.fresh[r.from] || made[r.from] || err != nil {
			c.must(c.after.RemoveAll(r.to))
			delete(c.fresh, r.from)
			delete(made, r.from)
			c.fresh[r.to] = true
			continue
		}

		c.must(c.after.Rename(r.from, r.to))
		delete(c.fresh, r.to)
		delete(made, r.to)
	}

	for _, r := range all[happened:] {
		if r.from != "" {
			c.unchanged[r.from], c.unchanged[r.to] = true, true
		}
	}
}

func isDir(fs vfs.FS, path string) bool {
	info, err := fs.Stat(path)
	return err == nil && info.IsDir()
}

// names returns the sorted names in a directory, so that random draws are deterministic.
func names(fs vfs.FS, dir string) []string {
	all, err := fs.List(dir)
	if err != nil {
		return nil // the directory does not exist
	}
	return all
}

// directory decides, for each entry that dir had at its last sync or just before the crash, whether
// the entry survives.
func (c *crash) directory(dir string) {
	had, has := names(c.before, dir), names(c.after, dir)
	all := slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(had), has...))))
	for _, name := range all {
		path := c.before.PathJoin(dir, name)
		was, is := slices.Contains(had, name), slices.Contains(has, name)
		switch {
		case c.fresh[path] && was:
			c.entry(path, false)
		case c.unchanged[path]:
		case !was: // its removal was not synced
			if c.survives() {
				c.must(c.after.RemoveAll(path))
			}
		case is && c.replaced(path):
			// The name was reused for another file. Keep either the old or the new one.
			if c.survives() {
				c.must(c.after.RemoveAll(path))
				c.entry(path, false)
			}
		case is || c.survives():
			c.entry(path, is)
		}
	}
}

// replaced reports whether the synced entry at path is a different file from the current one. Files
// with the same synced content count as the same.
func (c *crash) replaced(path string) bool {
	one, other := isDir(c.after, path), isDir(c.before, path)
	return one != other || (!one && string(read(c.after, path)) != string(read(c.durable, path)))
}

// entry computes the post-crash contents of a file or directory whose name survives. there reports
// whether c.after already has that name.
func (c *crash) entry(path string, there bool) {
	if isDir(c.before, path) {
		if !there {
			c.must(c.after.MkdirAll(path, 0o755))
		}
		c.directory(path)
		return
	}

	old := read(c.durable, path)
	if torn := c.tear(old, read(c.before, path)); string(torn) != string(old) || !there {
		f, err := c.after.Create(path, vfs.WriteCategoryUnspecified)
		c.must(err)
		_, err = f.Write(torn)
		c.must(err)
		c.sync(f, nil)
	}
}

func (c *crash) sync(f vfs.File, err error) {
	c.must(err)
	c.must(f.Sync())
	c.must(f.Close())
}

// tear simulates torn writes. It mixes a file's synced content old with its current content now.
// The result's length is between those of the two, and each block comes entirely from one or the
// other. Blocks past the end of old always come from now.
func (c *crash) tear(old, now []byte) []byte {
	length := len(old)
	if grown := len(now) - len(old); grown > 0 && c.survives() {
		length += c.d.rng.IntN(grown + 1)
	} else if grown < 0 && c.survives() {
		length = len(now)
	}

	out := make([]byte, length)
	for from := 0; from < length; from += tornBlock {
		to := min(from+tornBlock, length)
		source := old
		if from >= len(old) || same(old, now, from, to) || c.survives() {
			source = now
		}
		copy(out[from:to], source[min(from, len(source)):min(to, len(source))])
	}
	return out
}

func same(a, b []byte, from, to int) bool {
	return to <= len(a) && to <= len(b) && string(a[from:to]) == string(b[from:to])
}

// read returns a file's content, or nil if it does not exist.
func read(fs vfs.FS, path string) []byte {
	f, err := fs.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	data, _ := io.ReadAll(f) // cannot fail in memory
	return data
}
