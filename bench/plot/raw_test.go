package plot

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"gonum.org/v1/plot"

	"github.com/forebay/forebay/sim/scenario"
)

// TestStep checks that ticks.step picks the smallest listed tick spacing that is large enough, and
// otherwise 1, 2 or 5 times a power of ten.
func TestStep(t *testing.T) {
	minutes := []float64{1, 15, 60}
	for _, tt := range []struct {
		steps         []float64
		minimum, want float64
	}{
		{minutes, 0.2, 1}, {minutes, 1, 1}, {minutes, 1.1, 15}, {minutes, 60, 60}, {minutes, 61, 100},
		{minutes, 150, 200},
		{nil, 1, 1}, {nil, 1.5, 2}, {nil, 3, 5}, {nil, 5.1, 10}, {nil, 0.03, 0.05}, {nil, 0.007, 0.01}, {nil, 7e8, 1e9},
	} {
		if got := (ticks{steps: tt.steps}).step(tt.minimum); math.Abs(got-tt.want) > 1e-9*tt.want {
			t.Errorf("at least %v of %v: %v, want %v", tt.minimum, tt.steps, got, tt.want)
		}
	}
	if got := (ticks{}).step(0); got <= 0 || math.IsInf(got, 0) {
		t.Errorf("the step for an empty axis is %v", got)
	}
}

// TestScale checks the ranges of linear, fixed and logarithmic axes.
func TestScale(t *testing.T) {
	r := report()
	for _, tt := range []struct {
		f         figure
		low, high float64
	}{
		{figure{lines: []line{{ys: []float64{3, 100}}, {ys: []float64{50}}}}, 0, 112},
		{figure{top: 100, lines: []line{{ys: []float64{3}}}}, 0, 104},
		{figure{log: true, lines: []line{{ys: []float64{0, 0.3}}, {ys: []float64{42}}}}, 0.1, 100},
		// A maximum that is exactly a power of ten gets another decade above it.
		{figure{log: true, lines: []line{{ys: []float64{5, 10}}}}, 1, 100},
	} {
		p := plot.New()
		tt.f.scale(p, r)
		if math.Abs(p.Y.Min-tt.low) > 1e-9 || math.Abs(p.Y.Max-tt.high) > 1e-9 || p.X.Min != 0 || p.X.Max != 60 {
			t.Errorf("%+v: %v to %v over %v to %v, want %v to %v",
				tt.f.lines, p.Y.Min, p.Y.Max, p.X.Min, p.X.Max, tt.low, tt.high)
		}
	}
	short := &scenario.Report{Series: scenario.Series{Samples: []scenario.Sample{{At: time.Millisecond}}}}
	p := plot.New()
	if (&figure{lines: []line{{ys: []float64{1}}}}).scale(p, short); p.X.Max != 1 {
		t.Errorf("a run of a millisecond has an axis of %v s", p.X.Max)
	}
}

// TestRawNumbers checks that column names are unique and that numbers have full precision and no
// exponents.
func TestRawNumbers(t *testing.T) {
	r := &scenario.Report{
		Series: scenario.Series{
			Samples: []scenario.Sample{
				{At: 1500 * time.Millisecond, NetworkBytes: 1 << 52, MasterCores: 1e-7, Leader: -1, Median: 1},
			},
		},
	}
	rows := seriesRows(r)
	if len(rows) != 2 || len(rows[1]) != len(columns) {
		t.Fatalf("%d rows: %v", len(rows), rows)
	}
	plain := regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)
	seen := map[string]string{}
	for i, name := range rows[0] {
		if _, twice := seen[name]; twice {
			t.Errorf("two columns are called %s", name)
		}
		if seen[name] = rows[1][i]; !plain.MatchString(rows[1][i]) {
			t.Errorf("%s is %q", name, rows[1][i])
		}
	}
	for name, want := range map[string]string{
		"time_s": "1.5", "network_bytes": "4503599627370496", "master_cores": "0.0000001", "leader": "-1",
		"median_ms": "0.000001",
	} {
		if seen[name] != want {
			t.Errorf("%s is %s, want %s", name, seen[name], want)
		}
	}
}

// TestOperationsInOrder checks that operation rows are sorted by name.
func TestOperationsInOrder(t *testing.T) {
	r := &scenario.Report{Kinds: map[string]*scenario.OperationStats{}}
	for _, name := range []string{"write", "append", "read", "list"} {
		r.Kinds[name] = &scenario.OperationStats{Count: len(name)}
	}
	var names []string
	for _, row := range operationRows(r)[1:] {
		names = append(names, row[0])
	}
	if !slices.Equal(names, []string{"append", "list", "read", "write"}) {
		t.Errorf("%v", names)
	}
}

// TestReportIsKept checks that Write omits the samples from the JSON without modifying the caller's
// report.
func TestReportIsKept(t *testing.T) {
	dir, r := t.TempDir(), report()
	if err := Write(dir, r); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "report.json"))
	var back scenario.Report
	if err != nil || json.Unmarshal(text, &back) != nil || len(back.Series.Samples) != 0 ||
		back.Series.Step != time.Second || back.Kinds["write"].Count != 7 {
		t.Errorf("%v: %+v", err, back)
	}
	if len(r.Series.Samples) != 60 {
		t.Errorf("the report has %d samples left", len(r.Series.Samples))
	}
}

// TestCannotWrite checks that a failure to write any file is returned with its name.
func TestCannotWrite(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Write(filepath.Join(file, "below"), report()); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("below a file: %v", err)
	}
	for _, name := range []string{"report.json", "series.csv", "operations.csv", "throughput.png"} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := Write(dir, report()); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s is a directory: %v", name, err)
		}
	}
}

// TestSamplesUnchanged checks that Distribution does not reorder the caller's values.
func TestSamplesUnchanged(t *testing.T) {
	values := []time.Duration{5e6, 1e6, 3e6}
	if err := Distribution(filepath.Join(t.TempDir(), "d.png"), "d", Sample{"a", values},
		Sample{"none", nil}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(values, []time.Duration{5e6, 1e6, 3e6}) {
		t.Errorf("%v", values)
	}
}

// TestFigureNames checks that each figure has a unique name, a title, a unit and well-formed lines.
func TestFigureNames(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range figures(report()) {
		if seen[f.name] || f.title == "" || f.unit == "" || len(f.lines) == 0 {
			t.Errorf("%+v", f)
		}
		seen[f.name] = true
		for _, l := range f.lines {
			if l.label == "" || len(l.xs) != len(l.ys) || !slices.IsSorted(l.xs) {
				t.Errorf("%s: %+v", f.name, l)
			}
		}
	}
}
