package measure

import (
	"bytes"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// TestErrorKinds checks that the report counts a wrapped error under its kind.
func TestErrorKinds(t *testing.T) {
	r := newReport(&spec.Scenario{}, 1)
	r.add("read", time.Second, errors.Join(errors.New("first"), dfs.Errorf(dfs.NoSpace, "read", "/a", "")))
	if k := r.Kinds["read"]; k.Failed != 1 || len(k.Errors) != 1 {
		t.Errorf("%+v", k)
	}
}

// TestHistogram checks that quantiles overestimate by at most 1/64, never underestimate, and use
// bounded memory.
func TestHistogram(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{1, 2, 3, 100, 10_000} {
		var h histogram
		var all []time.Duration
		for range n {
			d := time.Duration(rng.ExpFloat64() * float64(time.Duration(1)<<rng.IntN(36)))
			all = append(all, d)
			h.add(d)
		}

		slices.Sort(all)
		for _, q := range []float64{0, 0.1, 0.5, 0.9, 0.99, 1} {
			exact := all[min(int(q*float64(n)), n-1)]
			if got := h.quantile(q); got < exact || float64(got) > float64(exact)*(1+1.0/subBuckets)+1 {
				t.Errorf("%d samples: quantile %v = %v, want %v", n, q, got, exact)
			}
		}

		if h.max != all[n-1] || h.total != uint64(n) || len(h.counts) > 2368 {
			t.Errorf("%d samples: %d counted, max %v, %d buckets", n, h.total, h.max, len(h.counts))
		}
	}

	var h histogram
	h.add(-time.Second)
	h.add(100 * time.Hour)
	if h.quantile(0) != 0 || h.max != 100*time.Hour || len(h.counts) > 2368 || (&histogram{}).quantile(0.5) != 0 {
		t.Errorf("%v, %v, %d buckets", h.quantile(0), h.max, len(h.counts))
	}

	for d, want := range map[time.Duration]time.Duration{
		1234567: 1235 * time.Microsecond, 1234567890: 1230 * time.Millisecond,
	} {
		if got := roundDuration(d); got != want {
			t.Errorf("%v is rounded to %v", d, got)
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

// TestReport checks the operation counts, error kinds, and the text and JSON output.
func TestReport(t *testing.T) {
	r := newReport(&spec.Scenario{Name: "x"}, 5)
	for i := range 100 {
		r.add("read", time.Duration(100-i)*time.Millisecond, nil)
	}

	r.add("read", time.Second, dfs.Errorf(dfs.Unavailable, "read", "/x", "away"))
	r.Violations, r.ViolationCount = []string{"at 3s: wrong"}, 1
	k := r.Kinds["read"]
	if k.Count != 101 || k.Failed != 1 || k.Errors["unavailable"] != 1 {
		t.Errorf("%+v", k)
	}

	var out bytes.Buffer
	if err := r.Print(&out); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"read    101       1", "read failed with unavailable: 1", "VIOLATION at 3s: wrong", "violations 1", "seed 5",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report does not contain %q:\n%s", want, &out)
		}
	}

	text, err := json.Marshal(r)
	if err != nil || !bytes.Contains(text, []byte(`"violationCount":1`)) {
		t.Errorf("%s, %v", text, err)
	}
}
