package mountreads

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// A content is a sequence of cells, of which the last may be cut short. Each cell holds the file's
// number (1 byte), the version's number (3), its length (4) and the cell's offset (4). A byte holds
// seven bits and has its high bit set, so no content has a zero byte.
const cellBytes = 12

// version identifies a content. Its length is at least cellBytes.
type version struct {
	file, number, lengthBytes int
}

// String implements fmt.Stringer.
func (v version) String() string {
	return fmt.Sprintf("version %d of file %d (%d bytes)", v.number, v.file, v.lengthBytes)
}

// spread distributes 28 bits over four bytes.
func spread(n int) uint32 {
	return uint32(n&0x7f|n<<1&0x7f00|n<<2&0x7f0000|n<<3&0x7f000000) | 0x80808080
}

// gather is the inverse of spread.
func gather(b []byte) int {
	return int(b[0]&0x7f) | int(b[1]&0x7f)<<7 | int(b[2]&0x7f)<<14 | int(b[3]&0x7f)<<21
}

// encode returns the content of v. It reuses the memory of buf if that is large enough.
func (v version) encode(buf []byte) []byte {
	head := uint64(spread(v.file|v.number<<7)) | uint64(spread(v.lengthBytes))<<32
	buf = buf[:0]
	for len(buf) < v.lengthBytes {
		offset := spread(len(buf))
		buf = binary.LittleEndian.AppendUint64(buf, head)
		buf = binary.LittleEndian.AppendUint32(buf, offset)
	}
	return buf[:v.lengthBytes]
}

// decodeCell decodes the cell at the start of data, and reports whether there is a whole one.
func decodeCell(data []byte) (v version, offset int, ok bool) {
	if len(data) < cellBytes || bytes.IndexByte(data[:cellBytes], 0) >= 0 {
		return version{}, 0, false
	}

	id := gather(data)
	return version{file: id & 0x7f, number: id >> 7, lengthBytes: gather(data[4:])}, gather(data[8:]), true
}

// The kinds of violation.
const (
	mixture     = "mixture"
	zeros       = "zeros"
	wrongLength = "wrong length"
	wrongFile   = "wrong file"
	oldVersion  = "old version"
)

// violation explains why the result of a read is wrong.
type violation struct{ kind, detail string }

func violationf(kind, format string, args ...any) *violation {
	return &violation{kind, fmt.Sprintf(format, args...)}
}

// verifier verifies contents. It is not safe for concurrent use.
type verifier struct{ want []byte }

// verify returns the version of which data is the whole content. It returns a violation if there is
// none, or if that is not a version of file with a number of at least oldest.
func (c *verifier) verify(data []byte, file, oldest int) (version, *violation) {
	if len(data) < cellBytes {
		return version{}, violationf(wrongLength, "got only %d bytes", len(data))
	}

	v, _, ok := decodeCell(data)
	if !ok {
		return v, violationf(zeros, "got %d bytes that begin with %x", len(data), data[:cellBytes])
	}

	c.want = v.encode(c.want)
	common := min(len(data), v.lengthBytes)
	padded := len(data) > common && data[common] == 0
	if padded || !bytes.Equal(data[:common], c.want[:common]) {
		return v, describeDifference(v, data, c.want)
	}

	switch {
	case len(data) != v.lengthBytes:
		return v, violationf(wrongLength, "got %d bytes of %v", len(data), v)
	case v.file != file:
		return v, violationf(wrongFile, "got %v", v)
	case v.number < oldest:
		return v, violationf(oldVersion, "got %v, but version %d was acknowledged before the open", v, oldest)
	}
	return v, nil
}

// describeDifference says what data holds where it stops being want, which is the content of v.
func describeDifference(v version, data, want []byte) *violation {
	at := 0
	for at < len(want) && data[at] == want[at] {
		at++
	}

	start := fmt.Sprintf("got %d bytes: %d of %v, then", len(data), at, v)
	if data[at] == 0 {
		return violationf(zeros, "%s %d zeros", start, len(data[at:])-len(bytes.TrimLeft(data[at:], "\x00")))
	}

	next := min((at+cellBytes-1)/cellBytes*cellBytes, len(data))
	if other, offset, ok := decodeCell(data[next:]); ok {
		return violationf(mixture, "%s %v from offset %d", start, other, offset)
	}
	return violationf(mixture, "%s other bytes", start)
}
