// Package eviction implements cache eviction policies. They are deterministic and use no clocks,
// goroutines or I/O, so the block store, the simulator and trace replays share the same code.
package eviction

import "slices"

// Policy chooses which keys of one tier to evict. Implementations are not safe for concurrent use.
type Policy[K comparable] interface {
	// Add inserts key with the given size, or adds bytes to the size of an existing key. bytes may
	// then be negative. Resizing does not count as an access.
	Add(key K, bytes int64)
	// Touch records an access. It ignores unknown keys.
	Touch(key K)
	// Remove removes a key that the caller dropped for another reason than eviction. It ignores
	// unknown keys.
	Remove(key K)
	// Evict removes and returns the next victim for which evictable returns true, or returns false
	// if there is none. It calls evictable a bounded number of times per key. evictable must not
	// call the policy.
	Evict(evictable func(K) bool) (K, bool)
	// Len returns the number of keys.
	Len() int
}

// names lists the policies that New accepts, the default first.
var names = []string{"epoch", "s3-fifo", "lru", "sieve", "w-tinylfu"}

// Names returns the names of the policies, the default first.
func Names() []string { return slices.Clone(names) }

// New returns the named policy, the default if name is empty, or nil if name is unknown.
//
//   - epoch suits ML training on a data set larger than the cache, and otherwise behaves like lru.
//   - s3-fifo suits mixed workloads, but does poorly on ML training.
//   - sieve suits a small set of files that is read repeatedly.
//   - w-tinylfu suits workloads in which frequency matters more than recency.
//   - lru is a baseline.
//
// The command `forebay-lab cache` compares their hit ratios on a trace.
func New[K comparable](name string) Policy[K] {
	switch name {
	case "s3-fifo":
		return NewS3FIFO[K]()
	case "lru":
		return NewLRU[K]()
	case "sieve":
		return NewSieve[K]()
	case "w-tinylfu":
		return NewTinyLFU(hashOf[K]())
	case "", "epoch":
		return NewEpoch[K]()
	}
	return nil
}
