package catchup

import (
	"testing"
	"time"
)

// TestSummary checks that latencies are summarized per phase and compared with the baseline.
func TestSummary(t *testing.T) {
	s := newSamples()
	s.add(time.Now(), time.Hour) // before the first phase, so ignored

	for _, phase := range []string{Before, Behind} {
		s.beginPhase(phase)
		for i := range 100 {
			took := time.Duration(i+1) * time.Millisecond
			if phase == Behind {
				took *= 3
			}
			s.add(time.Now(), took)
		}
	}

	var r Report
	r.summarize(s)
	want := Latency{
		Phase: Behind, Operations: 100, Median: 150 * time.Millisecond, P99: 297 * time.Millisecond,
		Max: 300 * time.Millisecond, P99Ratio: 3,
	}
	if len(r.Latencies) != 2 || r.Latencies[1] != want {
		t.Errorf("%+v", r.Latencies)
	}
}
