package namespace

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/promise"
)

// POSIX has each directory count those in it: with its own two names they are its links, and programs that walk a tree go by the number. It is kept in a
// record of its own, since one operation may change a directory and what is in it, and an effect replaces a whole inode.

// subdirs notes that directories come into parent, or leave it.
func (t *txn) subdirs(parent dfs.InodeID, change int) {
	if t.dirs == nil {
		t.dirs = map[dfs.InodeID]int{}
	}
	t.dirs[parent] += change
}

// newSubdirs is for a directory that this txn makes: nothing is in it yet.
func (t *txn) newSubdirs(dir dfs.InodeID) {
	t.putRecord(inodestore.TableDirs, idKey(uint64(dir)), []byte{0})
}

// countSubdirs logs what came and went, for all directories whose number is known: those that this txn makes, or an earlier one of this version.
func (t *txn) countSubdirs() error {
	for _, dir := range slices.Sorted(maps.Keys(t.dirs)) {
		key := idKey(uint64(dir))
		value, err := t.e.view.record(inodestore.TableDirs, key)
		if err != nil {
			return err
		}
		for _, e := range t.effects { // the last one counts
			if e.table == inodestore.TableDirs && string(e.key) == string(key) {
				value = e.value
			}
		}
		if before, n := binary.Uvarint(value); n > 0 && t.dirs[dir] != 0 {
			t.putRecord(inodestore.TableDirs, key, binary.AppendUvarint(nil, uint64(max(int(before)+t.dirs[dir], 0))))
		}
	}
	return nil
}

// Links is how many links a directory has, as POSIX counts them; 1 when that is not known: not all of it was loaded, or it was made by a former version. Call it
// inside View.
func Links(r inodestore.Reader, dir *inodestore.Inode) int {
	if !dir.Loaded {
		return 1
	}
	value, err := r.Record(inodestore.TableDirs, idKey(uint64(dir.ID)))
	count, n := binary.Uvarint(value)
	if err != nil || n <= 0 {
		return 1
	}
	return 2 + int(count)
}

// placeOf returns the location of the directory whose link count or times e changes. It returns
// false for other effects, and for directories that no longer exist.
func (m *Machine) placeOf(e *effect) (at promise.Place, ok bool) {
	if e.kind != effectPutRecord || e.table != inodestore.TableDirs && e.table != inodestore.TableDirTimes {
		return at, false
	}
	return m.placeOfDir(e.key)
}

// placeOfDir is where the directory with that key lies; false when it is gone.
func (m *Machine) placeOfDir(key []byte) (at promise.Place, ok bool) {
	value, err := m.store.Record(inodestore.TableLocation, key)
	if err != nil || value == nil {
		return at, dfs.InodeID(keyID(key)) == dfs.RootID // whose place is the zero one
	}
	l, err := decodeLocation(value)
	return promise.Place{Parent: l.parent, Name: l.name}, err == nil
}
