package inodestore

import (
	"encoding/binary"
	"encoding/hex"
	"math"
	"strconv"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// decoder reads the fields of an inode record. After the first failure it returns zero values.
type decoder struct {
	buf     []byte
	mask    uint64
	failure string // the first failure, or ""
}

// fail records the first failure and discards the remaining input, so that loops end.
func (d *decoder) fail(why string) {
	if d.failure == "" {
		d.failure = why
	}
	d.buf = nil
}

// uvarint reads an unsigned varint.
func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.buf)
	if n <= 0 {
		d.fail("truncated number")
		return 0
	}
	d.buf = d.buf[n:]
	return v
}

// varint reads a signed varint.
func (d *decoder) varint() int64 {
	v, n := binary.Varint(d.buf)
	if n <= 0 {
		d.fail("truncated number")
		return 0
	}
	d.buf = d.buf[n:]
	return v
}

// uint reads an optional unsigned field, or returns absent if bit is not set. It fails if the value
// exceeds limit, the maximum of the field's type.
func (d *decoder) uint(bit, absent, limit uint64) uint64 {
	if d.mask&bit == 0 {
		return absent
	}
	v := d.uvarint()
	if v > limit {
		d.fail("number out of range")
		return 0
	}
	return v
}

// int reads an optional signed field, or returns absent if bit is not set.
func (d *decoder) int(bit uint64, absent int64) int64 {
	if d.mask&bit == 0 {
		return absent
	}
	return d.varint()
}

// int32 reads an optional 32-bit field whose default is 0.
func (d *decoder) int32(bit uint64) int32 {
	v := d.int(bit, 0)
	if v < math.MinInt32 || v > math.MaxInt32 {
		d.fail("number out of range")
		return 0
	}
	return int32(v)
}

// bytes reads a length-prefixed byte string. The result aliases the record.
func (d *decoder) bytes() []byte {
	size := d.uvarint()
	if size > uint64(len(d.buf)) {
		d.fail("truncated string")
		return nil
	}
	b := d.buf[:size]
	d.buf = d.buf[size:]
	return b
}

// packed reads an optional packed fingerprint; see encoder.packed.
func (d *decoder) packed() (fingerprint string, changeStamp uint32) {
	if d.mask&hasPacked == 0 {
		return "", 0
	}

	header := d.uint(hasPacked, 0, (math.MaxUint32+1)*maxHashBytes-1)
	parts := header / maxHashBytes
	size := int(header%maxHashBytes) + 1
	if len(d.buf) < size {
		d.fail("truncated fingerprint")
		return "", 0
	}

	var space [2*maxHashBytes + len("-4294967295")]byte
	text := hex.AppendEncode(space[:0], d.buf[:size])
	d.buf = d.buf[size:]
	if size == dfs.DigestBytes {
		return string(text), uint32(parts)
	}
	if parts > 0 {
		text = strconv.AppendUint(append(text, '-'), parts, 10)
	}
	return string(text), 0
}

// principal reads an optional string that few distinct values share, such as a user or group name,
// and interns it.
func (d *decoder) principal(bit uint64, absent string) string {
	if d.mask&bit == 0 {
		return absent
	}
	return principals.intern(d.bytes())
}

// time reads an optional timestamp as UTC. Without seconds it returns the zero time, ignoring any
// nanoseconds.
func (d *decoder) time(secondsBit, nanosBit uint64) time.Time {
	seconds := d.int(secondsBit, 0)
	fraction := d.uint(nanosBit, 0, 999_999_999<<1)
	nanos := fraction >> 1
	if fraction&1 != 0 {
		nanos *= 1e6
	}
	if d.mask&secondsBit == 0 {
		return time.Time{}
	}
	if seconds > math.MaxInt64-epochSeconds || nanos >= 1e9 {
		d.fail("time out of range")
		return time.Time{}
	}
	return time.Unix(seconds+epochSeconds, int64(nanos)).UTC()
}

// xattr reads the extended attributes. The values are non-nil copies.
func (d *decoder) xattr() map[string][]byte {
	if d.mask&hasXattr == 0 {
		return nil
	}

	count := d.uvarint()
	if count > uint64(len(d.buf)) { // Bound the allocation for a corrupted count.
		d.fail("more attributes than bytes")
		return nil
	}
	if count == 0 { // Canonicalize an empty map to nil.
		return nil
	}

	attributes := make(map[string][]byte, count)
	for range count {
		name := string(d.bytes())
		attributes[name] = append([]byte{}, d.bytes()...)
	}
	return attributes
}

// DecodeInode decodes the record stored at (parent, name). It retains name but not record. It
// returns dfs.Corrupted for a malformed record or one with unknown fields.
func DecodeInode(parent dfs.InodeID, name string, record []byte) (*Inode, error) {
	n := new(Inode)
	if err := n.decode(parent, name, record); err != nil {
		return nil, err
	}
	return n, nil
}

// decode fills n from its record and its key, (parent, name).
func (n *Inode) decode(parent dfs.InodeID, name string, record []byte) error {
	d := decoder{buf: record}
	d.mask = d.uvarint()
	if d.mask&^knownBits != 0 {
		d.fail("unknown field: upgrade Forebay")
	}

	d.fields(n)
	n.Parent, n.Name = parent, name
	n.ID += parent
	if len(d.buf) > 0 {
		d.fail("trailing bytes")
	}
	if d.failure != "" {
		return dfs.Errorf(dfs.Corrupted, "decode inode", name, "entry of directory %d: %s", uint64(parent), d.failure)
	}
	return nil
}

// fields reads everything after the mask, leaving ID relative to the parent's. The order of the
// calls defines the format, so a new field must go at the end.
func (d *decoder) fields(n *Inode) {
	kind := dfs.TypeFile
	switch d.mask & (hasDirectory | hasSymlink | hasSpecial) {
	case 0:
	case hasDirectory:
		kind = dfs.TypeDirectory
	case hasSymlink:
		kind = dfs.TypeSymlink
	case hasSpecial:
		kind = dfs.TypeSpecial
	default:
		d.fail("more than one file type")
	}

	*n = defaults(kind)
	n.Owner = d.principal(hasOwner, n.Owner)
	n.Group = d.principal(hasGroup, n.Group)
	n.DiscoveredHour = uint32(d.uint(hasDiscovered, 0, math.MaxUint32))
	n.Mode = uint32(d.uint(hasMode, uint64(n.Mode), math.MaxUint32))
	n.ID = dfs.InodeID(d.varint())
	n.Length = int64(d.uint(hasLength, 0, math.MaxInt64))
	if d.mask&hasNegativeLength != 0 {
		n.Length = ^n.Length
	}

	n.Fingerprint, n.ChangeStamp = d.packed()
	n.ModTime = d.time(hasModTime, hasModNanos)
	n.Version = d.uint(hasVersion, n.Version, math.MaxUint64)
	n.LastVersion = d.uint(hasLastVersion, n.Version, math.MaxUint64)
	n.Persist = dfs.PersistState(d.uint(hasPersist, uint64(n.Persist), math.MaxUint8))
	n.BlockSize = d.int(hasBlockSize, n.BlockSize)
	if d.mask&hasFingerprint != 0 {
		n.Fingerprint = string(d.bytes())
	}

	n.MountID = dfs.MountID(d.uint(hasMountID, 0, math.MaxUint64))
	n.Pinned = d.mask&hasPinned != 0
	n.Loaded = d.mask&hasLoaded != 0
	n.Writing = d.mask&hasWriting != 0
	n.ReplicationMin = d.int32(hasReplicaMin)
	n.ReplicationMax = d.int32(hasReplicaMax)
	n.ReplicationDurable = d.int32(hasReplicaDurable)
	n.Xattr = d.xattr()
	n.ChangeTime = d.time(hasChangeTime, hasChangeNanos)
	n.Unpublished = d.mask&hasUnpublished != 0
	n.OverwriteUnconfirmed = d.mask&hasUnconfirmed != 0
	n.Explicit = d.mask&hasExplicit != 0
	n.Private = d.mask&hasPrivate != 0
	n.Unattributed = d.mask&hasUnattributed != 0
	n.Prunable = d.mask&hasPrunable != 0
	n.Emptied = d.mask&hasEmptied != 0
	n.StoreACL = d.mask&hasStoreACL != 0
	n.OwnMarker = d.mask&hasOwnMarker != 0
	n.StoredAttributes = d.principal(hasStoredAttributes, "")
	n.Replaces = d.principal(hasReplaces, "")
	if d.mask&hasTarget != 0 {
		n.Target = string(d.bytes())
	}

	n.StorageClass = d.principal(hasStorageClass, "")
	n.Writer = d.principal(hasWriter, "")
	n.Mover = d.principal(hasMover, "")
	n.Expected = d.principal(hasExpected, "")
	n.PinnedByPolicy = d.mask&hasPinnedByPolicy != 0
	n.PolicyReplicas = d.int32(hasPolicyReplicas)
	n.HashScope = d.uint(hasHashScope, 0, math.MaxUint64)
	n.Held = d.principal(hasHeld, "")
}

// internLimit is the maximum number of interned strings.
const internLimit = 4096

var principals interner

// interner deduplicates strings and never evicts them. It is safe for concurrent use.
type interner struct {
	mu     sync.RWMutex
	shared map[string]string
}

// intern returns a string equal to b. Only the first internLimit distinct strings are shared.
func (i *interner) intern(b []byte) string {
	i.mu.RLock()
	s, ok := i.shared[string(b)] // does not allocate
	i.mu.RUnlock()

	if ok {
		return s
	}

	s = string(b)
	i.mu.Lock()
	defer i.mu.Unlock()

	if i.shared == nil {
		i.shared = make(map[string]string)
	}
	if len(i.shared) < internLimit {
		i.shared[s] = s
	}
	return s
}
