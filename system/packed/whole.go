package packed

import (
	"encoding/binary"
	"hash/crc32"
	"io"
)

// ReadWhole fills p, which must have r.Length bytes, with the file. It is cheaper than Read for a
// file of several chunks, which it verifies in place. The errors are those of Read, but after one,
// the content of p is undefined.
func (r Record) ReadWhole(segment io.ReaderAt, p []byte) error {
	if !r.valid() || int64(len(p)) != r.Length {
		return ErrMismatch
	}
	if r.Length <= chunkBytes { // A copy costs less than a second system call.
		_, err := r.Read(segment, p, 0)
		return err
	}

	header := make([]byte, headerBytes(r.Length))
	if err := readFull(segment, header, r.Offset); err != nil {
		return err
	}
	if decodeIdentity(header, r.Offset) != r {
		return ErrMismatch
	}
	if err := readFull(segment, p, r.Offset+int64(len(header))); err != nil {
		return err
	}

	for at := 0; at < len(p); at += chunkBytes {
		want := binary.LittleEndian.Uint32(header[identityBytes+at/chunkBytes*4:])
		if crc32.Checksum(p[at:min(at+chunkBytes, len(p))], castagnoli) != want {
			return ErrMismatch
		}
	}
	return nil
}
