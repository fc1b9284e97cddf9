package filelock

import (
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestLockTableAgainstModel compares random locking with a per-byte model, and checks that adjacent
// locks are merged.
func TestLockTableAgainstModel(t *testing.T) {
	const size, owners = 12, 3
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		var table lockTable
		var bytes [2][owners][size]byte // 0: free, 1: shared, 2: exclusive
		for step := range 100 {
			l := heldLock{
				Lock: dfs.Lock{
					Flock: rng.IntN(4) == 0, Exclusive: rng.IntN(2) == 0, Owner: uint64(rng.IntN(owners)),
					Start: uint64(rng.IntN(size)),
				},
			}

			l.End = l.Start + uint64(rng.IntN(size-int(l.Start)))
			kind, want := 0, false
			if l.Flock {
				kind = 1
			}

			for owner := range bytes[kind] {
				for _, b := range bytes[kind][owner][l.Start : l.End+1] {
					want = want || (owner != int(l.Owner) && (b == 2 || (b == 1 && l.Exclusive)))
				}
			}

			if got := table.blocking(l.Lock) != nil; got != want {
				t.Fatalf("seed %d, step %d: %+v blocked = %v, want %v; table: %+v", seed, step, l, got, want, table)
			}

			if want || rng.IntN(3) == 0 {
				table = table.without(l.Lock)
				clear(bytes[kind][l.Owner][l.Start : l.End+1])
			} else {
				table = table.with(l)
				for i := l.Start; i <= l.End; i++ {
					bytes[kind][l.Owner][i] = 1
					if l.Exclusive {
						bytes[kind][l.Owner][i] = 2
					}
				}
			}

			entries := 0
			for kind := range bytes {
				for owner := range bytes[kind] {
					var before byte
					for _, b := range bytes[kind][owner] {
						if b != 0 && b != before {
							entries++
						}
						before = b
					}
				}
			}

			if len(table) != entries {
				t.Fatalf("seed %d, step %d: %d entries, want %d: %+v", seed, step, len(table), entries, table)
			}
		}
	}
}
