package namespace

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Keys of TableMeta.
var (
	metaPosition       = []byte("position")   // the epoch and sequence of the last entry
	metaNextID         = []byte("next-inode") // all lower IDs are assigned or reserved
	metaVersions       = []byte("versions")   // new file versions are above this; set after a restore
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

// ttlKey returns a key that sorts by expiry. Users can set any modification time, so it clamps
// times that do not fit into Unix nanoseconds.
func ttlKey(expiry time.Time, id dfs.InodeID) []byte {
	ns := uint64(0)
	switch seconds := expiry.Unix(); {
	case seconds >= math.MaxInt64/int64(time.Second):
		ns = math.MaxInt64
	case seconds >= 0:
		ns = uint64(expiry.UnixNano())
	}
	return binary.BigEndian.AppendUint64(idKey(ns), uint64(id))
}

// expiry returns when n's TTL expires, or the zero time if it has none.
func expiry(n *inodestore.Inode) time.Time {
	if n.TTL <= 0 {
		return time.Time{}
	}
	return n.ModTime.Add(n.TTL)
}

// Expired reports whether n is a file whose TTL has expired.
func Expired(n *inodestore.Inode, now time.Time) bool {
	when := expiry(n)
	return !when.IsZero() && !n.IsDir() && n.Completed() && !when.After(now)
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
// where the file is. An inode has one exactly while its Writing flag is set.
type openWrite struct {
	location
	version   uint32
	session   dfs.SessionID
	writeType dfs.WriteType
}

func (w openWrite) encode() []byte {
	dst := make([]byte, 0, 12+len(w.name)) // enough for IDs of four bytes
	dst = binary.AppendUvarint(dst, uint64(w.version))
	dst = binary.AppendUvarint(dst, uint64(w.session))
	dst = append(dst, byte(w.writeType))
	dst = binary.AppendUvarint(dst, uint64(w.parent))
	return append(dst, w.name...)
}

// decodeOpenWrite decodes a value of TableOpenWrite. It returns Corrupted for malformed input.
func decodeOpenWrite(b []byte) (openWrite, error) {
	d := decoder{b: b}
	w := openWrite{
		version: uint32(d.uvarint()), session: dfs.SessionID(d.uvarint()), writeType: dfs.WriteType(d.byte()),
	}
	w.parent = dfs.InodeID(d.uvarint())
	w.name = string(d.b)
	if d.err != nil {
		return openWrite{}, dfs.Errorf(dfs.Corrupted, "decode open write", "", "impossible value %x", b)
	}
	return w, nil
}

// needsLocation reports whether n has a location record. All directories do, and so do files with
// content that something refers to by ID. A file without content is found through its open write,
// which saves a record per create.
func needsLocation(n *inodestore.Inode) bool {
	return n.IsDir() ||
		n.Version > 0 && (n.Persist != dfs.Persisted || n.Pinned || n.TTL > 0 || replicated(n) || everLinked(n))
}

// replicated reports whether n is listed in TableReplicas, as a file with content and replication
// bounds.
func replicated(n *inodestore.Inode) bool {
	return !n.IsDir() && n.Version > 0 && (n.ReplicationMin > 0 || n.ReplicationMax > 0)
}
