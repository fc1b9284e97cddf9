package catchup

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
)

// Report holds the results of a run.
type Report struct {
	Operations int       `json:"operations"`
	Latencies  []Latency `json:"latencies"` // one per phase, in order
	Usages     []Usage   `json:"usages"`
}

// Latency summarizes the measured operations of one phase.
type Latency struct {
	Phase      string        `json:"phase"`
	Operations int           `json:"operations"`
	Median     time.Duration `json:"medianNs"`
	P99        time.Duration `json:"p99Ns"`
	Max        time.Duration `json:"maxNs"`
	P99Ratio   float64       `json:"p99Ratio"` // P99 divided by the P99 of the baseline phases
}

// Usage holds the duration of one catch-up and the peak memory and disk usage during it, in bytes.
// Memory and Disk describe the master that catches up. The Others fields hold the maximum over the
// remaining masters; OthersBefore is their memory at the start of the phase. Memory means resident
// set size.
type Usage struct {
	Phase        string        `json:"phase"`
	Took         time.Duration `json:"tookNs"`
	Memory       int64         `json:"memoryBytes"`
	OthersBefore int64         `json:"othersBeforeBytes"`
	OthersMemory int64         `json:"othersMemoryBytes"`
	Disk         int64         `json:"diskBytes"`
	OthersDisk   int64         `json:"othersDiskBytes"`
}

// sample is one measured operation.
type sample struct {
	phase string
	at    time.Duration // start time, relative to the first phase
	took  time.Duration
}

// samples collects the measured operations. It is safe for concurrent use.
type samples struct {
	mu    sync.Mutex
	phase string // empty before the first phase, when operations are ignored
	start time.Time
	all   []sample
}

func newSamples() *samples { return &samples{} }

// beginPhase starts a phase. The first call also starts the run's clock.
func (s *samples) beginPhase(phase string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase == "" {
		s.start = time.Now()
	}
	s.phase = phase
}

// add records an operation under the phase in which the operation finished. An operation that a
// catch-up delayed is thus counted in the catch-up phase, even if it started earlier.
func (s *samples) add(start time.Time, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase != "" {
		s.all = append(s.all, sample{s.phase, start.Sub(s.start), took})
	}
}

// summarize computes the latency of each phase. It omits phases in which no operation finished.
func (r *Report) summarize(s *samples) {
	s.mu.Lock()
	defer s.mu.Unlock()

	baseline := latenciesOf(s.all, Before, Between, After)
	for _, phase := range []string{Before, Behind, Between, Empty, After} {
		all := latenciesOf(s.all, phase)
		if len(all) == 0 {
			continue
		}

		l := Latency{
			Phase: phase, Operations: len(all), Median: harness.Quantile(all, .5), P99: harness.Quantile(all, .99),
			Max: all[len(all)-1],
		}
		if len(baseline) > 0 {
			l.P99Ratio = float64(l.P99) / float64(harness.Quantile(baseline, .99))
		}
		r.Latencies = append(r.Latencies, l)
	}
}

// latenciesOf returns the sorted latencies of the given phases.
func latenciesOf(all []sample, phases ...string) (sorted []time.Duration) {
	for _, s := range all {
		if slices.Contains(phases, s.phase) {
			sorted = append(sorted, s.took)
		}
	}
	slices.Sort(sorted)
	return sorted
}
