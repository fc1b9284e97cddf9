package blockstore

import (
	"math/bits"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// blockHandle is a block together with its file, for use after mu has been released.
type blockHandle struct {
	file  *file
	block *block
}

// has reports whether a page is cached.
func (b *block) has(page int) bool {
	return page>>6 < len(b.valid) && b.valid[page>>6]&(1<<(page&63)) != 0
}

// id returns the block's key in eviction policies and block reports.
func (b *block) id(f *file) dfs.BlockID { return dfs.BlockID{File: f.id, Index: b.index} }

// newBlock returns an empty block on a tier and adds its reference to the pair. The caller must
// hold mu.
func (s *Store) newBlock(f *file, index uint32, tierIndex int) *block {
	s.pairFor(f, tierIndex).refs++
	return &block{index: index, tier: tierIndex}
}

// set marks a page of pageBytes bytes as cached. The caller must hold mu or have exclusive access
// to the block.
func (b *block) set(g geometry, page int, checksums *pageChecksums, pageBytes int64) {
	start, _ := g.span(b.index, page)
	b.end = max(b.end, start+pageBytes)
	b.writtenEnd = max(b.writtenEnd, b.end)
	for page>>6 >= len(b.valid) {
		b.valid = append(b.valid, 0)
	}
	chunks := int(pageBytes+chunkBytes-1) / chunkBytes
	if need := page*chunksPerPage + chunks; need > len(b.checksums) {
		b.checksums = slices.Grow(b.checksums, need-len(b.checksums))[:need]
	}
	copy(b.checksums[page*chunksPerPage:], checksums[:chunks])
	if !b.has(page) {
		b.valid[page>>6] |= 1 << (page & 63)
		b.pages++
	}
}

// clear marks a page as absent. If it was the last page, the block now ends where the page began.
func (b *block) clear(g geometry, page int) {
	if !b.has(page) {
		return
	}
	b.valid[page>>6] &^= 1 << (page & 63)
	b.pages--
	if start, end := b.span(g, page); end == b.end {
		b.end = start
	}
}

// span returns the range of a page as it was stored, regardless of g.length.
func (b *block) span(g geometry, page int) (start, end int64) {
	g.length = b.end
	return g.span(b.index, page)
}

// covers reports whether a page is cached and at least as long as ref requires. b may be nil. The
// caller must hold mu.
func (b *block) covers(ref *Ref, page int) bool {
	if b == nil || !b.has(page) {
		return false
	}
	_, want := ref.geometry().span(b.index, page)
	_, end := b.span(ref.geometry(), page)
	return want <= end
}

// pageList returns the cached pages in ascending order. The caller must hold mu or own the block's
// busy marker.
func (b *block) pageList() (pages []int) {
	for i, word := range b.valid {
		for ; word != 0; word &= word - 1 {
			pages = append(pages, i<<6+bits.TrailingZeros64(word))
		}
	}
	return pages
}

// indexes returns the indexes of the file's blocks, complete or not, in ascending order. The caller
// must hold mu.
func (f *file) indexes() []uint32 {
	indexes := make([]uint32, 0, 1+len(f.blocks.rest))
	if f.blocks.first != nil {
		indexes = append(indexes, 0)
	}
	for index := range f.blocks.rest {
		indexes = append(indexes, index)
	}
	slices.Sort(indexes)
	return indexes
}

// Has reports whether the page at offset is cached and as long as ref requires. It does not read
// the page, which may be evicted at any time.
func (s *Store) Has(ref *Ref, offset int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.files.get(ref.File)
	if !ok || f.geometry.blockSize != ref.BlockSize {
		return false
	}
	index, page := ref.geometry().locate(offset)
	return f.blocks.get(index).covers(ref, page)
}

// TierOf returns the index of the tier that currently holds the page at offset, or -1.
func (s *Store) TierOf(ref *Ref, offset int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.files.get(ref.File)
	if !ok || f.geometry.blockSize != ref.BlockSize {
		return -1
	}
	index, page := ref.geometry().locate(offset)
	if b := f.blocks.get(index); b.covers(ref, page) {
		return b.tier
	}
	return -1
}
