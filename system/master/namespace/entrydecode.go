package namespace

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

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
		e.parent, e.name, e.value = dfs.InodeID(d.uvarint()), string(d.bytes()), d.bytes()
		if d.err == nil && inodestore.CheckInode(e.parent, e.name, e.value) != nil {
			d.fail()
		}
	case effectDeleteInode:
		e.parent, e.name = dfs.InodeID(d.uvarint()), string(d.bytes())
	case effectPutRecord:
		e.table, e.key, e.value = inodestore.Table(d.byte()), d.bytes(), d.bytes()
	case effectDeleteRecord:
		e.table, e.key = inodestore.Table(d.byte()), d.bytes()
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
