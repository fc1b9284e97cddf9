package blockstore

import (
	"hash/crc32"
)

// chunkShift holds lookup tables that append chunkBytes zero bytes to a CRC32C. With them a page's
// checksum is computed from those of its chunks without a second pass over the data. This is zlib's
// crc32_combine with the operator precomputed for one length.
var chunkShift = func() (tables [4][256]uint32) {
	var operator [32]uint32 // appends one zero bit
	operator[0] = crc32.Castagnoli
	for i := 1; i < 32; i++ {
		operator[i] = 1 << (i - 1)
	}

	for bits := 1; bits < chunkBytes*8; bits *= 2 {
		var squared [32]uint32
		for i := range squared {
			squared[i] = gf2Multiply(&operator, operator[i])
		}
		operator = squared
	}

	for k := range tables {
		for b := range tables[k] {
			tables[k][b] = gf2Multiply(&operator, uint32(b)<<(8*k))
		}
	}
	return tables
}()

// gf2Multiply multiplies a vector by a matrix over GF(2).
func gf2Multiply(matrix *[32]uint32, v uint32) (out uint32) {
	for i := 0; v != 0; i++ {
		if v&1 != 0 {
			out ^= matrix[i]
		}
		v >>= 1
	}
	return out
}

// combineChecksums returns the CRC32C of the concatenation A+B, where before is the CRC32C of A and
// chunk is the CRC32C of B. B must be exactly chunkBytes long.
func combineChecksums(before, chunk uint32) uint32 {
	return chunkShift[0][before&0xff] ^ chunkShift[1][before>>8&0xff] ^ chunkShift[2][before>>16&0xff] ^
		chunkShift[3][before>>24] ^ chunk
}

// verify checks data against its chunk checksums and returns its CRC32C. It fails if there are
// fewer checksums than chunks.
func verify(data []byte, checksums []uint32) (crc uint32, ok bool) {
	for i := 0; len(data) > 0; i++ {
		n := min(len(data), chunkBytes)
		c := crc32.Checksum(data[:n], castagnoli)
		if i >= len(checksums) || checksums[i] != c {
			return 0, false
		}

		switch {
		case i == 0:
			crc = c
		case n == chunkBytes:
			crc = combineChecksums(crc, c)
		default:
			crc = crc32.Update(crc, castagnoli, data[:n])
		}
		data = data[n:]
	}
	return crc, true
}
