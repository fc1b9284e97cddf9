//go:build e2e

package simreport

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// TestRawNumbers checks that column names are unique and that numbers have full precision and no
// exponents.
func TestRawNumbers(t *testing.T) {
	r := &measure.Report{
		Series: measure.Series{
			Samples: []measure.Sample{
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
		seen[name] = rows[1][i]
		if !plain.MatchString(rows[1][i]) {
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
	r := &measure.Report{Kinds: map[string]*measure.OperationStats{}}
	for _, name := range []string{"write", "append", "read", "list"} {
		r.Kinds[name] = &measure.OperationStats{Count: len(name)}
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
	dir := t.TempDir()
	r := report()
	if err := Write(dir, r, harness.New("test", nil, nil)); err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(filepath.Join(dir, "report.json"))
	var back measure.Report
	if err != nil || json.Unmarshal(text, &back) != nil || len(back.Series.Samples) != 0 ||
		back.Series.Step != time.Second || back.Kinds["write"].Count != 7 {
		t.Errorf("%v: %+v", err, back)
	}
	if len(r.Series.Samples) != 60 {
		t.Errorf("the report has %d samples left", len(r.Series.Samples))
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
