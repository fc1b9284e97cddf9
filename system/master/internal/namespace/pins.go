package namespace

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/snapshot"
)

// PinChange says which version of a file was pinned before a mutation, and which is pinned after
// it. The version 0 stands for none.
type PinChange struct {
	Inode         dfs.InodeID
	Before, After uint64
}

// OnPinChange sets a callback for files that are pinned or unpinned, or that get a new version
// while they are pinned. It must be called before the first mutation.
func (e *Evaluator) OnPinChange(f func(PinChange)) { e.onPinChange = f }

// CacheKey returns the key under which the current content of the file n is cached.
func CacheKey(n *inodestore.Inode) dfs.FileVersion {
	if sharesKey(n) {
		return snapshot.DeriveKey(n.HashScope, uint64(n.Length), n.Fingerprint)
	}
	return dfs.FileVersion{Inode: n.ID, Version: n.Version}
}

// sharesKey reports whether n is cached under the hash of its content. A file with replication
// bounds is not, because the leader tracks replicas by inode.
func sharesKey(n *inodestore.Inode) bool {
	return n.HashScope != 0 && n.Fingerprint != "" && !replicated(n)
}

// pinnedVersion returns the version of n that workers must not evict, or 0. It ignores the pin of a
// shared key.
func pinnedVersion(n *inodestore.Inode) uint64 {
	if !n.Pinned || n.IsDir() || sharesKey(n) {
		return 0
	}
	return n.Version
}

// reindexPin is the part of reindex for TablePin.
func (t *txn) reindexPin(before, n *inodestore.Inode) {
	change := PinChange{Inode: n.ID, Before: pinnedVersion(before), After: pinnedVersion(n)}
	if change.After != 0 {
		t.putRecord(inodestore.TablePin, idKey(uint64(n.ID)), idKey(change.After))
	} else if change.Before != 0 {
		t.deleteRecord(inodestore.TablePin, idKey(uint64(n.ID)))
	}

	if f := t.e.onPinChange; f != nil && change.Before != change.After {
		t.then(func() { f(change) })
	}

	if before.Pinned != n.Pinned || CacheKey(before) != CacheKey(n) {
		t.setSharedPin(before, false)
		t.setSharedPin(n, true)
	}
}

// setSharedPin adds or deletes the record in TableSharedPin of a pinned file with a shared key. It
// does nothing for other files.
func (t *txn) setSharedPin(n *inodestore.Inode, pinned bool) {
	if !n.Pinned || !sharesKey(n) {
		return
	}

	key := CacheKey(n)
	change := PinChange{Inode: key.Inode}
	record, _ := pinKeys(treeID(n.ID), key)
	if pinned {
		change.After = key.Version
		t.putRecord(inodestore.TableSharedPin, record, []byte{})
	} else {
		change.Before = key.Version
		t.deleteRecord(inodestore.TableSharedPin, record)
	}

	if f := t.e.onPinChange; f != nil {
		t.then(func() { f(change) })
	}
}

// PinnedAmong returns the versions of those of the files that are pinned. See ListedAmong.
func (m *StateMachine) PinnedAmong(ids []dfs.InodeID) (map[dfs.InodeID]uint64, error) {
	pinned := map[dfs.InodeID]uint64{}
	err := m.ListedAmong(inodestore.TablePin, ids, func(id dfs.InodeID, value []byte) {
		pinned[id] = keyID(value)
	})
	return pinned, err
}

// Scanning a table answers a large block report much faster than one lookup per file, unless the
// table has many more entries than the report.
const maxScannedPerFile = 8

// minFilesForScan is the size of the smallest block report for which a table is scanned.
var minFilesForScan = host.NewLimit("namespace.minFilesForScan", 256, 1)

// ListedAmong calls visit at least once for each of ids that is a key of table. It sorts ids. It
// does not block Apply, so it may or may not see a concurrent change.
func (m *StateMachine) ListedAmong(
	table inodestore.Table, ids []dfs.InodeID, visit func(id dfs.InodeID, value []byte),
) error {
	slices.Sort(ids)
	if len(ids) >= minFilesForScan.On(m.h) {
		budget := maxScannedPerFile * len(ids)
		err := m.store.Records(table, nil, idKey(uint64(ids[0])), func(key, value []byte) bool {
			id := dfs.InodeID(keyID(key))
			i, found := slices.BinarySearch(ids, id)
			if found {
				visit(id, value)
			}
			ids = ids[i:]
			budget--
			return len(ids) > 0 && budget > 0
		})
		if err != nil || budget > 0 {
			return err
		}
	}

	for _, id := range ids {
		value, err := m.store.Record(table, idKey(uint64(id)))
		if err != nil {
			return err
		}
		if value != nil {
			visit(id, value)
		}
	}
	return nil
}

// NextListed returns the lowest key of table that is at least from, or 0 if there is none. The keys
// must be inode IDs. Like ListedAmong, it does not block Apply.
func (m *StateMachine) NextListed(table inodestore.Table, from dfs.InodeID) (id dfs.InodeID, err error) {
	err = m.store.Records(table, nil, idKey(uint64(from)), func(key, _ []byte) bool {
		id = dfs.InodeID(keyID(key))
		return false
	})
	return id, err
}
