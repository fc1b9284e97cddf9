package overload

import (
	"maps"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
)

func TestSummarize(t *testing.T) {
	const s = time.Second
	heavy := []outcome{
		{due: 0, ended: s},                       // before the measurement
		{due: s, ended: 2 * s},                   // goodput
		{due: s, ended: 3 * s, failed: true},     // not goodput
		{due: 5 * s, ended: 9 * s},               // after the measurement, and due before the calm
		{due: 8 * s, ended: 9 * s},               // slow, 2 s into the calm
		{due: 9 * s, ended: 9*s + normalLatency}, // normal
	}
	light := []outcome{{due: s, ended: 2 * s}, {due: s, ended: 4 * s, failed: true}}

	want := harness.Metrics{"operations_per_s": 0.25, "recovery_s": 2, "light_failed": 1, "light_p99_ms": 3000}
	if got := (Config{Load: 6 * s}).summarize(heavy, light); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
