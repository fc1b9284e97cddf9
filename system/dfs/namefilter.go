package dfs

import "github.com/cespare/xxhash/v2"

// NameFilterBytes is the size of a NameFilter. Of names that are not there it takes one in 300 for one of 1,000 that are, and one in 20 for one of 4,000.
const NameFilterBytes = 4096

// NameFilter is a Bloom filter of a directory's names: one that it does not have is not there. Masters and clients exchange it as it is.
type NameFilter [NameFilterBytes]byte

// NameHash is what a NameFilter knows of a name.
type NameHash uint64

// HashName hashes a name.
func HashName(name string) NameHash { return NameHash(xxhash.Sum64String(name)) }

func (h NameHash) bits() (first, second uint32) {
	return uint32(h) % (8 * NameFilterBytes), uint32(h>>32) % (8 * NameFilterBytes)
}

// Add adds a name.
func (f *NameFilter) Add(h NameHash) {
	a, b := h.bits()
	f[a/8] |= 1 << (a % 8)
	f[b/8] |= 1 << (b % 8)
}

// MayHave is false for a name that was never added.
func (f *NameFilter) MayHave(h NameHash) bool {
	a, b := h.bits()
	return f[a/8]&(1<<(a%8)) != 0 && f[b/8]&(1<<(b%8)) != 0
}
