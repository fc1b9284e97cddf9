package namespace

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/proto"
)

// The time at which a directory's entries last changed is a record in TableDirTimes, not a field of
// its inode. Rewriting the inode would invalidate everything that clients cache below the directory
// on every create. While the record exists, it is the directory's modification time; setting that
// time explicitly deletes the record.

// dirTime returns when a directory's entries last changed, according to TableDirTimes. It returns
// the zero time if there is no record.
func dirTime(record recordReader, dir dfs.InodeID) (time.Time, error) {
	value, err := record(inodestore.TableDirTimes, idKey(uint64(dir)))
	if err != nil || len(value) != 8 {
		return time.Time{}, err
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(value))), nil
}

// EntriesChanged returns when an entry was last added to dir or removed from it. It returns the
// zero time if that has not happened since the inode's ModTime was set. Call it inside View.
func EntriesChanged(r inodestore.Reader, dir *inodestore.Inode) time.Time {
	at, _ := dirTime(r.Record, dir.ID) // On an error, the inode's own time applies.
	return at
}

// touch records that the entries of dir change. All changes in one journal entry become visible
// together, so they share one record. The time strictly increases from entry to entry, even if the
// leader's clock does not, because programs compare it to detect changes.
func (t *txn) touch(dir dfs.InodeID) {
	if slices.ContainsFunc(t.touched, func(d *proto.DirectoryTime) bool { return d.Inode == uint64(dir) }) {
		return
	}

	key := idKey(uint64(dir))
	at, err := dirTime(t.e.view.Record, dir)
	if err != nil {
		t.readErr = err
		return
	}

	pending := t.e.view.records[recordKey{inodestore.TableDirTimes, string(key)}]
	if pending.value == nil || pending.sequence != t.e.open.sequence {
		if !at.IsZero() {
			t.e.lastTime = max(t.e.lastTime, at.UnixNano())
		}
		t.e.lastTime++
		at = t.e.now()
		t.putRecord(inodestore.TableDirTimes, key, idKey(uint64(at.UnixNano())))
	}
	t.touched = append(t.touched, &proto.DirectoryTime{Inode: uint64(dir), Time: at.UnixNano()})
}

// touchIfSynced updates the modification time of dir if this metadata sync has added or removed one
// of its entries. Inodes with an ID of at least firstNew were added by the sync. Loading a
// directory for the first time does not update its modification time.
func (t *txn) touchIfSynced(dir *inodestore.Inode, firstNew uint64) {
	if dir.Loaded && slices.ContainsFunc(t.effects, func(e effect) bool {
		return (e.kind == effectDeleteInode && e.parent == dir.ID) ||
			(e.kind == effectPutInode && e.inode.Parent == dir.ID && uint64(e.inode.ID) >= firstNew)
	}) {
		t.touch(dir.ID)
	}
}

// attributesChanged advances the change time of n, which is the caller's copy.
func (t *txn) attributesChanged(n *inodestore.Inode, setsModTime bool) {
	if setsModTime && n.IsDir() {
		t.deleteRecord(inodestore.TableDirTimes, idKey(uint64(n.ID)))
	}
	if now := t.e.now(); now.After(n.ChangeTime) {
		n.ChangeTime = now
	} else {
		n.ChangeTime = n.ChangeTime.Add(1)
	}
}

// DirectoryTimes returns the new modification times of the directories whose entries the mutation
// changed. It returns nil for a retry that got its recorded result.
func (t *Proposal) DirectoryTimes() []*proto.DirectoryTime { return t.touched }

// A directory's POSIX link count is 2 plus the number of its subdirectories, and tools such as find
// rely on it. The count is a separate record, not a field of the inode. One operation can change
// both a directory and its entries, and an effect replaces a whole inode, so one of the two changes
// could overwrite the other.

// subdirs adds change to the number of parent's subdirectories.
func (t *txn) subdirs(parent dfs.InodeID, change int) {
	if t.dirs == nil {
		t.dirs = map[dfs.InodeID]int{}
	}
	t.dirs[parent] += change
}

// startEmpty records that a new directory has no entries.
func (t *txn) startEmpty(dir dfs.InodeID) {
	t.seedUsage(dir, newUsage(0))
	t.putRecord(inodestore.TableDirs, idKey(uint64(dir)), []byte{0})
}

// countSubdirs writes the new subdirectory counts of all directories that the transaction has
// changed.
func (t *txn) countSubdirs() error {
	for _, dir := range slices.Sorted(maps.Keys(t.dirs)) {
		key := idKey(uint64(dir))
		value, err := t.e.view.Record(inodestore.TableDirs, key)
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
	if e.kind != effectPutRecord || (e.table != inodestore.TableDirs && e.table != inodestore.TableDirTimes) {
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
