package harness

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/plot"
)

// TestSummarize checks the intervals against the binomial distribution's table.
func TestSummarize(t *testing.T) {
	for n, want := range map[int]Summary{
		1: {1, 1, 1, 1, 0}, 3: {3, 2, 1, 3, 0.75}, 6: {6, 3.5, 1, 6, 0.96875}, 10: {10, 5.5, 2, 9, 0.97852},
		100: {100, 50.5, 40, 61, 0.96480},
	} {
		var values []float64
		for _, i := range rand.Perm(n) {
			values = append(values, float64(i+1))
		}
		got := Summarize(values)
		got.Confidence = math.Round(got.Confidence*1e5) / 1e5
		if got != want {
			t.Errorf("%d runs: %+v, want %+v", n, got, want)
		}
	}
}

// TestRepeat checks that trials take turns going first, and that the warm-up is not recorded.
func TestRepeat(t *testing.T) {
	r := New("test", nil, nil)
	order := ""
	trial := func(name string) func(int) error {
		return func(run int) error {
			order += name
			r.Add(Point{System: name}, run, Metrics{"run": float64(run)})
			return nil
		}
	}

	if err := Repeat(t.Context(), 2, true, trial("a"), trial("b"), trial("c")); err != nil || order != "abcbcacab" {
		t.Errorf("the order is %s: %v", order, err)
	}
	if got := r.Values(Point{System: "b"}, "run"); !slices.Equal(got, []float64{1, 2}) {
		t.Errorf("the recorded runs are %v", got)
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Repeat(canceled, 1, false, trial("d")); !errors.Is(err, context.Canceled) {
		t.Errorf("after cancellation: %v", err)
	}
}

func example() *Result {
	r := New("test", map[string]int{"files": 3}, nil)
	for run, rate := range []float64{10, 30, 20} {
		r.Add(Point{"read, \"cold\"", "A", 0.5}, run+1, Metrics{"files_per_s": rate, "cpu_s.worker": 1})
	}
	r.AddSimulated(Point{"read, \"cold\"", "B", 0.5}, 1, Metrics{"files_per_s": 12345678})
	r.Missing("C", errors.New("not installed"))
	return r
}

// TestWriteAndRead checks that results survive a round trip, that simulated and missing systems are
// marked, and that writing again replaces only the earlier results.
func TestWriteAndRead(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "dir")
	r := example()
	figure := &plot.Bars{Name: "old", Panels: []plot.Panel{r.Panel("", r.Cases()[0], 0.5, "files_per_s")}}
	if bars := figure.Panels[0].Bars; len(bars) != 3 || bars[0].Value != (plot.Value{Y: 20, Low: 10, High: 30}) ||
		!bars[2].Missing {
		t.Errorf("the bars are %+v", bars)
	}
	if err := r.Write(dir, []plot.Figure{figure}, nil); err != nil {
		t.Fatal(err)
	}

	back, err := Read(dir)
	r.Samples[6].Value = 12345680 // raw.csv keeps seven digits.
	if err != nil || !slices.Equal(back.Samples, r.Samples) {
		t.Fatalf("%v: read %v, want %v", err, back.Samples, r.Samples)
	}

	for _, want := range []string{
		"20 [10, 30]", "B (simulated)", "C was not measured: not installed", "CPU s, worker",
	} {
		if table := back.Table(true); !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}

	if err := errors.Join(os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600), r.Write(dir, nil, nil)); err != nil {
		t.Fatal(err)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "[no]*")); len(files) != 1 || filepath.Base(files[0]) != "notes" {
		t.Errorf("the files are %v, want the user's notes but no old figure", files)
	}

	raw := filepath.Join(dir, RawFile)
	if err := os.WriteFile(raw, []byte(strings.Join(rawHeader, ",")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), "0 rows") {
		t.Errorf("reading truncated data: %v", err)
	}
	if err := errors.Join(os.Remove(raw), os.Symlink("notes", raw), r.Write(dir, nil, nil)); err != nil {
		t.Fatal(err)
	}
	if notes, err := os.ReadFile(filepath.Join(dir, "notes")); err != nil || len(notes) > 0 {
		t.Errorf("Write followed a symbolic link: %q, %v", notes, err)
	}

	for _, tt := range []struct{ dir, experiment, want string }{
		{dir, "other", "holds the results of test"}, {filepath.Dir(dir), "test", "not empty"},
		{filepath.Join(dir, "notes", "below"), "test", "not a directory"},
	} {
		if err := CheckDir(tt.dir, tt.experiment); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

// noisy returns a result with 20 points and five runs, with 10% noise. The first point's rate is
// multiplied by change, and all rates, including the peer's, by machine.
func noisy(seed uint64, change, machine float64) *Result {
	r, rng := New("test", nil, nil), rand.New(rand.NewPCG(seed, 0))
	for x := range 20 {
		for run := 1; run <= 5; run++ {
			r.Add(Point{"read", "ours", float64(x)}, run,
				Metrics{"files_per_s": 1000 * change * machine * math.Exp(0.1*rng.NormFloat64())})
			r.Add(Point{"read", "peer", float64(x)}, run, Metrics{"files_per_s": 500 * machine})
		}
		change = 1
	}
	return r
}

// TestCompare checks that noise is rarely reported as a change, that a real change is reported with
// the right direction, and that a peer cancels a change in the machine's speed.
func TestCompare(t *testing.T) {
	count := func(before, after *Result, o CompareOptions, v Verdict) (n int) {
		o.Threshold = 0.05
		changes, err := Compare(before, after, o)
		if err != nil {
			t.Fatal(err)
		}

		for _, c := range changes {
			if c.Verdict == v {
				n++
			}
		}
		return n
	}

	alarms := 0
	for seed := range uint64(100) {
		alarms += min(1, count(noisy(seed, 1, 1), noisy(seed+100, 1, 1), CompareOptions{}, Worse))
	}

	if alarms > 5 {
		t.Errorf("%d of 100 comparisons of equal systems found a regression", alarms)
	}

	for _, tt := range []struct {
		change, machine float64
		relativeTo      string
		verdict         Verdict
		want            int
	}{{0.5, 1, "", Worse, 1}, {2, 1, "", Better, 1}, {1, 0.5, "", Worse, 40}, {1, 0.5, "peer", Worse, 0},
		{0.5, 2, "peer", Worse, 1}} {
		got := count(noisy(1, 1, 1), noisy(2, tt.change, tt.machine),
			CompareOptions{RelativeTo: tt.relativeTo}, tt.verdict)
		if got != tt.want {
			t.Errorf("%+v: %d changes", tt, got)
		}
	}

	if n := count(example(), example(), CompareOptions{}, TooFewRuns); n != 1 {
		t.Errorf("%d points have too few runs, want the one with a single run", n)
	}
}

// FuzzRaw checks that whatever parseRaw accepts can be summarized and written again.
func FuzzRaw(f *testing.F) {
	raw, _ := example().raw()
	f.Add(string(raw))
	f.Fuzz(func(t *testing.T, text string) {
		samples, err := parseRaw(strings.NewReader(text))
		if r := (&Result{Samples: samples}); err == nil {
			if _, err := r.raw(); err != nil || r.Table(true) == "" {
				t.Error(err)
			}
		}
	})
}
