package objectstore

import (
	"bytes"
	"hash"
	"hash/crc32"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// hashedBytes is the length of one read for a checksum, which stays in the CPU's cache.
const hashedBytes = 64 << 10

// PartData is the content of a part, in memory or in a file.
type PartData struct {
	content *io.SectionReader
	stream  *transfer.Stream // counts what is sent; may be nil
	crc     hash.Hash32      // of the bytes that the writer was given; may be nil

	// These are from the last call of Sum or CRC32.
	hash hash.Hash
	sum  []byte
}

// PartOf returns a part that is in memory.
func PartOf(data []byte) *PartData {
	return &PartData{content: io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))}
}

// Size returns the length in bytes.
func (d *PartData) Size() int64 { return d.content.Size() }

// Body returns a new reader of the content, for a request.
func (d *PartData) Body() io.ReadSeeker {
	return io.NewSectionReader(countedFile{d.content, d.stream}, 0, d.Size())
}

// Sum returns the checksum of the content.
func (d *PartData) Sum(h hash.Hash) ([]byte, error) {
	buffer := rpc.NewPageBuffer(hashedBytes)
	defer buffer.Free()

	h.Reset()
	if _, err := io.CopyBuffer(h, io.NewSectionReader(d.content, 0, d.Size()), buffer.Bytes()); err != nil {
		return nil, err
	}
	d.hash, d.sum = h, h.Sum(nil)
	return d.sum, nil
}

// CRC32 is Sum for the IEEE polynomial. Its first call may need no read.
func (d *PartData) CRC32() ([]byte, error) {
	if d.crc == nil {
		return d.Sum(crc32.NewIEEE())
	}

	d.hash, d.sum, d.crc = d.crc, d.crc.Sum(nil), nil
	return d.sum, nil
}

// changed reports whether the content differs from what it was for its last checksum.
func (d *PartData) changed() bool {
	if d.hash == nil {
		return false
	}

	before := d.sum
	now, err := d.Sum(d.hash)
	return err == nil && !bytes.Equal(before, now)
}

type countedFile struct {
	file   io.ReaderAt
	stream *transfer.Stream
}

func (f countedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.file.ReadAt(p, offset)
	f.stream.Moved(n)
	return n, err
}

// borrowedFile keeps the errors of a file from being taken for those of the network, and its end
// for that of a part.
type borrowedFile struct{ ufs.Lender }

func (f borrowedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.Lender.ReadAt(p, offset)
	if n < len(p) {
		return n, dfs.Errorf(dfs.Unknown, "", "", "cannot read the staging file at %d: %v", offset, err)
	}
	return n, nil
}
