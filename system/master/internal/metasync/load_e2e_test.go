//go:build e2e

package metasync

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// TestLoadModel checks that a load makes the namespace match the under store after random changes,
// however it is cut into chunks and steps, and despite errors. A name can be a file and later a
// directory.
func TestLoadModel(t *testing.T) { testenv.Virtual(t, testLoadModel) }

func testLoadModel(t *testing.T) {
	names := []string{"a", "a!", "a.d", "a0", "b"}
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 7))
		h := newShrinkingHost(rand.New(rand.NewPCG(seed, 8)))
		r := newFixture(t, h, func(s ufs.Store) ufs.Store {
			return ufs.Faults(h, s, ufs.FaultOptions{Seed: seed, ErrorRate: 0.01 * float64(seed%2)})
		})
		for round := range 25 {
			for range 1 + rng.IntN(25) {
				path := names[rng.IntN(len(names))]
				for range rng.IntN(4) {
					path += "/" + names[rng.IntN(len(names))]
				}
				r.mutateStoreAt(rng, path)
			}

			files, err := r.load(rng.IntN(2) == 0)
			for tries := 0; dfs.IsKind(err, dfs.Unavailable) && tries < 200; tries++ {
				files, err = r.load(true)
			}

			what := fmt.Sprintf("seed %d, round %d", seed, round)
			stored := slices.DeleteFunc(r.storeTree(""), func(e string) bool { return strings.HasSuffix(e, "/") })
			if err != nil || files != int64(len(stored)) {
				t.Fatalf("%s: %d of %d files: %v", what, files, len(stored), err)
			}
			r.checkLoaded(what)
		}
		r.close(nil)
	}
}
