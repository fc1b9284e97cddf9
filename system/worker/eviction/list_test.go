package eviction

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// walk returns the keys of a queue from head to tail and verifies its links.
func (q *queue[K]) walk(t *testing.T) (keys []K) {
	t.Helper()
	before, bytes := none, int64(0)
	for i := q.head; i != none; i = q.a.At(i).next {
		e := q.a.At(i)
		if e.prev != before || q.a.slotOf(e.key) != i {
			t.Fatalf("entry %d of %v: prev is %d, want %d; the index has %d",
				i, e.key, e.prev, before, q.a.slotOf(e.key))
		}
		keys = append(keys, e.key)
		bytes = bytes + e.bytes
		before = i
	}

	if q.tail != before || q.length != len(keys) || q.bytes != bytes {
		t.Fatalf("tail %d, want %d; length %d, want %d; %d bytes, want %d",
			q.tail, before, q.length, len(keys), q.bytes, bytes)
	}
	return keys
}

// TestQueuesAreLists compares two queues in one arena with slices under random operations, and
// checks that the arena never exceeds the peak number of keys.
func TestQueuesAreLists(t *testing.T) {
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 9))
		a := newArena[int]()
		queues := []queue[int]{newQueue(&a), newQueue(&a)}
		models := make([][]int, 2)
		maximum := 0
		for step := range 2000 {
			which := r.IntN(2)
			q, model := &queues[which], &models[which]
			switch pick := r.IntN(5); {
			case pick < 2 || len(*model) == 0:
				q.push(a.alloc(step, r.Int64N(100)))
				*model = slices.Insert(*model, 0, step)
			case pick == 2: // Remove a key.
				at := r.IntN(len(*model))
				i := a.slotOf((*model)[at])
				q.remove(i)
				a.Remove(i)
				*model = slices.Delete(*model, at, at+1)
			case pick == 3: // Move a key to the other queue.
				at := r.IntN(len(*model))
				key := (*model)[at]
				q.remove(a.slotOf(key))
				queues[1-which].push(a.slotOf(key))
				*model = slices.Delete(*model, at, at+1)
				models[1-which] = slices.Insert(models[1-which], 0, key)
			default:
				q.grow(a.slotOf((*model)[r.IntN(len(*model))]), r.Int64N(50)-20)
			}

			maximum = max(maximum, len(models[0])+len(models[1]))
			if step%50 == 0 {
				for i := range queues {
					if got := queues[i].walk(t); !slices.Equal(got, models[i]) {
						t.Fatalf("seed %d, step %d: %v, want %v", seed, step, got, models[i])
					}
				}
			}
		}

		if int(a.Last()) > maximum || a.Len() != len(models[0])+len(models[1]) {
			t.Errorf("seed %d: %d entries for %d keys, %d of them known", seed, int(a.Last()), maximum, a.Len())
		}
	}
}

// TestNames checks that New maps valid names to their policies and rejects others.
func TestNames(t *testing.T) {
	for _, name := range []string{"", "epoch"} {
		if _, ok := NewOf[int](name).(*Epoch[int]); !ok {
			t.Errorf("%q is %T", name, NewOf[int](name))
		}
	}

	if _, ok := NewOf[int]("lru").(*LRU[int]); !ok {
		t.Errorf("lru is %T", NewOf[int]("lru"))
	}

	for _, name := range []string{"LRU", "fifo", " lru"} {
		if p := NewOf[int](name); p != nil {
			t.Errorf("%q is %T", name, p)
		}
	}
}

// TestGhostsReturnToMain checks that in S3-FIFO a recently evicted key re-enters in the main queue
// and a removed key in the small queue. Afterwards neither key may be listed as recently evicted.
func TestGhostsReturnToMain(t *testing.T) {
	s := NewS3FIFO[string]()
	s.Add("dropped", 10)
	if key, ok := s.Evict(func(string) bool { return true }); key != "dropped" || !ok {
		t.Fatalf("evicted %q, %v", key, ok)
	}

	s.Add("removed", 10)
	s.Remove("removed")

	for key, want := range map[string]uint8{"dropped": inMain, "removed": inSmall} {
		s.Add(key, 10)
		if got := s.a.At(s.a.slotOf(key)).queue; got != want {
			t.Errorf("%s is in queue %d, want %d", key, got, want)
		}
		if s.isGhost(key) {
			t.Errorf("%s is both cached and a ghost", key)
		}
	}
}
