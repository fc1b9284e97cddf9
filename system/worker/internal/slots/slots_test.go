package slots

import (
	"math/rand/v2"
	"testing"
)

// TestTableAgainstMap grows and shrinks a table across several chunks, with colliding hashes.
func TestTableAgainstMap(t *testing.T) {
	hash := func(v *int) uint64 { return uint64(*v/3) * 0x9e3779b97f4a7c15 >> 20 }
	table := NewTable(hash)
	model := map[int]Slot{}
	rng := rand.New(rand.NewPCG(1, 1))
	peak := 0

	for step := range 200_000 {
		v := rng.IntN(4 * chunkLength)
		found := table.First(hash(&v))
		for found != None && *table.At(found) != v {
			found = table.Next(found)
		}
		if found != model[v] || table.Len() != len(model) {
			t.Fatalf("step %d: %d is in slot %d of %d, want %d of %d",
				step, v, found, table.Len(), model[v], len(model))
		}

		switch growing := step/30_000%2 == 0; {
		case growing && found == None:
			model[v] = table.Add(v)
		case !growing && found != None:
			table.Remove(found)
			delete(model, v)
		}
		peak = max(peak, len(model))
	}

	if int(table.Last()) != peak {
		t.Errorf("%d slots for at most %d values", table.Last(), peak)
	}
}
