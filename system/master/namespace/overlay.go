package namespace

import (
	"slices"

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

// spareDirs limits the maps kept for reuse, which save a busy directory from growing a new one for
// each entry.
const spareDirs = 16

// pendingInode is a proposed inode, or nil for a deletion, and the last entry that wrote it.
type pendingInode struct {
	inode    *inodestore.Inode
	sequence uint64
}

// pendingRecord is the same for a record.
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

// Child returns a directory entry, or nil. It reads the base without a lock, which is safe because
// Apply changes only keys that the overlay still shadows.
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

// record returns a record, or nil. The caller must not modify it.
func (o *overlay) record(t inodestore.Table, key []byte) ([]byte, error) {
	if p, ok := o.records[recordKey{t, string(key)}]; ok {
		return p.value, nil
	}
	return o.base.Record(t, key)
}

// openWrites returns the inodes with a proposed open write of the session, in ascending order.
func (o *overlay) openWrites(id dfs.SessionID) []dfs.InodeID {
	var out []dfs.InodeID
	for k, p := range o.records {
		if w, err := decodeOpenWrite(p.value); k.table == inodestore.TableOpenWrite && p.value != nil &&
			err == nil && w.session == id {
			out = append(out, dfs.InodeID(keyID([]byte(k.key))))
		}
	}
	slices.Sort(out)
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

// drop is forget for a directory entry.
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
