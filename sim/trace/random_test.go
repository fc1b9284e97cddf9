package trace_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/trace"
)

// TestAnyRecordCanBeViewed checks that random overlapping, empty and unfinished spans produce a
// valid trace and a complete, sorted timeline.
func TestAnyRecordCanBeViewed(t *testing.T) {
	for seed := range uint64(60) {
		rnd := rand.New(rand.NewPCG(seed, 5))
		r := trace.New(0, trace.Filter{})
		var open []*trace.Span
		now := time.Duration(0)
		flow := uint64(0)
		instants := 0
		spans := 0
		begin := func(e trace.Event) {
			e.At = now
			e.What = fmt.Sprintf("thing-%d\nof two lines", spans)
			open = append(open, r.Begin(e))
			spans++
		}

		for range 200 {
			// The step is often zero, so that many events are simultaneous.
			now += time.Duration(rnd.IntN(3)) * time.Microsecond * time.Duration(rnd.IntN(200_000))
			node := fmt.Sprintf("c%d", rnd.IntN(12))
			switch kind := rnd.IntN(6); {
			case kind == 0:
				begin(trace.Event{Kind: trace.Operation, Node: node})
			case kind == 1: // both sides of an RPC
				flow++
				begin(trace.Event{Kind: trace.Call, Node: node, Peer: "m1", Flow: flow})
				begin(trace.Event{Kind: trace.Serve, Node: "m1", Peer: node, Row: "Metadata", Flow: flow})
			case kind == 2:
				r.Instant(trace.Event{At: now, Kind: trace.Process, Node: node, What: "crashes"})
				instants++
			case kind == 3:
				begin(trace.Event{Kind: trace.Fault, Node: trace.RunNode})
			case len(open) > 0:
				i := rnd.IntN(len(open))
				open[i].End(now, []string{"", "it\nfailed"}[rnd.IntN(2)])
				open = append(open[:i], open[i+1:]...)
			}
		}

		record := r.Record(now)
		var file, text bytes.Buffer
		if err := trace.Chrome(&file, record, "origin"); err != nil {
			t.Fatal(err)
		}
		if n := validate(t, file.Bytes()); n["X"] != spans || n["i"] != instants {
			t.Errorf("seed %d: %d spans and %d instants are shown, of %d and %d", seed, n["X"], n["i"], spans, instants)
		}
		if err := trace.Timeline(&text, record); err != nil {
			t.Fatal(err)
		}

		last := 0.0
		for i, line := range strings.Split(strings.TrimSpace(text.String()), "\n")[1:] {
			var at float64
			if _, err := fmt.Sscan(line, &at); err != nil || at < last {
				t.Fatalf("seed %d: line %d is %q, after %v: %v", seed, i, line, last, err)
			}
			last = at
		}

		for i := range spans {
			if !strings.Contains(text.String(), fmt.Sprintf("thing-%d | of two lines", i)) &&
				!strings.Contains(file.String(), fmt.Sprintf("thing-%d ", i)) {
				t.Errorf("seed %d: event %d is in neither output", seed, i)
			}
		}
	}
}
