//go:build e2e

package blockstore_test

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/worker/eviction"
)

// TestModel compares the store with the model under random operations, restarts and crashes, with
// tiers much smaller than the data.
func TestModel(t *testing.T) {
	seeds := uint64(4)
	if testing.Short() {
		seeds = 1
	}

	for seed := range seeds {
		for _, policy := range eviction.Names() {
			m := &model{
				T: t, h: virtualNode{hosttest.NewVirtual(seed), vfs.NewCrashableMem()},
				r:     rand.New(rand.NewPCG(seed, 99)),
				files: map[dfs.InodeID]*modelFile{}, config: tiers(1, 2),
			}

			m.config.Policy = policy
			err := m.h.Run(func() {
				defer func() {
					if r := recover(); r != nil {
						t.Errorf("seed %d, %s: %v", seed, policy, r)
					}
				}()
				m.run(400)
			})
			if err != nil && !t.Failed() {
				t.Errorf("seed %d: %v", seed, err)
			}

			if t.Failed() {
				return
			}
		}
	}
}
