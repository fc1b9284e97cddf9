package eviction

import (
	"fmt"

	"github.com/forebay/forebay/system/dfs"
)

// sketch is a count-min sketch with periodic halving that estimates the recent access frequency of
// keys, cached or not (Einziger, Friedman and Manes, "TinyLFU: A highly efficient cache admission
// policy", 2017). It uses 4 bytes per cached key. An estimate is never below the true count since
// the last halving, capped at sketchMaxCount.
type sketch struct {
	rows [4][]uint8 // all of the same length, a power of two
	uses int        // accesses since the last halving
}

const (
	sketchMinWidth = 64 // counters per row
	sketchMaxCount = 15
	// The counters are halved after sketchSample times as many accesses as a row has counters. This
	// is W/C in the TinyLFU paper.
	sketchSample = 10
)

func newSketch() sketch {
	var s sketch
	for i := range s.rows {
		s.rows[i] = make([]uint8, sketchMinWidth)
	}
	return s
}

// slot returns the index of a key's counter in a row.
func (s *sketch) slot(row int, hash uint64) int {
	return int(mix(hash+uint64(row)*0x9e3779b97f4a7c15) & uint64(len(s.rows[row])-1))
}

// add counts an access.
func (s *sketch) add(hash uint64) {
	for i := range s.rows {
		if c := &s.rows[i][s.slot(i, hash)]; *c < sketchMaxCount {
			*c++
		}
	}

	s.uses++
	if s.uses < sketchSample*len(s.rows[0]) {
		return
	}

	s.uses /= 2
	for i := range s.rows {
		for j := range s.rows[i] {
			s.rows[i][j] /= 2
		}
	}
}

// estimate returns a key's estimated access count.
func (s *sketch) estimate(hash uint64) uint8 {
	minimum := uint8(sketchMaxCount)
	for i := range s.rows {
		minimum = min(minimum, s.rows[i][s.slot(i, hash)])
	}
	return minimum
}

// grow doubles the rows until each has at least keys counters. A key's index in a row is the low
// bits of a hash, so appending a copy of each row preserves all estimates.
func (s *sketch) grow(keys int) {
	for len(s.rows[0]) < keys {
		for i, row := range s.rows {
			s.rows[i] = append(row[:len(row):len(row)], row...)
		}
	}
}

// mix is the finalizer of splitmix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// hashOf returns a hash function for keys of type K, and panics for unsupported types. Go's
// built-in hash is seeded per process, which would make eviction nondeterministic.
func hashOf[K comparable]() func(K) uint64 {
	var hash any
	var zero K
	switch any(zero).(type) {
	case dfs.BlockID:
		hash = func(b dfs.BlockID) uint64 {
			return mix(mix(uint64(b.File.Inode)) + b.File.Version<<32 + uint64(b.Index))
		}
	case int:
		hash = func(i int) uint64 { return mix(uint64(i)) }
	case string:
		hash = func(s string) uint64 { // FNV-1a
			h := uint64(0xcbf29ce484222325)
			for i := range len(s) {
				h = (h ^ uint64(s[i])) * 0x100000001b3
			}
			return mix(h)
		}
	default:
		panic(fmt.Sprintf("eviction: no hash for keys of type %T: add it to hashOf", zero))
	}
	return hash.(func(K) uint64)
}
