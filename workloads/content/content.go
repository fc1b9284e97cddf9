// Package content generates the bytes of test files from their path and version. Any range can be
// generated or verified on its own, without storing anything.
//
// Each eight-byte word is a hash of the file's ID and the word's position, so bytes from another
// file, version or offset are detected like corruption. The hash is invertible: the first word
// determines the ID, which lets the simulated under store recognize generated data and avoid
// storing it.
package content

import (
	"encoding/binary"
	"math/bits"
)

// ID identifies an unbounded byte sequence. A file's content is a prefix of it.
type ID uint64

const (
	golden = 0x9e3779b97f4a7c15
	// The multipliers of SplitMix64 (Steele, Lea, Flood 2014), and their inverses modulo 2^64.
	mulA, mulB         = 0xbf58476d1ce4e5b9, 0x94d049bb133111eb
	inverseA, inverseB = 0x96de1b173f119089, 0x319642b2d24d8ec3
	wordBytes          = 8
)

// Of returns the content ID for one version of a file. path is the absolute path at which the file
// was written, before any rename.
func Of(path string, version uint64) ID {
	h := uint64(14695981039346656037) // FNV-1a
	for i := range len(path) {
		h = (h ^ uint64(path[i])) * 1099511628211
	}
	for shift := 56; shift >= 0; shift -= 8 {
		h = (h ^ version>>shift&0xff) * 1099511628211
	}
	return ID(bits.RotateLeft64(h, 17) * golden)
}

// Bytes returns the first size bytes of the content.
func (id ID) Bytes(size int) []byte {
	data := make([]byte, size)
	id.Fill(data, 0)
	return data
}

// Fill fills p with the bytes starting at offset.
func (id ID) Fill(p []byte, offset int64) {
	i := uint64(offset) / wordBytes
	if skip := offset % wordBytes; skip > 0 {
		w := id.bytes(i)
		p = p[copy(p, w[skip:]):]
		i++
	}

	for ; len(p) >= wordBytes; i++ {
		binary.LittleEndian.PutUint64(p, id.word(i))
		p = p[wordBytes:]
	}

	w := id.bytes(i)
	copy(p, w[:])
}

// ReadAt implements io.ReaderAt. The content has no end, so it always fills p.
func (id ID) ReadAt(p []byte, offset int64) (int, error) {
	id.Fill(p, offset)
	return len(p), nil
}

// FirstMismatch returns the index of the first byte of p that differs from the content at offset,
// or -1.
func (id ID) FirstMismatch(p []byte, offset int64) int {
	i, at := uint64(offset)/wordBytes, 0
	if skip := int(offset % wordBytes); skip > 0 {
		w := id.bytes(i)
		for ; at < len(p) && skip+at < wordBytes; at++ {
			if p[at] != w[skip+at] {
				return at
			}
		}
		i++
	}

	for ; len(p)-at >= wordBytes; i++ {
		if d := binary.LittleEndian.Uint64(p[at:]) ^ id.word(i); d != 0 {
			return at + bits.TrailingZeros64(d)/8
		}
		at += wordBytes
	}

	w := id.bytes(i)
	for k := range p[at:] {
		if p[at+k] != w[k] {
			return at + k
		}
	}
	return -1
}

// FromPrefix returns the only ID whose content starts with the first eight bytes of p. It does not
// check the remaining bytes. ok is false if p is too short.
func FromPrefix(p []byte) (id ID, ok bool) {
	if len(p) < wordBytes {
		return 0, false
	}
	return ID(unmix(binary.LittleEndian.Uint64(p))), true
}

// FromRange is like FromPrefix for bytes at an offset, which must be a multiple of eight for ok to
// be true.
func FromRange(p []byte, offset int64) (id ID, ok bool) {
	id, ok = FromPrefix(p)
	return id - ID(offset/wordBytes)*golden, ok && offset%wordBytes == 0
}

// word returns the i-th word. Word 0 is the hash of the ID alone, which FromPrefix inverts.
func (id ID) word(i uint64) uint64 { return mix(uint64(id) + i*golden) }

func (id ID) bytes(i uint64) (w [wordBytes]byte) {
	binary.LittleEndian.PutUint64(w[:], id.word(i))
	return w
}

// mix is SplitMix64's finalizer: a permutation of all 64-bit numbers.
func mix(z uint64) uint64 {
	z = (z ^ z>>30) * mulA
	z = (z ^ z>>27) * mulB
	return z ^ z>>31
}

// unmix is the inverse of mix.
func unmix(z uint64) uint64 {
	z = (z ^ z>>31 ^ z>>62) * inverseB
	z = (z ^ z>>27 ^ z>>54) * inverseA
	return z ^ z>>30 ^ z>>60
}
