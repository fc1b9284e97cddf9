package namespace

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// overlay layers the proposed but unapplied effects over the applied state. Requests are evaluated
// against it. A value stays until the last entry that wrote it is applied, so entries can be
// retired in any order. Evaluator.mu guards it.
type overlay struct {
	base    inodestore.Reader
	dirs    map[dfs.InodeID]map[string]pendingInode
	records map[recordKey]pendingRecord
	absent  *nameCache
	spare   []map[string]pendingInode // empty maps for reuse
}

// spareDirs limits the number of empty per-directory maps kept for reuse. Reuse saves a busy
// directory from growing a new map for each journal entry.
const spareDirs = 16

// pendingInode is a proposed inode, or nil for a deletion, with the sequence number of the last
// journal entry that wrote it.
type pendingInode struct {
	inode    *inodestore.Inode
	sequence uint64
}

// pendingRecord is a proposed record value with the sequence number of the last journal entry that
// wrote it.
type pendingRecord struct {
	value    []byte // nil for a deletion
	sequence uint64
}

type recordKey struct {
	table inodestore.Table
	key   string
}

// newOverlay returns an empty overlay. base must be safe to read during Apply.
func newOverlay(base inodestore.Reader) *overlay {
	return &overlay{base: base, dirs: map[dfs.InodeID]map[string]pendingInode{}, records: map[recordKey]pendingRecord{},
		absent: newNameCache()}
}

// Child returns a directory entry, or nil. It reads the applied state without a lock. That is safe
// because a concurrent Apply changes only keys that are still in the overlay, and those are never
// read from the applied state.
func (o *overlay) Child(parent dfs.InodeID, name string) (*inodestore.Inode, error) {
	names := o.dirs[parent]
	if p, ok := names[name]; ok {
		return p.inode, nil
	}
	if o.absent.absent(parent, name) {
		return nil, nil
	}

	n, err := o.base.Child(parent, name)
	if n == nil && err == nil {
		err = o.absent.missed(o.base, parent, names)
	}
	return n, err
}

// Record returns a record, or nil. The caller must not modify it.
func (o *overlay) Record(t inodestore.Table, key []byte) ([]byte, error) {
	if p, ok := o.records[recordKey{t, string(key)}]; ok {
		return p.value, nil
	}
	return o.base.Record(t, key)
}

// openWrites returns the versions with a proposed open write of the session, in ascending order.
func (o *overlay) openWrites(id dfs.SessionID) []dfs.FileVersion {
	var out []dfs.FileVersion
	for k, p := range o.records {
		if w, err := decodeOpenWrite(p.value); k.table == inodestore.TableOpenWrite && p.value != nil &&
			err == nil && w.session == id {
			out = append(out, dfs.FileVersion{Inode: dfs.InodeID(keyID([]byte(k.key))), Version: w.version})
		}
	}

	slices.SortFunc(out, func(a, b dfs.FileVersion) int {
		return cmp.Or(cmp.Compare(a.Inode, b.Inode), cmp.Compare(a.Version, b.Version))
	})
	return out
}

// hasChildren reports whether a directory has any entries.
func (o *overlay) hasChildren(dir dfs.InodeID) (bool, error) {
	names := o.dirs[dir]
	for _, p := range names {
		if p.inode != nil {
			return true, nil
		}
	}

	found := false
	err := o.base.List(dir, "", func(n *inodestore.Inode) bool {
		_, deleted := names[n.Name]
		found = !deleted
		return !found
	})
	return found, err
}

// note adds an effect of the entry with the given sequence. It ignores session results.
func (o *overlay) note(e *effect, sequence uint64) {
	switch e.kind {
	case effectPutInode:
		o.put(e.inode.Parent, e.inode.Name, pendingInode{e.inode, sequence})
		o.absent.put(e.inode.Parent, e.inode.Name)
	case effectDeleteInode:
		o.put(e.parent, e.name, pendingInode{nil, sequence})
	case effectPutRecord:
		o.records[recordKey{e.table, string(e.key)}] = pendingRecord{e.value, sequence}
	case effectDeleteRecord:
		o.records[recordKey{e.table, string(e.key)}] = pendingRecord{nil, sequence}
	}
}

// put sets a proposed directory entry.
func (o *overlay) put(parent dfs.InodeID, name string, p pendingInode) {
	names := o.dirs[parent]
	if names == nil {
		if last := len(o.spare) - 1; last >= 0 {
			names, o.spare = o.spare[last], o.spare[:last]
		} else {
			names = map[string]pendingInode{}
		}
		o.dirs[parent] = names
	}
	names[name] = p
}

// forget removes an applied effect, unless a later entry has written the same key.
func (o *overlay) forget(e *effect, sequence uint64) {
	switch e.kind {
	case effectPutInode:
		o.drop(e.inode.Parent, e.inode.Name, sequence)
	case effectDeleteInode:
		o.drop(e.parent, e.name, sequence)
	case effectPutRecord, effectDeleteRecord:
		k := recordKey{e.table, string(e.key)}
		if o.records[k].sequence == sequence {
			delete(o.records, k)
		}
	}
}

// drop removes an applied directory entry from the overlay, unless a later journal entry has
// written the same name.
func (o *overlay) drop(parent dfs.InodeID, name string, sequence uint64) {
	names := o.dirs[parent]
	if names[name].sequence != sequence {
		return
	}

	delete(names, name)
	if len(names) == 0 {
		delete(o.dirs, parent)
		if len(o.spare) < spareDirs {
			o.spare = append(o.spare, names)
		}
	}
}

// Limits on nameCache.
const (
	maxNames          = 4 << 20 // hashes in total; the cache is cleared when it exceeds this
	learnAfterMisses  = 128     // failed lookups before a directory's names are loaded
	maxLearnedEntries = 20_000  // larger directories rely on the inode store's Bloom filters
	dirWeight         = 8       // the memory of one directory's empty set, counted as this many hashes
)

// nameCache is a negative lookup cache. For a directory that was created in this epoch or has had
// many failed lookups, it holds the hashes of all names. Without the cache, a create would have to
// check in the inode store that its name is unused, which costs more than the rest of the create.
//
// The cache never reports an existing name as absent, because every new name passes through this
// leader's evaluator. Evaluator.mu guards it.
type nameCache struct {
	dirs  map[dfs.InodeID]*nameSet
	total int // hashes, plus dirWeight per directory
}

// nameSet holds the name hashes of one directory. The field hashes is nil until they are loaded. A
// removed name stays in the set, which costs only an extra lookup in the inode store.
type nameSet struct {
	hashes   map[uint64]struct{}
	misses   int
	tooLarge bool // the directory is too large to load
}

func newNameCache() *nameCache { return &nameCache{dirs: map[dfs.InodeID]*nameSet{}} }

// addEmpty adds a newly created directory.
func (a *nameCache) addEmpty(dir dfs.InodeID) { a.add(dir, &nameSet{hashes: map[uint64]struct{}{}}) }

// add adds a directory, clearing the cache first if it is full.
func (a *nameCache) add(dir dfs.InodeID, s *nameSet) {
	if a.total+dirWeight > maxNames {
		*a = *newNameCache()
	}
	a.drop(dir)
	a.dirs[dir] = s
	a.total += dirWeight
}

// put adds a name. It must be called when the name is proposed, not when it is applied.
func (a *nameCache) put(dir dfs.InodeID, name string) {
	s := a.dirs[dir]
	if s == nil || s.hashes == nil {
		return
	}
	before := len(s.hashes)
	s.hashes[xxhash.Sum64String(name)] = struct{}{}
	a.total += len(s.hashes) - before
	if a.total > maxNames {
		*a = *newNameCache()
	}
}

// drop removes a directory.
func (a *nameCache) drop(dir dfs.InodeID) {
	if s := a.dirs[dir]; s != nil {
		a.total -= len(s.hashes) + dirWeight
		delete(a.dirs, dir)
	}
}

// absent reports whether dir definitely has no such name.
func (a *nameCache) absent(dir dfs.InodeID, name string) bool {
	s := a.dirs[dir]
	if s == nil || s.hashes == nil {
		return false
	}
	_, may := s.hashes[xxhash.Sum64String(name)]
	return !may
}

// missed records a failed lookup, and loads the directory's names after enough of them. pending
// holds the directory's proposed entries.
func (a *nameCache) missed(base inodestore.Reader, dir dfs.InodeID, pending map[string]pendingInode) error {
	s := a.dirs[dir]
	if s == nil {
		s = &nameSet{}
		a.add(dir, s)
	}

	s.misses++
	if s.misses < learnAfterMisses || s.tooLarge || s.hashes != nil {
		return nil
	}

	hashes := make(map[uint64]struct{})
	err := base.List(dir, "", func(n *inodestore.Inode) bool {
		hashes[xxhash.Sum64String(n.Name)] = struct{}{}
		return len(hashes) <= maxLearnedEntries
	})
	if err != nil {
		return err
	}

	if len(hashes) > maxLearnedEntries {
		s.tooLarge = true
		return nil
	}

	for name, p := range pending {
		if p.inode != nil {
			hashes[xxhash.Sum64String(name)] = struct{}{}
		}
	}

	s.hashes = hashes
	a.total += len(hashes)
	return nil
}
