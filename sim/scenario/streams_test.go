package scenario

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// draw is the first random number that one operation has drawn.
type draw struct {
	operation string
	value     uint64
}

// drawsOf runs one user whose operations only draw random numbers, and returns their draws.
func drawsOf(t *testing.T, mix map[string]int) (draws []draw) {
	for name := range mix {
		defer func(before ops.Operation) { ops.ByName[name] = before }(ops.ByName[name])

		ops.ByName[name] = func(_ context.Context, u *user.User) error {
			draws = append(draws, draw{name, u.Rand.Uint64()})
			u.Node.Rand().Uint64() // as production code does
			return nil
		}
	}

	mustRun(t, &spec.Scenario{
		Name: "draws", Masters: 1, Workers: 1, Clients: 1, Duration: spec.WarmUp + 5*time.Second,
		Traffic: spec.Traffic{Rate: 1000, Mix: mix},
	}, 1)
	return draws
}

// TestOperationsAreSeparate checks that a further operation in the mix leaves the order and the
// draws of the others unchanged, and that each operation runs as often as its weight says.
func TestOperationsAreSeparate(t *testing.T) {
	before := drawsOf(t, map[string]int{"read": 3, "write": 1})
	mix := map[string]int{"list": 0, "read": 3, "stat": 6, "write": 1}
	after := drawsOf(t, mix)

	shares := map[string]float64{}
	for _, d := range after {
		shares[d.operation] += 1 / float64(len(after))
	}

	for name, weight := range mix {
		if want := float64(weight) / 10; math.Abs(shares[name]-want) > want/4 { // 5 standard deviations
			t.Errorf("%s has a share of %.3f, want %v", name, shares[name], want)
		}
	}

	after = slices.DeleteFunc(after, func(d draw) bool { return d.operation == "stat" })
	if len(after) < 1000 || !slices.Equal(after, before[:len(after)]) {
		t.Errorf("the %d other operations start with %v, want %v", len(after), after[:5], before[:5])
	}
}
