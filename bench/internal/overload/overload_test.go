package overload

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
)

const s = time.Second

func TestMetrics(t *testing.T) {
	heavy := []outcome{
		{due: 0, ended: s},                        // before the measurement
		{due: s, ended: 2 * s},                    // goodput
		{due: 2 * s, ended: 5 * s, listing: true}, // offered, and goodput
		{due: 2 * s, ended: 3 * s, failed: true},  // offered
		{due: 4 * s, ended: 7 * s, failed: true},  // offered
		{due: 5 * s, ended: 9 * s},                // offered, and served too late
		{due: 8 * s, ended: 9 * s},                // slow, 2 s into the calm
		{due: 9 * s, ended: 9*s + normalLatency},  // normal
	}

	c := Config{Load: 6 * s}
	got := harness.Metrics{"recovery_s": c.recovery(heavy).Seconds()}
	c.addHeavy(got, heavy)
	addLight(got, []outcome{{due: s, ended: 2 * s}, {due: s, ended: 4 * s, failed: true}})

	for name, want := range (harness.Metrics{
		"requested_per_s": 1, "operations_per_s": 0.5, "served_listings_per_s": 0.25, "failed_pct": 75,
		"p50_ms": 1000, "p99_ms": 3000, "recovery_s": 2, "light_failed": 1, "light_p50_ms": 1000, "light_p99_ms": 3000,
	}) {
		if math.Abs(got[name]-want) > want/1000 {
			t.Errorf("%s is %v, want %v", name, got[name], want)
		}
	}
}

func TestLevels(t *testing.T) {
	want := []level{{0.5, 0}, {1, s}, {2, 0}, {3, s}}
	if got := (Config{Multiples: []int{1, 3}, Calm: s}).levels(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
