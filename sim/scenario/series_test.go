package scenario

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

func parsed(t *testing.T, text string) *spec.Scenario {
	t.Helper()
	s, err := spec.Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	s.Name = "test"
	return s
}

// TestStormIsMeasured checks that, after a leader crash, the report and the series show the time
// until a new leader serves, the time until its block map is complete, and the worst latency.
func TestStormIsMeasured(t *testing.T) {
	r := mustRun(t, parsed(t, `
workers: 20
clients: 10
racks: 3
duration: 20s
rate: 20
files: 50
fileSize: 1KiB
blocks: 20000
mix: {stat: 4, write: 1}
faults: [{at: 8s, kind: kill-leader, for: 5s}]
`), 5)
	if len(r.Impacts) != 1 || r.ViolationCount > 0 {
		t.Fatalf("%d impacts, violations %q", len(r.Impacts), r.Violations)
	}

	f := r.Impacts[0]
	if f.Kind != spec.KindKillLeader || f.At != 8*time.Second || f.Blocks < 20_000 {
		t.Errorf("%+v", f)
	}
	if f.Serving < time.Millisecond || f.Serving > 200*time.Millisecond || f.Complete <= f.Serving ||
		f.Complete > 5*time.Second {
		t.Errorf("serving after %v, block map complete after %v", f.Serving, f.Complete)
	}
	if f.Worst < f.Serving || f.Worst > f.Serving+3*time.Second {
		t.Errorf("the worst operation took %v, with no leader for %v", f.Worst, f.Serving)
	}
	if n := len(r.Series.Samples); n != 20 || r.Series.Step != time.Second {
		t.Fatalf("%d samples of %v", n, r.Series.Step)
	}

	before, after := r.Series.Samples[6], r.Series.Samples[19]
	if before.Leader == after.Leader || before.Blocks < 20_000 || after.Blocks < 20_000 || after.Registered != 20 {
		t.Errorf("before %+v, after %+v", before, after)
	}

	operations, hits := 0, int64(0)
	for _, one := range r.Series.Samples {
		operations, hits = operations+one.Operations, hits+one.Hits+one.Misses
	}

	if operations != r.Operations() || r.Totals.PerSecond < 100 || r.Totals.MasterPeak <= 0 ||
		r.Totals.MasterQueue <= 0 {
		t.Errorf("%d operations in the samples of %d; totals %+v", operations, r.Operations(), r.Totals)
	}

	var out bytes.Buffer
	if err := r.Print(&out); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{"kill-leader  8s   5s", "operations ", "busiest master", "longest wait for a core"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report does not contain %q:\n%s", want, &out)
		}
	}

	if text, err := json.Marshal(r); err != nil || !bytes.Contains(text, []byte(`"blockMapNs":`)) ||
		!bytes.Contains(text, []byte(`"masterQueueNs":`)) {
		t.Errorf("%v: %.300s", err, text)
	}
}

// TestSeriesIsBounded checks that long runs use longer steps instead of more samples.
func TestSeriesIsBounded(t *testing.T) {
	for duration, want := range map[time.Duration]time.Duration{time.Second: time.Second, 30 * time.Minute: time.Second,
		30*time.Minute + 1: 2 * time.Second, spec.MaxDuration: 48 * time.Second} {
		r := newRun(&spec.Scenario{Masters: 1, Workers: 1, Duration: duration}, newWorld(t), Options{})
		if got := r.meter.SampleInterval(); got != want {
			t.Errorf("a run of %v has steps of %v, want %v", duration, got, want)
		}
	}
}

func newWorld(t *testing.T) *world.World {
	w := world.New(1)
	t.Cleanup(w.Close)
	return w
}
