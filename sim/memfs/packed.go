package memfs

import (
	"encoding/binary"
	"math"

	"github.com/forebay/forebay/workloads/content"
)

// packed is a compact, lossless encoding of a file's contents. The empty string is an empty file.
// Any other value starts with a format byte and a 4-byte size. There are two formats:
//
//   - generated stores only the content.ID from which all bytes can be regenerated. It suits cached
//     copies of the workload's files.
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

// with returns the file that results from writing p at offset, or false if neither format can
// represent the result. It uses the generated format only if p covers the whole file and equals the
// output of a content.ID. Otherwise it re-encodes the whole file in the sparse format, which is
// cheap because sparse files are small.
func (k packed) with(p []byte, offset int) (packed, bool) {
	size := max(k.size(), offset+len(p))
	out := binary.LittleEndian.AppendUint32(make([]byte, 1, 128), uint32(size))
	if id, ok := content.FromPrefix(p); ok && len(p) == size && size <= math.MaxInt32 && id.FirstMismatch(p, 0) < 0 {
		out[0] = generated
		return packed(binary.LittleEndian.AppendUint64(out, uint64(id))), true
	}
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
