package namespace

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
)

// effectKind is the type of an effect. The values are persistent, so only append to the list.
type effectKind byte

const (
	effectPutInode effectKind = iota + 1
	effectDeleteInode
	effectPutRecord
	effectDeleteRecord
	effectResults
	effectIngest // value is a sorted table of inodes; see Stage
)

// effect is one unconditional put or delete. kind determines which fields are used. An effect is
// immutable once it is in a batch.
type effect struct {
	kind effectKind
	last bool // marks the last effect of an operation; not logged
	// The inode to put, on the leader that proposed it; other replicas have the encoded inode in
	// value.
	inode  *inodestore.Inode
	parent dfs.InodeID // with name, the key of an inode if inode is nil
	name   string
	table  inodestore.Table
	key    []byte
	value  []byte
	// replaces is the inode that is deleted or, if the operation knows it, overwritten. It is not
	// logged.
	replaces *inodestore.Inode
	// change classifies an effect on an inode for the cache leases. It is not logged.
	change cachelease.ChangeKind
	// results is set only for effectResults.
	results *sessionResults
}

// Upper bounds of encoded sizes.
const (
	effectOverheadBytes = 64  // an effect without its name, key and value
	inodeOverheadBytes  = 160 // an inode without its strings and extended attributes
	xattrOverheadBytes  = 8   // the lengths of an extended attribute's name and value
	resultBytes         = 64  // a result, even if it is the only one of its session
)

// size returns an upper bound of the encoded size of e, which must not be of kind effectResults.
func (e *effect) size() int {
	size := effectOverheadBytes + len(e.name) + len(e.key) + len(e.value)
	n := e.inode
	if n == nil {
		return size
	}

	size += inodeOverheadBytes + len(n.Name) + len(n.Target) + len(n.Owner) + len(n.Group) +
		len(n.Fingerprint) + len(n.StoredAttributes) + len(n.Replaces) + len(n.StorageClass) +
		len(n.Writer) + len(n.Mover) + len(n.Expected) + len(n.Held)
	for name, value := range n.Xattr {
		size += xattrOverheadBytes + len(name) + len(value)
	}
	return size
}

// dentry returns the directory entry that an effect on an inode changes.
func (e *effect) dentry() cachelease.Dentry {
	if e.inode != nil {
		return cachelease.Dentry{Parent: e.inode.Parent, Name: e.inode.Name}
	}
	return cachelease.Dentry{Parent: e.parent, Name: e.name}
}

// sessionResults holds the results of one session's mutations in one journal entry. The client has
// received the results with sequence numbers below ackedBelow, so those can be discarded.
type sessionResults struct {
	session    dfs.SessionID
	ackedBelow uint64
	results    []result
}

// result is the compact result of a mutation, from which a retry's reply is rebuilt. The meaning of
// count depends on the operation.
type result struct {
	sequence uint64
	inode    dfs.InodeID
	version  uint64
	count    int64
}

// entryHeader is the start of a journal entry.
type entryHeader struct {
	epoch    uint64 // random; identifies the Evaluator
	sequence uint64 // the entry's number in its epoch, from 1
	timeNs   int64  // the leader's clock; never decreases
}

// entryFormat must be raised when an older build could misread an entry. A new effect kind needs no
// new format, because an older build rejects it.
const entryFormat = 1

// appendEntry encodes an entry: the format, the header, and then the effects.
func appendEntry(dst []byte, h entryHeader, effects []effect) []byte {
	dst = append(dst, entryFormat)
	dst = binary.BigEndian.AppendUint64(dst, h.epoch)
	dst = binary.AppendUvarint(dst, h.sequence)
	dst = binary.AppendVarint(dst, h.timeNs)
	for i := range effects {
		dst = appendEffect(dst, &effects[i])
	}
	return dst
}

// appendEffect encodes an effect. All variable-length fields are length-prefixed.
func appendEffect(dst []byte, e *effect) []byte {
	dst = append(dst, byte(e.kind))
	switch e.kind {
	case effectPutInode:
		dst = binary.AppendUvarint(dst, uint64(e.inode.Parent))
		dst = appendText(dst, e.inode.Name)
		mark := len(dst)
		dst = append(dst, 0, 0) // Reserve two bytes for the length, which suffice for almost every inode.
		dst = inodestore.AppendInode(dst, e.inode)
		if n := len(dst) - mark - 2; n < 1<<14 {
			dst[mark], dst[mark+1] = byte(n&0x7f)|0x80, byte(n>>7)
			break
		}

		value := append([]byte(nil), dst[mark+2:]...)
		dst = appendBytes(dst[:mark], value)
	case effectDeleteInode:
		dst = binary.AppendUvarint(dst, uint64(e.parent))
		dst = appendText(dst, e.name)
	case effectPutRecord:
		dst = append(dst, byte(e.table))
		dst = appendBytes(dst, e.key)
		dst = appendBytes(dst, e.value)
	case effectDeleteRecord:
		dst = append(dst, byte(e.table))
		dst = appendBytes(dst, e.key)
	case effectIngest:
		dst = appendBytes(dst, e.value)
	case effectResults:
		dst = binary.AppendUvarint(dst, uint64(e.results.session))
		dst = appendBytes(dst, appendResults(nil, e.results))
	}
	return dst
}

// appendText appends a length-prefixed string.
func appendText(dst []byte, s string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// appendBytes appends a length-prefixed byte slice.
func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

// appendResults encodes s, both for an effect and for a record of TableSession.
func appendResults(dst []byte, s *sessionResults) []byte {
	dst = binary.AppendUvarint(dst, s.ackedBelow)
	for _, a := range s.results {
		dst = binary.AppendUvarint(dst, a.sequence)
		dst = binary.AppendUvarint(dst, uint64(a.inode))
		dst = binary.AppendUvarint(dst, a.version)
		dst = binary.AppendVarint(dst, a.count)
	}
	return dst
}

// decodeResults is the inverse of appendResults.
func decodeResults(session dfs.SessionID, b []byte) (*sessionResults, error) {
	d := decoder{b: b}
	s := &sessionResults{session: session, ackedBelow: d.uvarint()}
	for len(d.b) > 0 && d.err == nil {
		s.results = append(s.results, result{
			sequence: d.uvarint(),
			inode:    dfs.InodeID(d.uvarint()),
			version:  d.uvarint(),
			count:    d.varint(),
		})
	}
	return s, d.err
}

// decodeEntry decodes an entry and appends its effects, which alias b, to effects. It returns
// Corrupted for malformed input and UnsupportedFeature for a newer format.
func decodeEntry(effects []effect, b []byte) (entryHeader, []effect, error) {
	d := decoder{b: b}
	if format := d.byte(); d.err == nil && format != entryFormat {
		return entryHeader{}, nil, dfs.Errorf(dfs.UnsupportedFeature, "decode journal entry", "",
			"format %d was written by a newer version: upgrade this master", format)
	}
	h := entryHeader{epoch: d.uint64(), sequence: d.uvarint(), timeNs: d.varint()}
	for len(d.b) > 0 && d.err == nil {
		effects = append(effects, d.effect())
	}
	return h, effects, d.err
}

// decoder reads the fields of an entry. After the first failure it sets err and returns zero
// values. It never panics, and never allocates more than the input's size.
type decoder struct {
	b   []byte
	err error
}

// fail records a failure and discards the remaining input, so that loops end.
func (d *decoder) fail() {
	if d.err == nil {
		d.err = dfs.Errorf(dfs.Corrupted, "decode journal entry", "", "it is truncated or contains an invalid value")
	}
	d.b = nil
}

func (d *decoder) byte() byte {
	if len(d.b) < 1 {
		d.fail()
		return 0
	}
	v := d.b[0]
	d.b = d.b[1:]
	return v
}

// uint64 reads 8 bytes in big-endian order.
func (d *decoder) uint64() uint64 {
	if len(d.b) < 8 {
		d.fail()
		return 0
	}
	v := binary.BigEndian.Uint64(d.b)
	d.b = d.b[8:]
	return v
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) varint() int64 {
	v, n := binary.Varint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

// bytes reads a length-prefixed byte string. The result aliases the input, but has no spare
// capacity.
func (d *decoder) bytes() []byte {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		d.fail()
		return nil
	}
	v := d.b[:n:n]
	d.b = d.b[n:]
	return v
}

// effect reads one effect. An unknown kind or an invalid inode fails the whole entry, because an
// entry must be applied atomically.
func (d *decoder) effect() effect {
	e := effect{kind: effectKind(d.byte())}
	switch e.kind {
	// The parent and name are the inode's key, and are not part of its record.
	case effectPutInode:
		e.parent = dfs.InodeID(d.uvarint())
		e.name = string(d.bytes())
		e.value = d.bytes()
		if d.err == nil && inodestore.CheckInode(e.parent, e.name, e.value) != nil {
			d.fail()
		}
	case effectDeleteInode:
		e.parent = dfs.InodeID(d.uvarint())
		e.name = string(d.bytes())
	case effectPutRecord:
		e.table = inodestore.Table(d.byte())
		e.key = d.bytes()
		e.value = d.bytes()
	case effectDeleteRecord:
		e.table = inodestore.Table(d.byte())
		e.key = d.bytes()
	case effectIngest:
		e.value = d.bytes()
		if d.err == nil && inodestore.CheckTable(e.value) != nil {
			d.fail()
		}
	case effectResults:
		session := dfs.SessionID(d.uvarint())
		s, err := decodeResults(session, d.bytes())
		if err != nil {
			d.fail()
			return e
		}
		e.results = s
	default:
		d.fail()
	}
	return e
}

// decodeHeader decodes only the header of an entry.
func decodeHeader(b []byte) (entryHeader, error) {
	d := decoder{b: b}
	if format := d.byte(); d.err == nil && format != entryFormat {
		return entryHeader{}, dfs.Errorf(dfs.UnsupportedFeature, "decode journal entry", "",
			"format %d was written by a newer version: upgrade this master", format)
	}
	h := entryHeader{epoch: d.uint64(), sequence: d.uvarint(), timeNs: d.varint()}
	return h, d.err
}
