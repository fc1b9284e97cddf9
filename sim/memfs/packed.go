package memfs

import (
	"encoding/binary"
	"math"

	"github.com/forebay/forebay/workloads/content"
)

// packed is a compact, lossless encoding of a file's contents. The empty string is an empty file.
// Any other value starts with a format byte and a 4-byte size. There are two formats:
//
//   - generated stores only the content.ID from which the bytes can be regenerated, and then the
//     start and end (4 bytes each) of the holes. It suits cached copies of the workload's files.
//   - sparse stores the index (1 byte) and value (uvarint) of each nonzero 8-byte word. It suits a
//     worker's meta files, which are mostly zeros.
type packed string

const (
	generated = 'g'
	sparse    = 's'

	headBytes      = 5
	wordBytes      = 8
	maxSparseBytes = 256 * wordBytes // the word index must fit in one byte
)

func (k packed) size() int {
	if k == "" {
		return 0
	}
	return int(binary.LittleEndian.Uint32([]byte(k[1:headBytes])))
}

// read fills p from offset. The range must be within the file.
func (k packed) read(p []byte, offset int) {
	if k == "" {
		return
	}

	rest := []byte(k[headBytes:])
	if k[0] == generated {
		content.ID(binary.LittleEndian.Uint64(rest)).Fill(p, int64(offset))
		for _, h := range k.holes() {
			clear(p[min(max(h.start-offset, 0), len(p)):min(max(h.end-offset, 0), len(p))])
		}
		return
	}

	clear(p)
	for len(rest) > 0 {
		value, n := binary.Uvarint(rest[1:])
		if at := int(rest[0])*wordBytes - offset; at > -wordBytes && at < len(p) {
			var word [wordBytes]byte
			binary.LittleEndian.PutUint64(word[:], value)
			copy(p[max(at, 0):], word[max(-at, 0):])
		}
		rest = rest[1+n:]
	}
}

// hole is a range of zeros in a generated file.
type hole struct{ start, end int }

// holes returns the holes of a file that is generated or empty.
func (k packed) holes() (all []hole) {
	for at := headBytes + wordBytes; at < len(k); at += 8 {
		pair := []byte(k[at : at+8])
		all = append(all, hole{int(binary.LittleEndian.Uint32(pair)), int(binary.LittleEndian.Uint32(pair[4:]))})
	}
	return all
}

// withGenerated is with for the generated format. p must be the output of a content.ID, and must
// either replace the file or have the same ID as the rest of it.
func (k packed) withGenerated(p []byte, offset int) (packed, bool) {
	end := offset + len(p)
	size := max(k.size(), end)
	id, ok := content.FromRange(p, int64(offset))
	if !ok || size > math.MaxInt32 {
		return "", false
	}

	out := binary.LittleEndian.AppendUint32([]byte{generated}, uint32(size))
	out = binary.LittleEndian.AppendUint64(out, uint64(id))
	if len(p) == size {
		k = ""
	}

	sameID := k == "" || (k[0] == generated && string(k[headBytes:len(out)]) == string(out[headBytes:]))
	if !sameID || id.FirstMismatch(p, int64(offset)) >= 0 {
		return "", false
	}

	for _, h := range append(k.holes(), hole{k.size(), size}) {
		for _, left := range []hole{{h.start, min(h.end, offset)}, {max(h.start, end), h.end}} {
			if left.start < left.end {
				out = binary.LittleEndian.AppendUint32(out, uint32(left.start))
				out = binary.LittleEndian.AppendUint32(out, uint32(left.end))
			}
		}
	}
	return packed(out), true
}

// with returns the file that results from writing p at offset, or false if neither format can
// represent the result. Unless the generated format can, it re-encodes the whole file in the sparse
// format, which is cheap because sparse files are small.
func (k packed) with(p []byte, offset int) (packed, bool) {
	if next, ok := k.withGenerated(p, offset); ok {
		return next, true
	}

	size := max(k.size(), offset+len(p))
	out := binary.LittleEndian.AppendUint32(make([]byte, 1, 128), uint32(size))
	if size > maxSparseBytes {
		return "", false
	}

	var all [maxSparseBytes]byte
	k.read(all[:k.size()], 0)
	copy(all[offset:], p)

	out[0] = sparse
	for at := 0; at < size; at += wordBytes {
		if value := binary.LittleEndian.Uint64(all[at:]); value != 0 {
			out = binary.AppendUvarint(append(out, byte(at/wordBytes)), value)
		}
	}
	return packed(out), true
}
