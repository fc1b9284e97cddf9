package format0

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
)

// decoder reads fields from b. After the first failure it returns zero values.
type decoder struct {
	b      []byte
	failed bool
}

func (d *decoder) fail() { d.b, d.failed = nil, true }

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.fail()
		return nil
	}

	v := d.b[:n:n]
	d.b = d.b[n:]
	return v
}

func (d *decoder) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

// uvarint also skips a signed varint.
func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}

	d.b = d.b[n:]
	return v
}

// bytes reads a length and then that many bytes.
func (d *decoder) bytes() []byte { return d.take(d.uvarint()) }

// since returns what has been read since b was start.
func (d *decoder) since(start []byte) []byte { return start[:len(start)-len(d.b)] }

func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

// keyID returns the big-endian number at the start of b, or 0 if b is too short.
func keyID(b []byte) uint64 {
	if len(b) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

func errMalformed(what string) error {
	return dfs.Errorf(dfs.Corrupted, "convert", "", "%s of format 0 is malformed", what)
}
