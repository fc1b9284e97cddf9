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

// ScanResistant is an optional interface of a Policy that keeps hot keys during a scan. Touch
// cannot identify those, because a single pass over a block touches it many times.
type ScanResistant[K comparable] interface {
	// SetCapacity tells the policy how many bytes it can expect to hold. No key is hot before the
	// first call.
	SetCapacity(bytes int64)
	// Reread records that the data of a key has been read once more. It ignores unknown keys.
	Reread(key K)
	// Spare reports whether a key is hot and the policy has room to keep it. The caller should then
	// prefer other victims. Spare must not be called during Evict.
	Spare(key K) bool
	// Hot reports whether a key is hot. It may be called during Evict.
	Hot(key K) bool
}

// ResistanceOf returns p as a ScanResistant. If p is not one, the result has no hot keys.
func ResistanceOf[K comparable](p Policy[K]) ScanResistant[K] {
	if r, ok := p.(ScanResistant[K]); ok {
		return r
	}
	return noResistance[K]{}
}

type noResistance[K comparable] struct{}

func (noResistance[K]) SetCapacity(int64) {}
func (noResistance[K]) Reread(K)          {}
func (noResistance[K]) Spare(K) bool      { return false }
func (noResistance[K]) Hot(K) bool        { return false }

// ReadVolume counts the bytes read from a block, to tell a reread from the many reads of one pass.
type ReadVolume int64

// Add counts a read from a block that has cachedBytes, and reports whether it completes a reread.
// The threshold leaves room for a pass that reads a header twice, or that skips a part.
func (v *ReadVolume) Add(bytes, cachedBytes int64) (reread bool) {
	*v += ReadVolume(bytes)
	if int64(*v) < 2*cachedBytes-cachedBytes/4 {
		return false
	}
	*v = ReadVolume(cachedBytes)
	return true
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
//   - epoch suits ML training on a data set larger than the cache, and keeps reread keys during a
//     scan.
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
