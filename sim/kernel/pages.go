package kernel

import (
	"maps"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

// PageBytes is the size of a page.
const PageBytes = 4096

const (
	maxReadaheadPages = 8
	// One read in pageEvictionOdds finds that its page has been evicted.
	pageEvictionOdds = 16
)

// page is one page of the page cache. A page that is not locked is up to date.
type page struct {
	data        [PageBytes]byte
	dirty       bool
	locked      host.Event // not nil while a request uses the page; set when that ends
	writingBack bool
}

func (p *page) unlock() {
	p.locked.Set()
	p.locked = nil
}

func (n *inode) pageIndexes() []int64 { return slices.Sorted(maps.Keys(n.pages)) }

// unlockedPage waits until a page is not locked, and returns it, or nil if it is not cached.
func (n *inode) unlockedPage(index int64) *page {
	for {
		p := n.pages[index]
		if p == nil || p.locked == nil {
			return p
		}
		wait(p.locked)
	}
}

// page returns an up-to-date page, which it reads through f if necessary. Errors of readahead are
// ignored, and the page is then requested on its own.
func (n *inode) page(f *File, index int64) (*page, error) {
	p := n.unlockedPage(index)
	if p != nil && !p.dirty && n.k.evicts(pageEvictionOdds) {
		delete(n.pages, index)
	}

	for readahead := true; ; {
		if p := n.unlockedPage(index); p != nil {
			return p, nil
		}

		count := int64(1)
		if readahead {
			count += n.k.machine.Rand().Int64N(maxReadaheadPages)
		}
		err := n.readPages(f, index, count)
		if err != nil && !readahead {
			return nil, err
		}
		readahead = err == nil
	}
}

// readPages reads up to limit missing pages with one request. After a short reply it pads the pages
// with zeros, and takes the end of the reply for the end of the file (fuse_short_read).
func (n *inode) readPages(f *File, first, limit int64) error {
	var pages []*page
	for i := first; i == first || (i < first+limit && i*PageBytes < n.size && n.pages[i] == nil); i++ {
		n.pages[i] = &page{locked: n.k.machine.NewEvent()}
		pages = append(pages, n.pages[i])
	}

	version := n.k.attrVersion
	data, err := f.sendRead(first*PageBytes, len(pages)*PageBytes, 0)
	end := first*PageBytes + int64(len(data))
	short := err == nil && len(data) < len(pages)*PageBytes
	if short && end < n.size && version >= n.version && !n.sizeUnstable {
		n.bumpVersion()
		n.size = end
	}

	for i, p := range pages {
		if err != nil {
			delete(n.pages, first+int64(i))
		}
		copy(p.data[:], data[min(i*PageBytes, len(data)):])
		p.unlock()
	}
	return err
}

// readCached copies from the page cache, up to the cached size (filemap_read).
func (n *inode) readCached(f *File, offset int64, count int) ([]byte, error) {
	var data []byte
	for len(data) < count && offset < n.size {
		p, err := n.page(f, offset/PageBytes)
		if err != nil && len(data) == 0 {
			return nil, err
		}
		if err != nil || offset >= n.size {
			break
		}

		within := offset % PageBytes
		length := min(PageBytes-within, n.size-offset, int64(count-len(data)))
		data = append(data, p.data[within:within+length]...)
		offset += length
	}
	return data, nil
}

// writeThrough copies data into the page cache and sends it (fuse_perform_write). The caller holds
// the inode's lock.
func (n *inode) writeThrough(f *File, data []byte, offset int64) (written int, err error) {
	n.sizeUnstable = offset+int64(len(data)) > n.size
	for written < len(data) && err == nil {
		var count int
		count, err = n.writePages(f, data[written:], offset+int64(written))
		written += count
	}

	if written > 0 {
		n.wrote(offset + int64(written))
	}
	n.sizeUnstable = false
	return written, err
}

// writePages sends one WRITE (fuse_fill_write_pages). The request ends with the first page that it
// covers only in part and that is not cached. That page stays locked until the reply.
func (n *inode) writePages(f *File, data []byte, offset int64) (int, error) {
	var partial *page
	touched := map[int64]*page{}
	length := 0
	for length < len(data) && partial == nil {
		at := offset + int64(length)
		index := at / PageBytes
		p := n.unlockedPage(index)
		missing := p == nil
		if missing {
			p = &page{}
			n.pages[index] = p
		}

		copied := copy(p.data[at%PageBytes:], data[length:])
		length += copied
		touched[index] = p
		if missing && copied < PageBytes {
			p.locked = n.k.machine.NewEvent()
			partial = p
		}
	}

	count, err := f.sendWrite(data[:length], offset, 0)
	for index, p := range touched {
		invalid := p == partial || (count < length && p.locked == nil)
		if invalid && n.pages[index] == p {
			delete(n.pages, index)
		}
	}

	if partial != nil {
		partial.unlock()
	}
	if err == nil && count < length {
		err = syscall.EIO
	}
	return count, err
}

// writeBack sends a page if it is dirty: the whole page, up to the cached size.
func (n *inode) writeBack(index int64) {
	p := n.unlockedPage(index)
	if p == nil || !p.dirty {
		return
	}

	p.dirty = false
	p.locked = n.k.machine.NewEvent()
	for n.truncating != nil {
		wait(n.truncating)
	}

	p.writingBack = true
	if length := min(PageBytes, n.size-index*PageBytes); length > 0 {
		data := slices.Clone(p.data[:length])
		if _, err := n.mapped[0].sendWrite(data, index*PageBytes, fuse.WRITE_CACHE); err != nil {
			n.writeErrors++
			n.lastWriteError = err
		}
		n.statStale = true
	}

	p.writingBack = false
	p.unlock()
}

// writeBackAll sends the dirty pages, and waits for those that are being sent.
func (n *inode) writeBackAll() {
	for _, index := range n.pageIndexes() {
		if p := n.pages[index]; p != nil && (p.dirty || p.writingBack) {
			n.writeBack(index)
		}
	}
}

func (n *inode) awaitWriteback() {
	for _, index := range n.pageIndexes() {
		if p := n.pages[index]; p != nil && p.writingBack {
			wait(p.locked)
		}
	}
}

// invalidatePages writes back and drops the pages from the one that contains offset on
// (invalidate_inode_pages2_range).
func (n *inode) invalidatePages(offset int64) {
	for _, index := range n.pageIndexes() {
		if index < offset/PageBytes {
			continue
		}
		for p := n.unlockedPage(index); p != nil && p.dirty; p = n.unlockedPage(index) {
			n.writeBack(index)
		}
		delete(n.pages, index)
	}
}

// truncatePages discards the cached bytes from size on, even if they are dirty
// (truncate_pagecache).
func (n *inode) truncatePages(size int64) {
	for _, index := range n.pageIndexes() {
		if index < size/PageBytes {
			continue
		}

		p := n.unlockedPage(index)
		if index*PageBytes >= size {
			delete(n.pages, index)
		} else if p != nil {
			clear(p.data[size%PageBytes:])
		}
	}
}

// zeroPages clears the cached bytes of a range (truncate_pagecache_range).
func (n *inode) zeroPages(start, end int64) {
	for _, index := range n.pageIndexes() {
		from := max(start-index*PageBytes, 0)
		to := min(end-index*PageBytes, PageBytes)
		if from >= to {
			continue
		}

		p := n.unlockedPage(index)
		if to-from == PageBytes {
			delete(n.pages, index)
		} else if p != nil {
			clear(p.data[from:to])
		}
	}
}
