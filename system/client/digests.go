package client

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/rpc"
)

// maxDigests bounds what is known of a version: 16 MiB for its first TiB. Pages behind that are always sent.
const maxDigests = 1 << 20

// Digests tell which pages a new version of a file shares with a former one, so that those need not be sent (WithFormer). They are of
// whole pages, and do not change once they are given out. nil is valid, and knows no page.
//
// Bytes are compared, and no writes are tracked: so it does not matter how a page was changed, or who has forgotten that it was.
//
// INV-1: sums[i] is of page i of that version, which never changes (contract C4).
// INV-2: neither key nor sums leave the process. GMAC is then a universal hash: two pages that differ have the same sum once in 2^111
// times, whoever chose them (McGrew and Viega, 2004). The worker compares the CRC32C besides.
type Digests struct {
	file      dfs.FileVersion
	length    int64
	blockSize int64
	mac       cipher.AEAD
	sums      [][16]byte
}

// WithFormer has Create leave out the pages that are the same as in a former version of the file: workers take them from there. The Writer is given
// all bytes as ever. With nil all are sent, and Writer.Digests serves the next time.
//
// Such a write is not taken to another worker when it fails. The caller must be able to write the file again: see Writer.NeedsAll.
// Digests of another file, or of another block size, are ignored.
func WithFormer(d *Digests) Option { return func(o *options) { o.former, o.digests = d, true } }

// DigestsOf reads a copy of the version that s tells of, or of its beginning. What cannot be read is unknown, which is no error.
// The copy must not have been changed yet. If it was, only the worker's CRC32C stands between a changed page and the former one's bytes.
// A short last page has no digest: it is what an append changes.
func (c *Client) DigestsOf(s *dfs.FileStatus, copied io.Reader) *Digests {
	if s.Length < dfs.PageSizeBytes {
		return nil
	}
	d := c.core.newDigests(s, nil)
	page := rpc.NewPageBuffer(dfs.PageSizeBytes)
	defer page.Free()
	for d != nil && int64(len(d.sums)) < min(s.Length/dfs.PageSizeBytes, maxDigests) {
		if _, err := io.ReadFull(copied, page.Bytes()); err != nil {
			break
		}
		d.add(page.Bytes())
	}
	return d
}

// Of is d if it is of that version, and else nil: workers soon drop one that was replaced, and it would be asked for in vain.
func (d *Digests) Of(version dfs.FileVersion) *Digests {
	if d == nil || d.file != version {
		return nil
	}
	return d
}

// newDigests begins those of a version, with former's key if there is one. nil: its pages do not lie at multiples of their size, or this process
// may not use GCM so (FIPS).
func (c *core) newDigests(s *dfs.FileStatus, former *Digests) *Digests {
	if s.BlockSize <= 0 || s.BlockSize%dfs.PageSizeBytes != 0 {
		return nil
	}
	d := &Digests{file: s.File(), length: s.Length, blockSize: s.BlockSize}
	if former != nil {
		d.mac = former.mac
		return d
	}
	r := c.h.Rand()
	block, err := aes.NewCipher(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, r.Uint64()), r.Uint64()))
	if err == nil {
		d.mac, err = cipher.NewGCM(block)
	}
	if err != nil {
		return nil
	}
	return d
}

// add sums the next page.
func (d *Digests) add(page []byte) {
	var nonce [12]byte // the same for all, or sums could not be compared (INV-2)
	d.sums = append(d.sums, [16]byte(d.mac.Seal(nil, nonce[:], nil, page)))
}

// formerOf is the version that a write of s can take pages from; nil: none. THROUGH leaves nothing on workers.
func (o *options) formerOf(s *dfs.FileStatus) *Digests {
	if d := o.former; d != nil && len(d.sums) > 0 && d.file.Inode == s.ID && d.blockSize == s.BlockSize && o.writeType != dfs.WriteThrough {
		return d
	}
	return nil
}

// unchanged sums the next chunk, and tells whether the former version has the same. It is the Writer's own page that is summed, which is what
// the version gets whatever becomes of the caller's bytes meanwhile (INV-1).
func (w *Writer) unchanged(piece chunk) bool {
	page, i := piece.page.Bytes(), piece.offset/dfs.PageSizeBytes
	if !w.o.digests || w.o.writeType == dfs.WriteThrough || len(page) < dfs.PageSizeBytes || i >= maxDigests {
		return false
	}
	if i == 0 { // not before: small files pay for no key
		w.digests = w.c.core.newDigests(w.status, w.former)
	}
	if w.digests == nil {
		return false
	}
	w.digests.add(page)
	return w.former != nil && i < int64(len(w.former.sums)) && w.former.sums[i] == w.digests.sums[i]
}

// Digests are those of the version that was written WithFormer; nil unless Close has succeeded.
// After a failure those of the former version are as good as before.
func (w *Writer) Digests() *Digests {
	if !w.done || w.err != nil || w.digests == nil {
		return nil
	}
	d := *w.digests
	d.length = w.length
	return &d
}

// NeedsAll tells that a worker has failed a write that was to take pages from a former version: that is gone or damaged, or the worker is away or of an
// older release. No new version was made. Write the file again, WithFormer(nil).
func (w *Writer) NeedsAll() bool { return w.needsAll }

// sinkFailed is the error of a write that workers did not take.
// Kinds are not told apart: where sending all cannot help, that write fails as well, with the error that it always had.
func (w *Writer) sinkFailed(err error) error {
	w.needsAll = w.former != nil && w.ctx.Err() == nil
	return dfs.Wrap(err, "write", string(w.status.Path))
}
