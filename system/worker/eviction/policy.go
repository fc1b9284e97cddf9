// Package eviction implements cache eviction policies. They are deterministic and use no clocks,
// goroutines or I/O, so the block store, the simulator and trace replays share the same code.
package eviction

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/registry"
)

// Key identifies a cached block.
type Key = dfs.BlockID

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

var policies registry.Registry[func() Policy[Key]]

func init() {
	Register("epoch", func() Policy[Key] { return NewEpoch[Key]() })
	Register("s3-fifo", func() Policy[Key] { return NewS3FIFO[Key]() })
	Register("lru", func() Policy[Key] { return NewLRU[Key]() })
	Register("sieve", func() Policy[Key] { return NewSieve[Key]() })
	Register("w-tinylfu", func() Policy[Key] { return NewTinyLFU(hashOf[Key]()) })
}

// Register makes a policy available as a value of the configuration key worker.eviction. Call it
// when the program starts. It panics if the name is taken.
//
// create must return a new, empty policy each time. The policy must not block, and must not depend
// on the clock, unseeded randomness or the order of map iteration.
func Register(name string, create func() Policy[Key]) { policies.Register(name, create) }

// Names returns the names of the policies, the default first.
func Names() []string { return policies.Names() }

// New returns the named policy, the default if name is empty, or nil if name is unknown.
//
//   - epoch suits ML training on a data set larger than the cache, and otherwise behaves like lru.
//   - s3-fifo suits mixed workloads, but does poorly on ML training.
//   - sieve suits a small set of files that is read repeatedly.
//   - w-tinylfu suits workloads in which frequency matters more than recency.
//   - lru is a baseline.
//
// The command `forebay-lab cache` compares their hit ratios on a trace.
func New(name string) Policy[Key] {
	if create, ok := policies.Lookup(name); ok {
		return create()
	}
	return nil
}
