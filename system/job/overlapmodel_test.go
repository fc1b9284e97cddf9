package job

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// conflictingJob finds the newest conflicting job by brute force, or returns 0. Names are single
// letters, so a string prefix implies containment.
func (b *harness) conflictingJob(spec *proto.JobSpec) uint64 {
	awaited := map[uint64]bool{}
	for id := spec.After; id != 0; id = b.Get(id).Spec.After {
		awaited[id] = true
	}

	for id := b.last; id > 0; id-- {
		j := b.Get(id)
		if awaited[id] || hasEnded(j.State) || spec.DryRun || j.Spec.DryRun ||
			(spec.Kind == Copy && j.Spec.Kind == Copy) {
			continue
		}

		for _, mine := range []string{spec.Paths[0], spec.Target} {
			for _, theirs := range []string{j.Spec.Paths[0], j.Spec.Target} {
				if strings.HasPrefix(mine, theirs) || strings.HasPrefix(theirs, mine) {
					return id
				}
			}
		}
	}
	return 0
}

// randomTransfer returns a random copy or move, which usually depends on a recent job.
func (b *harness) randomTransfer(rng *rand.Rand) *proto.JobSpec {
	tree := func() string { return fmt.Sprintf("/%c/%c", 'a'+rng.IntN(6), 'a'+rng.IntN(3))[:2+2*rng.IntN(2)] }
	spec := between([]string{Copy, Move}[rng.IntN(2)], tree(), tree(), 0)
	spec.DryRun = rng.IntN(8) == 0
	if after := b.last - min(b.last, rng.Uint64N(3)); rng.IntN(4) > 0 && b.checkDependency(after) == nil {
		spec.After = after
	}
	return spec
}

// TestOverlapAgainstAllPairs compares checkOverlap with a brute-force search under random
// submissions, cancellations and failovers.
func TestOverlapAgainstAllPairs(t *testing.T) {
	refused, taken := 0, 0
	for seed := range uint64(40) {
		b := newHarness(t)
		rng := rand.New(rand.NewPCG(seed, 7))
		for step := range 60 {
			switch rng.IntN(8) {
			case 0:
				b.failover()
			case 1:
				// The job may have ended already.
				_, _ = b.Control(b.now, rng.Uint64N(b.last+1), proto.ControlJobRequest_CANCEL)
				b.commit()
			case 2, 3:
				if task := b.lease("x"); task != nil {
					b.report(b.done("x", task))
				}
			}

			spec := b.randomTransfer(rng)
			switch want, err := b.conflictingJob(spec), b.offered(spec); {
			case want == 0 && err == nil:
				taken++
			case dfs.IsKind(err, dfs.Conflict) && strings.Contains(err.Error(), fmt.Sprintf("job %d,", want)):
				refused++
			default:
				t.Fatalf("seed %d, step %d: Submit(%v) = %v; want a conflict with job %d (0 means none)",
					seed, step, spec, err, want)
			}
		}
	}

	if refused < 300 || taken < 300 {
		t.Errorf("%d jobs rejected and %d accepted, want at least 300 of each", refused, taken)
	}
}
