package dfs

import "github.com/cespare/xxhash/v2"

// NameFilterBytes is the size of a NameFilter. The false-positive rate is 1 in 300 with 1,000
// names, and 1 in 20 with 4,000.
const NameFilterBytes = 4096

// NameFilter is a Bloom filter of the names in a directory. Its bytes are part of the protocol.
type NameFilter [NameFilterBytes]byte

// NameHash is the hash of a name in a NameFilter.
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

// MayHave returns false only if the name was never added.
func (f *NameFilter) MayHave(h NameHash) bool {
	a, b := h.bits()
	return f[a/8]&(1<<(a%8)) != 0 && f[b/8]&(1<<(b%8)) != 0
}
