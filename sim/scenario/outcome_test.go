package scenario

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestCovered checks that an operation counts as covered only if it succeeded, and a fault only if
// it started before the workload ended.
func TestCovered(t *testing.T) {
	o := Outcome{
		Scenario: &Scenario{
			Duration: 10 * time.Second,
			Faults:   []Fault{{Kind: "early", At: 9 * time.Second}, {Kind: "late", At: 10 * time.Second}},
		},
		Report: &Report{
			Kinds: map[string]*OperationStats{
				"read": {Count: 5, Failed: 4}, "write": {Count: 3, Failed: 3}, "list": {},
			},
			Probes: map[string]int{"s": 1}, Buggify: map[string]int{"p": 2},
		},
	}
	want := map[string]bool{
		"operation read": true, someFailure: true, "fault early": true, "probe s": true, "buggify p": true,
	}
	if got := o.covered(); !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	o.Report.Kinds = map[string]*OperationStats{"read": {Count: 1}}
	if o.covered()[someFailure] {
		t.Error("a failure is covered although no operation failed")
	}
}

// TestSweepCounts checks that a sweep counts seeds that failed to start, keeps the first failure,
// and lists the operations and faults that no seed exercised.
func TestSweepCounts(t *testing.T) {
	w := &Sweep{Coverage: map[string]int{}}
	s := &Scenario{Duration: time.Second}
	ran := &Report{Kinds: map[string]*OperationStats{"read": {Count: 5}}, Faults: 2, Simulated: time.Minute}
	w.add(Outcome{Seed: 1, Scenario: s, Report: ran})
	w.add(Outcome{Seed: 2, Scenario: s, Failure: Failure{"error", "could not begin"}})
	w.add(Outcome{Seed: 3, Scenario: s, Report: ran, Failure: Failure{"contents", "wrong bytes"}})
	if w.Seeds != 3 || w.Operations != 10 || w.Faults != 4 || w.Simulated != 2*time.Minute ||
		!slices.Equal(w.Failed, []uint64{2, 3}) || w.First != "could not begin" ||
		w.Coverage["operation read"] != 2 {
		t.Errorf("%+v", w)
	}
	missed := w.Missed(SweepOptions{Kinds: []string{"drift"}})
	if slices.Contains(missed, "operation read") || !slices.Contains(missed, "operation write") ||
		!slices.Contains(missed, "fault drift") || slices.Contains(missed, "fault kill-all") {
		t.Errorf("missed %q", missed)
	}
}

// TestSwarms checks that swarm scenarios are deterministic, survive a round trip through YAML, use
// only the requested faults, and together cover all operations and faults.
func TestSwarms(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(300) {
		s := Swarm(seed, nil)
		if !reflect.DeepEqual(s, Swarm(seed, nil)) {
			t.Fatalf("seed %d has two scenarios", seed)
		}
		text, err := s.Text()
		if err != nil {
			t.Fatal(err)
		}
		back, err := Parse([]byte(text))
		if err != nil {
			t.Fatalf("seed %d cannot be run: %v\n%s", seed, err, text)
		}
		if again, err := back.Text(); err != nil || again != text {
			t.Fatalf("seed %d changed in a round trip, %v:\n%s\n%s", seed, err, text, again)
		}
		for name, weight := range s.Mix {
			seen["operation "+name] = seen["operation "+name] || weight > 0
		}
		for _, f := range s.Faults {
			seen["fault "+f.Kind] = true
			if f.Every != 0 && f.Every <= f.For {
				t.Errorf("seed %d: %+v overlaps itself", seed, f)
			}
		}
		for _, f := range Swarm(seed, []string{"drift"}).Faults {
			if f.Kind != "drift" {
				t.Errorf("seed %d: %+v was not requested", seed, f)
			}
		}
	}
	for _, name := range swarmOperations() {
		if !seen["operation "+name] {
			t.Errorf("no seed has the operation %s", name)
		}
	}
	for _, kind := range swarmFaults() {
		if !seen["fault "+kind] {
			t.Errorf("no seed has the fault %s", kind)
		}
	}
}

// TestTablePaths checks that tablePath matches the paths of the dataset.
func TestTablePaths(t *testing.T) {
	d := Tables{Count: 12_345, Size: 1 << 20}.dataset()
	for _, i := range []int{0, 1, 99, 100, 101, 9_999, 10_000, 12_344} {
		if got, want := string(tablePath(i)), "/"+d.Path(i); got != want {
			t.Errorf("table %d: tablePath = %s, but the dataset has %s", i, got, want)
		}
	}
}

// TestFormatting checks that durations are rounded and that zero values print as a dash.
func TestFormatting(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "-", 1234567: "1.235ms", 999999999: "1s", 1234567890: "1.23s", 61 * time.Second: "1m1s",
	} {
		if got := durationOrDash(d); got != want {
			t.Errorf("%d ns: %s, want %s", d, got, want)
		}
	}
	if countOrDash(0) != "-" || countOrDash(12) != "12" {
		t.Errorf("%s, %s", countOrDash(0), countOrDash(12))
	}
}

// TestPrint checks the content and order of the lines in the text report.
func TestPrint(t *testing.T) {
	var out bytes.Buffer
	r := &Report{
		Scenario: "s", Seed: 9, History: "abc", ViolationCount: 1, Violations: []string{"wrong bytes"},
		Kinds: map[string]*OperationStats{
			"write": {
				Count: 7, Failed: 3, Errors: map[string]int{"unavailable": 2, "conflict": 1}, Median: time.Millisecond,
			}, "read": {Count: 2}},
	}
	if err := r.Print(&out); err != nil {
		t.Fatal(err)
	}
	at := 0
	for _, want := range []string{
		"scenario s, seed 9", "read  ", "write  ",
		"write failed with conflict: 1\nwrite failed with unavailable: 2\n", "VIOLATION wrong bytes\n",
		"violations 1\nhistory abc\n",
	} {
		i := strings.Index(out.String()[at:], want)
		if i < 0 {
			t.Fatalf("no %q after byte %d of\n%s", want, at, &out)
		}
		at += i
	}
}

// TestExpandWeights checks that keys are repeated by weight in a deterministic order.
func TestExpandWeights(t *testing.T) {
	for range 20 {
		if got := expandWeights(operationNames(), map[string]int{"write": 1, "list": 0, "read": 3}); !slices.Equal(got,
			[]string{"read", "read", "read", "write"}) {
			t.Fatalf("%v", got)
		}
	}
}
