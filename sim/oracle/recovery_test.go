package oracle

import (
	"testing"
	"time"
)

// TestRecovery checks the verdict and the time for goodput curves after a fault that ends at 2 s.
func TestRecovery(t *testing.T) {
	for name, tt := range map[string]struct {
		goodput   []float64 // per second, of 100 offered
		took      time.Duration
		recovered bool
	}{
		"at once":     {[]float64{0, 0, 100, 100, 100, 100, 100, 100}, 0, true},
		"gradually":   {[]float64{0, 0, 10, 50, 90, 100, 100, 100}, 2 * time.Second, true},
		"never":       {[]float64{0, 0, 10, 10, 10, 10, 10, 10}, 5 * time.Second, false},
		"and relapse": {[]float64{0, 0, 100, 100, 100, 100, 100, 0}, 5 * time.Second, false},
	} {
		var steps []Step
		for i, n := range tt.goodput {
			from := time.Duration(i) * time.Second
			steps = append(steps, Step{From: from, To: from + time.Second, Offered: 100, Succeeded: n})
		}

		log := &Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}
		took, recovered := Recovery{log, 3 * time.Second, 2 * time.Second}.Check(steps, 2*time.Second)
		if took != tt.took || recovered != tt.recovered || recovered != (log.Count == 0) {
			t.Errorf("%s: took %v, recovered %v, %d violations", name, took, recovered, log.Count)
		}
	}
}
