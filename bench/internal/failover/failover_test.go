//go:build e2e

package failover

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

func ms(values ...int) []time.Duration {
	var out []time.Duration
	for _, v := range values {
		out = append(out, time.Duration(v)*time.Millisecond)
	}
	return out
}

// TestMeasure checks that the gap is the longest stall between one failure and the next, including
// one that spans the failure or never ends.
func TestMeasure(t *testing.T) {
	for name, tt := range map[string]struct {
		acks       [][]time.Duration
		gap, worst int
	}{
		"one writer":                 {[][]time.Duration{ms(10, 90, 140, 150)}, 50, 50},
		"other writers continue":     {[][]time.Duration{ms(10, 90, 190), ms(95, 130, 160, 195)}, 35, 100},
		"a second pause":             {[][]time.Duration{ms(99, 101, 181, 199)}, 80, 80},
		"no recovery":                {[][]time.Duration{ms(10, 90)}, 110, 110},
		"earlier stalls are ignored": {[][]time.Duration{ms(10, 99, 105, 110)}, 6, 6},
	} {
		events := []Event{{At: 100 * time.Millisecond}, {At: 200 * time.Millisecond}}
		measure(events, tt.acks, time.Second)
		if d := events[0]; d.Gap != ms(tt.gap)[0] || d.Worst != ms(tt.worst)[0] {
			t.Errorf("%s: gap %v, worst %v, want %d and %d ms", name, d.Gap, d.Worst, tt.gap, tt.worst)
		}
	}
}

// TestMeasureFinalStall checks that a writer still waiting when the load stops counts as stalled
// until then.
func TestMeasureFinalStall(t *testing.T) {
	for name, tt := range map[string]struct {
		acks       [][]time.Duration
		gap, worst int
	}{
		"no stall":                       {[][]time.Duration{ms(90, 130, 170, 190)}, 40, 40},
		"one acknowledgement, then none": {[][]time.Duration{ms(90, 101)}, 99, 99},
		"acknowledged after the end":     {[][]time.Duration{ms(90, 101, 5000)}, 99, 99},
		"one of two waits":               {[][]time.Duration{ms(90, 101), ms(95, 120, 150, 180)}, 30, 99},
		"no acknowledgements":            {[][]time.Duration{nil, nil}, 200, 200},
	} {
		events := []Event{{At: 100 * time.Millisecond}}
		before := slices.Clone(tt.acks[0])
		measure(events, tt.acks, 200*time.Millisecond)
		if d := events[0]; d.Gap != ms(tt.gap)[0] || d.Worst != ms(tt.worst)[0] {
			t.Errorf("%s: gap %v, worst %v, want %d and %d ms", name, d.Gap, d.Worst, tt.gap, tt.worst)
		}
		if !slices.Equal(tt.acks[0], before) {
			t.Errorf("%s: the raw data was changed to %v", name, tt.acks[0])
		}
	}
}

// TestMeasureProperties checks three properties of Event.Gap on random data. Gap never exceeds
// Event.Worst. No stall between one failure and the next failure is longer than Gap. Gap does not
// depend on the order of the writers.
func TestMeasureProperties(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		acks := make([][]time.Duration, 1+rnd.IntN(4))
		for i := range acks {
			for at := 0; at < 1000; at += 1 + rnd.IntN(200) {
				acks[i] = append(acks[i], ms(at)[0])
			}
		}

		events := []Event{{At: ms(100 + rnd.IntN(300))[0]}, {At: ms(500 + rnd.IntN(300))[0]}}
		again := slices.Clone(events)
		measure(events, acks, time.Second)
		slices.Reverse(acks)
		measure(again, acks, time.Second)
		all := slices.Concat(acks...)
		slices.Sort(all)

		for i, d := range events {
			if d != again[i] || d.Gap > d.Worst {
				t.Fatalf("%+v, and in another order %+v", d, again[i])
			}

			until := time.Second
			if i == 0 {
				until = events[1].At
			}

			for k := 1; k < len(all); k++ {
				if all[k] >= d.At && all[k] < until && all[k]-all[k-1] > d.Gap {
					t.Fatalf("a stall of %v ending at %v is missing from %+v", all[k]-all[k-1], all[k], d)
				}
			}
		}
	}
}

// TestLoadWithFailedWriter checks that a writer's error is reported, and that the other writers'
// acknowledgements are still returned.
func TestLoadWithFailedWriter(t *testing.T) {
	refused := &writer{dir: "/b", err: errors.New("operation 3 in /b failed")}
	refused.failed.Store(true)
	l := &load{writers: []*writer{{dir: "/a", acks: ms(1, 2)}, refused}}
	if err := l.err(); err == nil || !strings.Contains(err.Error(), "operation 3 in /b") {
		t.Errorf("%v", err)
	}
	if acks, err := l.stop(); err == nil || len(acks) != 2 || len(acks[0]) != 2 {
		t.Errorf("%v, %v", acks, err)
	}
	if !l.stopped.Load() {
		t.Error("the load was not stopped")
	}
}

// TestVerify checks that a correct state passes, and that a missing file or an empty load fails.
func TestVerify(t *testing.T) { testenv.Virtual(t, testVerify) }

func testVerify(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	w := &writer{dir: "/writer", client: c}
	if err := c.Mkdir(ctx, string(w.dir)); err != nil {
		t.Fatal(err)
	}

	for i := range 2*kinds - 1 {
		if err := w.step(ctx, i); err != nil {
			t.Fatal(err)
		}
		w.acks = append(w.acks, time.Duration(i))
	}

	l := &load{writers: []*writer{w}}
	if n, err := l.verify(ctx); err != nil || n != 2*kinds-1 {
		t.Fatalf("%d operations found, %v", n, err)
	}
	if err := c.Rename(ctx, "/writer/0000005", "/writer/other"); err != nil {
		t.Fatal(err)
	}
	if _, err := l.verify(ctx); !dfs.IsKind(err, dfs.NotFound) ||
		!strings.Contains(err.Error(), "/writer/0000005 was acknowledged") {
		t.Errorf("a file that is gone: %v", err)
	}

	w.acks = nil
	if _, err := l.verify(ctx); err == nil {
		t.Error("a load without operations passed verification")
	}
}
