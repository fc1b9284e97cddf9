package namespace

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/cachelease"
	"github.com/forebay/forebay/system/master/inodestore"
)

// A directory's POSIX link count is 2 plus the number of its subdirectories, and tools such as find
// rely on it. The count is a separate record, because an effect replaces a whole inode, and one
// operation can change both a directory and its entries.

// subdirs adds change to the number of parent's subdirectories.
func (t *txn) subdirs(parent dfs.InodeID, change int) {
	if t.dirs == nil {
		t.dirs = map[dfs.InodeID]int{}
	}
	t.dirs[parent] += change
}

// newSubdirs writes the count of a new directory.
func (t *txn) newSubdirs(dir dfs.InodeID) {
	t.putRecord(inodestore.TableDirs, idKey(uint64(dir)), []byte{0})
}

// countSubdirs logs the changes that subdirs has collected.
func (t *txn) countSubdirs() error {
	for _, dir := range slices.Sorted(maps.Keys(t.dirs)) {
		key := idKey(uint64(dir))
		value, err := t.e.view.record(inodestore.TableDirs, key)
		if err != nil {
			return err
		}
		for _, e := range t.effects { // The transaction's last write wins.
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

// Links returns a directory's POSIX link count, or 1 if it is unknown because the directory is not
// loaded. Call it inside View.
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

// changedDirectory returns the dentry of the directory whose link count or times e changes. It
// returns false for other effects, and for directories that no longer exist.
func (m *StateMachine) changedDirectory(e *effect) (at cachelease.Dentry, ok bool) {
	if e.kind != effectPutRecord || e.table != inodestore.TableDirs && e.table != inodestore.TableDirTimes {
		return at, false
	}
	return m.directoryDentry(e.key)
}

// directoryDentry returns the dentry of the directory with the given ID key, or false if it is
// gone.
func (m *StateMachine) directoryDentry(key []byte) (at cachelease.Dentry, ok bool) {
	value, err := m.store.Record(inodestore.TableLocation, key)
	if err != nil || value == nil {
		return at, dfs.InodeID(keyID(key)) == dfs.RootID // The root's dentry is the zero value.
	}
	l, err := decodeLocation(value)
	return cachelease.Dentry{Parent: l.parent, Name: l.name}, err == nil
}
