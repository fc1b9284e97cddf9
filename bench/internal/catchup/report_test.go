package catchup

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestSamplesOfPhases checks that operations are attributed to phases in order while callers add
// them concurrently.
func TestSamplesOfPhases(t *testing.T) {
	s := newSamples()
	var callers sync.WaitGroup
	ended := make(chan struct{})
	for range 4 {
		callers.Go(func() {
			for {
				select {
				case <-ended:
					return
				default:
					s.add(time.Now(), time.Millisecond)
				}
			}
		})
	}

	phases := []string{Before, Behind, Between, Empty, After}
	for _, phase := range phases {
		s.beginPhase(phase)
		s.add(time.Now(), time.Hour) // ensures that every phase has a sample
	}

	close(ended)
	callers.Wait()

	at := 0
	for i, one := range s.all {
		for at < len(phases) && phases[at] != one.phase {
			at++
		}
		if at == len(phases) {
			t.Fatalf("operation %d in phase %q at %v follows operations of later phases", i, one.phase, one.at)
		}
	}

	if at != len(phases)-1 {
		t.Errorf("the last operation is in phase %q", phases[at])
	}
}

// TestSampleBelongsToFinalPhase checks that an operation counts in the phase in which it finishes,
// even if it started before the first phase.
func TestSampleBelongsToFinalPhase(t *testing.T) {
	s := newSamples()
	s.add(time.Now(), time.Second) // ignored, because no phase has begun
	s.beginPhase(Before)
	start := s.start.Add(-time.Second)
	s.beginPhase(Behind)
	s.add(start, time.Minute)
	want := sample{phase: Behind, at: -time.Second, took: time.Minute}
	if len(s.all) != 1 || s.all[0] != want {
		t.Errorf("samples are %+v, want only %+v", s.all, want)
	}
}

// TestSummaryWithFewSamples checks that phases without samples are omitted from the report, and
// that P99Ratio stays 0 if no baseline phase has samples.
func TestSummaryWithFewSamples(t *testing.T) {
	var r Report
	r.summarize(newSamples())
	if len(r.Latencies) != 0 {
		t.Errorf("of nothing: %+v", r.Latencies)
	}

	s := newSamples()
	s.beginPhase(Empty)
	s.add(time.Now(), time.Second)
	r.summarize(s)
	want := Latency{Phase: Empty, Operations: 1, Median: time.Second, P99: time.Second, Max: time.Second}
	if len(r.Latencies) != 1 || r.Latencies[0] != want {
		t.Errorf("%+v, want %+v", r.Latencies, want)
	}
}

// TestLeaderConnWithoutLeader checks that the search for a leader ends with the context.
func TestLeaderConnWithoutLeader(t *testing.T) {
	d := newLeaderConn([]string{"127.0.0.1:1"})
	defer d.close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	if _, err := d.execute(ctx, &proto.OperationBatch{}); err == nil {
		t.Error("a batch succeeded without a leader")
	}
}
