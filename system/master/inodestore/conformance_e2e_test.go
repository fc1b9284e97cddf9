//go:build e2e

package inodestore_test

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
)

// TestMetamorphic checks that the heap and Pebble drivers behave identically under random
// operations.
func TestMetamorphic(t *testing.T) {

	for name, opts := range pebbleVariants {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(6) {
				t.Run(fmt.Sprint(seed), func(t *testing.T) {
					inodestoretest.Compare(t, heapDriver, pebbleDriver(opts), seed, 1500)
				})
			}
		})
	}
}
