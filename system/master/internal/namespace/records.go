package namespace

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Keys of TableMeta.
var (
	metaPosition       = []byte("position")   // the epoch and sequence of the last entry
	metaNextID         = []byte("next-inode") // all lower IDs are assigned or reserved
	metaClusterVersion = []byte("cluster")    // the cluster Version
	metaAddress        = "address/"           // followed by a member ID; the value is its client address
)

// idKey encodes an ID so that keys sort by ID.
func idKey(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

// keyID decodes the ID at the start of key. It returns 0, which is never a valid ID, if key is too
// short.
func keyID(key []byte) uint64 {
	if len(key) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(key)
}

// location is an inode's parent and name, and the value of TableLocation.
type location struct {
	parent dfs.InodeID
	name   string
}

func (l location) encode() []byte {
	return append(binary.AppendUvarint(nil, uint64(l.parent)), l.name...)
}

// decodeLocation decodes a value of TableLocation. It returns Corrupted for malformed input.
func decodeLocation(b []byte) (location, error) {
	parent, n := binary.Uvarint(b)
	if n <= 0 {
		return location{}, dfs.Errorf(dfs.Corrupted, "decode inode location", "", "impossible value %x", b)
	}
	return location{dfs.InodeID(parent), string(b[n:])}, nil
}

// openWrite is the value of TableOpenWrite: which session is writing which version of a file, and
// where the file is. An inode in the tree has one exactly while its Writing flag is set.
type openWrite struct {
	location
	version   uint64
	session   dfs.SessionID
	writeType dfs.WriteType
	// provisional is CreateFile.provisional. It is encoded as provisionalBit in the write type.
	provisional bool
	// atomic is the operation that began an atomic write. Such a write has no location, and is
	// encoded with the parent 0 and the operation in place of the name.
	atomic *proto.CreateFile
	// reserved is set if an atomic write has a version of an existing file. A file can have many of
	// those, so the key has the version too. It is not encoded in the value.
	reserved bool
}

const provisionalBit = 0x80

// key returns the key of w, which is a write of the inode id.
func (w openWrite) key(id dfs.InodeID) []byte {
	if w.reserved {
		return binary.BigEndian.AppendUint64(idKey(uint64(id)), w.version)
	}
	return idKey(uint64(id))
}

func (w openWrite) through() bool { return persistAfter(w.writeType) == dfs.Persisted }

func (w openWrite) encode() []byte {
	dst := make([]byte, 0, 12+len(w.name)) // enough for IDs of four bytes
	dst = binary.AppendUvarint(dst, w.version)
	dst = binary.AppendUvarint(dst, uint64(w.session))
	dst = append(dst, byte(w.writeType))
	if w.provisional {
		dst[len(dst)-1] |= provisionalBit
	}
	dst = binary.AppendUvarint(dst, uint64(w.parent))
	if w.atomic != nil {
		op, _ := w.atomic.MarshalVT() // It cannot fail.
		return append(dst, op...)
	}
	return append(dst, w.name...)
}

// decodeOpenWrite decodes a value of TableOpenWrite. It returns Corrupted for malformed input.
func decodeOpenWrite(b []byte) (openWrite, error) {
	d := decoder{b: b}
	w := openWrite{
		version: d.uvarint(), session: dfs.SessionID(d.uvarint()), writeType: dfs.WriteType(d.byte()),
	}
	w.provisional = w.writeType&provisionalBit != 0
	w.writeType &^= provisionalBit
	w.parent = dfs.InodeID(d.uvarint())
	if w.parent != 0 {
		w.name = string(d.b)
	} else {
		w.atomic = new(proto.CreateFile)
		if d.err == nil {
			d.err = w.atomic.UnmarshalVT(d.b)
		}
	}

	if d.err != nil {
		return openWrite{}, dfs.Errorf(dfs.Corrupted, "decode open write", "", "impossible value %x", b)
	}
	return w, nil
}

// needsLocation reports whether n needs a record in TableLocation, which lets it be found by ID.
// All directories do, and so do completed files that background work refers to by ID. A file whose
// first write has not completed is found through its record in TableOpenWrite, which saves one
// record per create.
func needsLocation(n *inodestore.Inode) bool {
	return n.IsDir() || (n.Version > 0 && (n.Persist != dfs.Persisted || n.Pinned || n.Held != "" || replicated(n)))
}

// replicated reports whether n is listed in TableReplicas, as a file with content and replication
// bounds.
func replicated(n *inodestore.Inode) bool {
	return !n.IsDir() && n.Version > 0 && (n.ReplicationMin > 0 || n.ReplicationMax > 0)
}

// ReplicatedVersion returns the version of n to which replication bounds apply, or 0.
func ReplicatedVersion(n *inodestore.Inode) uint64 {
	if !replicated(n) {
		return 0
	}
	return n.Version
}

// putLocation writes the location record of n.
func (t *txn) putLocation(n *inodestore.Inode) {
	t.putRecord(inodestore.TableLocation, idKey(uint64(n.ID)), location{n.Parent, n.Name}.encode())
}

// reindex updates a file's records in TableLocation, TablePersist, TableReplicas, TablePin and
// TableHeld when its inode changes from before to n. It does not handle renames, which use
// relocate.
func (t *txn) reindex(before, n *inodestore.Inode) {
	t.reindexPin(before, n)
	t.reindexHeld(before, n)

	switch {
	case n.Persist == dfs.ToBePersisted:
		t.putRecord(inodestore.TablePersist, idKey(uint64(n.ID)), t.persistStamp(before, n))
	case before.Persist == dfs.ToBePersisted:
		t.deleteRecord(inodestore.TablePersist, idKey(uint64(n.ID)))
	}

	switch {
	case needsLocation(n):
		t.putLocation(n)
	case needsLocation(before):
		t.deleteRecord(inodestore.TableLocation, idKey(uint64(n.ID)))
	}

	switch {
	case replicated(n):
		t.putRecord(inodestore.TableReplicas, idKey(uint64(n.ID)), []byte{})
	case replicated(before):
		t.deleteRecord(inodestore.TableReplicas, idKey(uint64(n.ID)))
	}

	if f := t.e.onReplicated; f != nil && (replicated(before) || replicated(n)) {
		t.then(func() { f(before, n) })
	}
}

// persistParents marks the ancestors of n as persisted, because writing n to the under store has
// created them there. It stops at a mount point or at an ancestor that is already marked.
func (t *txn) persistParents(n *inodestore.Inode) error {
	for up := n; up.Parent != 0; {
		parent, err := inodeByID(t.e.view, t.e.view.Record, up.Parent)
		if err != nil {
			return err
		}
		if parent == nil || parent.Persist == dfs.Persisted || parent.MountID != 0 {
			return nil
		}

		marked := *parent
		marked.Persist = dfs.Persisted
		marked.Writer = ""
		t.putInode(&marked)
		up = parent
	}
	return nil
}

// persistUp marks dir and its ancestors as persisted.
func (t *txn) persistUp(dir *inodestore.Inode) error {
	if dir.Persist == dfs.Persisted || dir.MountID != 0 {
		return nil
	}
	marked := *dir
	marked.Persist = dfs.Persisted
	marked.Writer = ""
	t.putInode(&marked)
	return t.persistParents(dir)
}

// recordReader reads a record from the applied state or the overlay.
type recordReader func(inodestore.Table, []byte) ([]byte, error)

// inodeByID finds an inode by ID, through its record in TableLocation or TableOpenWrite. It returns
// nil if the inode has neither record.
func inodeByID(t tree, record recordReader, id dfs.InodeID) (*inodestore.Inode, error) {
	value, err := record(inodestore.TableLocation, idKey(uint64(id)))
	if err != nil {
		return nil, err
	}

	if value == nil {
		open, found, err := openWriteOf(record, id)
		if err != nil || !found {
			return nil, err
		}
		return open.find(t, id)
	}

	l, err := decodeLocation(value)
	if err != nil {
		return nil, err
	}
	return l.find(t, id)
}

// openWriteOf returns the open write of an inode, other than of a reserved version, if it has one.
func openWriteOf(record recordReader, id dfs.InodeID) (open openWrite, found bool, err error) {
	value, err := record(inodestore.TableOpenWrite, idKey(uint64(id)))
	if err != nil || value == nil {
		return openWrite{}, false, err
	}
	open, err = decodeOpenWrite(value)
	return open, err == nil, err
}

// writeOf returns the open write of a version, if it has one.
func writeOf(record recordReader, f dfs.FileVersion) (open openWrite, found bool, err error) {
	open, found, err = openWriteOf(record, f.Inode)
	if err != nil || (found && open.version == f.Version) {
		return open, found, err
	}

	value, err := record(inodestore.TableOpenWrite, openWrite{version: f.Version, reserved: true}.key(f.Inode))
	if err != nil || value == nil {
		return openWrite{}, false, err
	}
	open, err = decodeOpenWrite(value)
	open.reserved = true
	return open, err == nil, err
}

// inode returns the inode of the write w of the file id. For an atomic write, it is not in the
// tree.
func (w openWrite) inode(t tree, id dfs.InodeID) (*inodestore.Inode, error) {
	if w.atomic != nil {
		return w.pendingInode(id), nil
	}
	return w.find(t, id)
}

// find returns the inode at l if it has the given ID, and nil otherwise. A location can be stale
// inside a removed directory.
func (l location) find(t tree, id dfs.InodeID) (*inodestore.Inode, error) {
	n, err := t.Child(l.parent, l.name)
	if err != nil || n == nil || n.ID != id {
		return nil, err
	}
	return n, nil
}

// pathOf returns the path of n by following the location records of its ancestors. It returns
// NotFound if one of them was removed. Renames can nest a tree to any depth, so the path may exceed
// dfs.MaxPathBytes.
func pathOf(t tree, record recordReader, n *inodestore.Inode) (dfs.Path, error) {
	names := []string{}
	visited := dfs.RootID // the ancestor at the last depth that was a power of two, as in Brent's algorithm
	for depth := uint(1); n.ID != dfs.RootID; depth++ {
		if n.ID == visited {
			panic("namespace: the tree has a cycle")
		}
		if bits.OnesCount(depth) == 1 {
			visited = n.ID
		}

		names = append(names, n.Name)
		if n.Parent == dfs.RootID {
			break
		}

		up, err := inodeByID(t, record, n.Parent)
		if err != nil {
			return "", err
		}
		if up == nil {
			return "", dfs.Errorf(dfs.NotFound, "find path", "", "inode %d is in a removed directory", n.ID)
		}
		n = up
	}

	var b strings.Builder
	for _, name := range slices.Backward(names) {
		b.WriteByte('/')
		b.WriteString(name)
	}

	if b.Len() == 0 {
		return dfs.Root, nil
	}
	return dfs.Path(b.String()), nil
}
