package namespace

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// SnapshotTable is an immutable set of dataset snapshots, including those that are being removed.
// Callers must not modify its records. It is indexed by paths, which cannot change, because a
// snapshot keeps its directory and that of its repository in place.
type SnapshotTable struct {
	byDirectory, byRepository snapshotIndex
	pinnedTrees               map[treeID]uint64 // the IDs of their snapshots
}

// snapshotIndex has records in the order of their keys.
type snapshotIndex struct {
	keys    []string
	records []*proto.DatasetSnapshot
}

// treePrefix returns the prefix of the keys for dir and its descendants.
func treePrefix(dir dfs.Path) string { return strings.TrimSuffix(string(dir), "/") + "/" }

// snapshotKey returns a key of TableSnapshot.
func snapshotKey(dir dfs.Path, name string) string { return treePrefix(dir) + "\x00" + name }

func directoryKey(s *proto.DatasetSnapshot) string { return snapshotKey(dfs.Path(s.Directory), s.Name) }

func repositoryKey(s *proto.DatasetSnapshot) string {
	return snapshotKey(dfs.Path(s.Repository), directoryKey(s))
}

func (x snapshotIndex) get(key string) *proto.DatasetSnapshot {
	if i, found := slices.BinarySearch(x.keys, key); found {
		return x.records[i]
	}
	return nil
}

// scan returns the records whose keys have the prefix and are greater than after.
func (x snapshotIndex) scan(prefix, after string) []*proto.DatasetSnapshot {
	from := sort.Search(len(x.keys), func(i int) bool { return x.keys[i] >= prefix && x.keys[i] > after })
	count := sort.Search(len(x.keys)-from, func(i int) bool { return !strings.HasPrefix(x.keys[from+i], prefix) })
	return x.records[from : from+count]
}

func (x snapshotIndex) clone() snapshotIndex {
	return snapshotIndex{slices.Clone(x.keys), slices.Clone(x.records)}
}

func (x *snapshotIndex) insert(key string, s *proto.DatasetSnapshot) {
	i, _ := slices.BinarySearch(x.keys, key)
	x.keys = slices.Insert(x.keys, i, key)
	x.records = slices.Insert(x.records, i, s)
}

// remove removes a key that x has.
func (x *snapshotIndex) remove(key string) {
	i, _ := slices.BinarySearch(x.keys, key)
	x.keys = slices.Delete(x.keys, i, i+1)
	x.records = slices.Delete(x.records, i, i+1)
}

// add adds a value of TableSnapshot to a table that is not shared yet.
func (t *SnapshotTable) add(value []byte) error {
	s := new(proto.DatasetSnapshot)
	if err := s.UnmarshalVT(value); err != nil || s.Source == nil {
		return dfs.Errorf(dfs.Corrupted, "decode dataset snapshot", "", "impossible value %x", value)
	}

	t.byDirectory.insert(directoryKey(s), s)
	t.byRepository.insert(repositoryKey(s), s)
	for _, tree := range s.Pinned {
		t.pinnedTrees[treeIDOf(s, tree)] = s.Source.Id
	}
	return nil
}

// after returns the table that results from an effect on TableSnapshot.
func (t *SnapshotTable) after(e *effect) *SnapshotTable {
	next := &SnapshotTable{t.byDirectory.clone(), t.byRepository.clone(), maps.Clone(t.pinnedTrees)}
	if old := t.byDirectory.get(string(e.key)); old != nil {
		next.byDirectory.remove(directoryKey(old))
		next.byRepository.remove(repositoryKey(old))
		for _, tree := range old.Pinned {
			delete(next.pinnedTrees, treeIDOf(old, tree))
		}
	}

	if e.kind == effectPutRecord {
		if err := next.add(e.value); err != nil {
			panic(err) // Only well-formed records are proposed.
		}
	}
	return next
}

// reloadDatasetSnapshots publishes the records in the store. The caller holds m.mu for writing.
func (m *StateMachine) reloadDatasetSnapshots() error {
	table := &SnapshotTable{pinnedTrees: map[treeID]uint64{}}
	var fault error
	err := m.store.Records(inodestore.TableSnapshot, nil, nil, func(_, value []byte) bool {
		fault = table.add(value)
		return fault == nil
	})
	if err == nil && fault == nil {
		m.snapshots.Store(table)
	}
	return cmp.Or(err, fault)
}

// DatasetSnapshots returns the applied dataset snapshots. It takes no lock.
func (m *StateMachine) DatasetSnapshots() *SnapshotTable { return m.snapshots.Load() }

// All returns all snapshots.
func (t *SnapshotTable) All() []*proto.DatasetSnapshot { return t.byDirectory.records }

// Get returns a snapshot of dir, or nil.
func (t *SnapshotTable) Get(dir dfs.Path, name string) *proto.DatasetSnapshot {
	return t.byDirectory.get(snapshotKey(dir, name))
}

// Of returns the snapshots of dir, by name.
func (t *SnapshotTable) Of(dir dfs.Path) []*proto.DatasetSnapshot { return t.List(dir, false, "") }

// List returns the snapshots of dir, and with recursive also those of its descendants. after is
// empty, or the root of the last snapshot to omit.
func (t *SnapshotTable) List(dir dfs.Path, recursive bool, after dfs.Path) []*proto.DatasetSnapshot {
	var last string
	if after != "" {
		last = snapshotKey(after.Parent().Parent(), after.Name())
	}
	if recursive {
		return t.byDirectory.scan(treePrefix(dir), last)
	}
	return t.byDirectory.scan(snapshotKey(dir, ""), last)
}

// MayConcern is a quick test of a path that need not be clean. If it returns false, the path is not
// at or below a virtual directory.
func (t *SnapshotTable) MayConcern(path string) bool {
	return len(t.All()) > 0 && strings.Contains(path, snapshot.DirName)
}

// Containing returns the snapshot whose root is at or above p, or nil.
func (t *SnapshotTable) Containing(p dfs.Path) *proto.DatasetSnapshot {
	for root := range snapshot.PossibleRoots(p) {
		if s := t.Get(root.Parent().Parent(), root.Name()); s != nil {
			return s
		}
	}
	return nil
}

// IsVirtualDirectory reports whether p is DIR/.snapshot for a directory that has snapshots.
func (t *SnapshotTable) IsVirtualDirectory(p dfs.Path) bool {
	return p.Name() == snapshot.DirName && len(t.Of(p.Parent())) > 0
}

// IsVirtual reports whether p is a virtual directory or in a snapshot, and so has no inode.
func (t *SnapshotTable) IsVirtual(p dfs.Path) bool {
	return t.MayConcern(string(p)) && (t.IsVirtualDirectory(p) || t.Containing(p) != nil)
}

// dependingOn returns a snapshot whose directory or repository is at or below p, or nil.
func (t *SnapshotTable) dependingOn(p dfs.Path) *proto.DatasetSnapshot {
	if len(t.All()) == 0 {
		return nil
	}

	for _, index := range []snapshotIndex{t.byDirectory, t.byRepository} {
		if found := index.scan(treePrefix(p), ""); len(found) > 0 {
			return found[0]
		}
	}
	return nil
}

// Keeps reports whether p is a directory that a snapshot keeps in the namespace. In an object store
// a sync could not change its status, so the readers of a snapshot cause no requests to the store.
func (t *SnapshotTable) Keeps(p dfs.Path) bool { return t.dependingOn(p) != nil }

// CheckMovable returns NotEmpty if a snapshot needs one of the directories to stay in its place and
// in its under store.
func (t *SnapshotTable) CheckMovable(op string, dirs ...dfs.Path) error {
	for _, p := range dirs {
		if s := t.dependingOn(p); s != nil {
			return snapshot.ErrDepends(op, p, s)
		}
	}
	return nil
}

// CheckUnmountable returns NotEmpty if a snapshot needs the under-store mount at p, and would not
// come back with it.
func (t *SnapshotTable) CheckUnmountable(p dfs.Path) error {
	for _, s := range slices.Concat(t.byDirectory.scan(treePrefix(p), ""), t.byRepository.scan(treePrefix(p), "")) {
		if !snapshot.InOwnRepository(s) {
			return snapshot.ErrDepends("unmount", p, s)
		}
	}
	return nil
}

// checkWritable returns ReadOnly for a virtual path. Other paths below a virtual directory are
// writable only if there is also a real directory.
func (t *SnapshotTable) checkWritable(inodes tree, op string, paths ...dfs.Path) error {
	for _, p := range paths {
		if !t.MayConcern(string(p)) {
			continue
		}

		readOnly := t.IsVirtual(p)
		for root := range snapshot.PossibleRoots(p) {
			if t.IsVirtualDirectory(root.Parent()) {
				f, err := lookup(inodes, &Request{Identity: dfs.Identity{User: "root"}}, root.Parent())
				readOnly = readOnly || err != nil || f.inode == nil
			}
		}

		if readOnly {
			return dfs.Errorf(dfs.ReadOnly, op, string(p),
				"dataset snapshots are read-only: copy the files elsewhere, or see 'forebay snapshot --help'")
		}
	}
	return nil
}
