package eviction

import (
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestSketch checks that the count-min sketch never underestimates and rarely overestimates. It
// also checks that growing the sketch preserves the estimates, and that they are halved after many
// accesses.
func TestSketch(t *testing.T) {
	s := newSketch()
	r := rand.New(rand.NewPCG(5, 5))
	s.grow(1000)

	counts := map[uint64]int{}
	zipf := rand.NewZipf(r, 1.1, 1, 5000)
	for range 5000 {
		hash := mix(zipf.Uint64())
		counts[hash]++
		s.add(hash)
	}

	high := 0
	before := map[uint64]uint8{}
	for hash, count := range counts {
		got := int(s.estimate(hash))
		if got < min(count, sketchMaxCount) {
			t.Errorf("%d uses are estimated as %d", count, got)
		}
		if got > count+1 {
			high++
		}
		before[hash] = s.estimate(hash)
	}

	if high*20 > len(counts) {
		t.Errorf("%d of %d estimates are too high by more than 1", high, len(counts))
	}

	s.grow(5000)
	if len(s.rows[0]) != 8192 {
		t.Errorf("%d counters for 5000 keys", len(s.rows[0]))
	}

	for hash, want := range before {
		if got := s.estimate(hash); got != want {
			t.Fatalf("%d became %d when the sketch grew", want, got)
		}
	}

	often := mix(1)
	for uses := 0; uses <= s.uses; s.add(often) { // until the sketch is halved
		uses = s.uses
	}

	if got := s.estimate(often); got != sketchMaxCount/2 {
		t.Errorf("after a halving %d, want %d", got, sketchMaxCount/2)
	}
}

// TestHashes checks that the hash covers every field of a BlockID and is the same in every process.
func TestHashes(t *testing.T) {
	hash := hashOf[dfs.BlockID]()
	seen := map[uint64]dfs.BlockID{}
	for inode := range dfs.InodeID(20) {
		for version := range uint64(20) {
			for index := range uint32(20) {
				b := dfs.BlockID{File: dfs.FileVersion{Inode: inode, Version: version}, Index: index}
				if other, ok := seen[hash(b)]; ok {
					t.Fatalf("%v and %v have one hash", b, other)
				}
				seen[hash(b)] = b
			}
		}
	}

	if got := hashOf[string]()("a"); got != mix(0xaf63dc4c8601ec8c) { // FNV-1a of "a"
		t.Errorf("%x", got)
	}
	defer func() {
		if recover() == nil {
			t.Error("no panic for an unsupported key type")
		}
	}()
	hashOf[float64]()
}

// TestTinyLFUInvariants checks, under random operations, that every key is in exactly one queue and
// that the sketch's size follows the number of keys.
func TestTinyLFUInvariants(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 3))
	l := NewTinyLFU(hashOf[int]())
	for range 5000 {
		key := r.IntN(300)
		switch r.IntN(7) {
		case 0, 1, 2:
			l.Add(key, 1+r.Int64N(100))
		case 3, 4:
			l.Touch(key)
		case 5:
			l.Remove(key)
		default:
			l.Evict(func(k int) bool { return k%5 != 0 })
		}

		total := 0
		for number, q := range []*queue[int]{&l.window, &l.probation, &l.protected} {
			for _, key := range q.walk(t) {
				total++
				if int(l.a.At(l.a.slotOf(key)).queue) != number {
					t.Fatalf("key %d is in the wrong queue, %d", key, number)
				}
			}
		}

		if total != l.a.Len() || total != l.Len() {
			t.Fatalf("%d keys in queues, %d known", total, l.a.Len())
		}
	}

	if n := len(l.uses.rows[0]); n > 512 {
		t.Errorf("%d counters a row for 300 keys", n)
	}
}

// TestSieveHand checks that SIEVE's eviction pointer (the hand) stays valid when the key that it
// points to is removed.
func TestSieveHand(t *testing.T) {
	for _, removed := range [][]int{{2}, {3}, {2, 3}, {3, 2}, {0, 1, 2, 3}} {
		s := NewSieve[int]()
		for key := range 4 {
			s.Add(key, 1)
		}

		s.Touch(0)
		s.Evict(func(k int) bool { return k == 1 }) // the hand is at 2 now

		for _, key := range removed {
			s.Remove(key)
			if s.hand != none && s.a.slotOf(s.a.At(s.hand).key) != s.hand {
				t.Fatalf("%v removed: the hand is at a free entry", removed)
			}
		}

		for left := s.Len(); left > 0; left-- {
			if _, ok := s.Evict(func(int) bool { return true }); !ok {
				t.Fatalf("%v removed: %d keys are never evicted", removed, left)
			}
		}
	}
}

// TestEpochClockWraps checks that wraparound of the access counter does not change the eviction
// order.
func TestEpochClockWraps(t *testing.T) {
	run := func(start uint32) (victims []int) {
		e := NewEpoch[int]()
		e.clock = start

		for i := range 2000 {
			key := i * 7 % 100
			if _, ok := e.a.find(key); ok {
				e.Touch(key)
				continue
			}
			if e.Len() == 40 {
				victim, _ := e.Evict(func(int) bool { return true })
				victims = append(victims, victim)
			}
			e.Add(key, 1)
		}
		return victims
	}

	want, got := run(0), run(^uint32(0)-1000)
	if len(want) != len(got) || len(want) < 500 {
		t.Fatalf("%d evictions, but %d with wraparound", len(want), len(got))
	}

	for i := range want {
		if want[i] != got[i] {
			t.Fatalf("eviction %d: key %d, but %d with wraparound", i, want[i], got[i])
		}
	}
}
