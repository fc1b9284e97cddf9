//go:build e2e

package scenario

import (
	"testing"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// TestLongEpoch checks the age of what an epoch reads. No seed of a sweep outlasts the interval.
func TestLongEpoch(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, cached := range []bool{false, true} {
		checkFreshness(t, "external-epoch", dfs.MaxAutoSync*3/2, spec.Tuning{MetadataCache: cached})
	}
}
