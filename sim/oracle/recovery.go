package oracle

import (
	"slices"
	"time"
)

// recoveredShare is the share of the offered load that goodput must regain.
const recoveredShare = 0.8

// Step holds the operations of one period of a run.
type Step struct {
	From, To  time.Duration
	Offered   float64 // operations that the clients would perform if they never had to wait
	Succeeded float64
}

// Recovery checks that a cluster does not stay degraded after the cause is gone, which is a
// metastable failure (Bronson et al., HotOS 2021).
type Recovery struct {
	Log    *Log
	Within time.Duration // the time allowed after the last fault
	Window time.Duration // the time over which goodput is averaged
}

// Check returns the time from faultsEnd until goodput had regained 80% of the offered load for the
// rest of the run. If that exceeds r.Within, it reports a violation and returns false.
func (r Recovery) Check(steps []Step, faultsEnd time.Duration) (took time.Duration, recovered bool) {
	steps = slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.From < faultsEnd })
	var share float64 // in the last window that fell short
	for i, first := range steps {
		if steps[len(steps)-1].To-first.From < r.Window {
			break
		}

		var offered, succeeded float64
		for _, s := range steps[i:] {
			if s.From >= first.From+r.Window {
				break
			}
			offered += s.Offered
			succeeded += s.Succeeded
		}

		if succeeded < recoveredShare*offered {
			took = first.To - faultsEnd
			share = succeeded / offered
		}
	}

	if took > r.Within {
		r.Log.Report("recovery",
			"goodput was %.0f%% of the offered load %v after the last fault, want %.0f%% within %v",
			100*share, took, 100*recoveredShare, r.Within)
	}
	return took, took <= r.Within
}
