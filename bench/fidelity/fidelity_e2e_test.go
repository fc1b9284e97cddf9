//go:build e2e

package fidelity

import (
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/testenv"
)

// TestOnProcesses checks that tiny workloads on real processes produce a complete report and leave
// no files.
func TestOnProcesses(t *testing.T) {
	raw := &strings.Builder{}
	cfg := Config{Binary: testenv.Forebay(t), Quick: true, Raw: raw}.withDefaults()
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)

	some := smallWorkloads()
	for i := range some {
		some[i].Workers = 2
	}

	real, err := measureAll(t.Context(), cfg, "test", some)
	if err != nil {
		t.Fatal(err)
	}

	r := &Report{Model: testModel()}
	for _, s := range real {
		if s.Throughput <= 0 || s.Median <= 0 || s.ClientCPU <= 0 || s.MasterCPU <= 0 || s.Messages <= 0 ||
			(s.Workload.Op == opMkdir && s.Entries <= 0) {
			t.Errorf("%s: %+v", s.Workload.Name(), s)
		}
		p, err := simulate(testModel(), s.Workload, s.Others, 1)
		if err != nil {
			t.Fatal(err)
		}
		r.Rows = append(r.Rows, compare(s, p))
	}

	r.aggregate()
	if table := r.Table(); len(r.Rows) != len(smallWorkloads()) ||
		!strings.Contains(table, "median error over 10 workloads") {
		t.Errorf("the report:\n%s", table)
	}
	if lines := strings.Count(raw.String(), "\n"); lines < 2*len(smallWorkloads()) {
		t.Errorf("%d lines of raw data", lines)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

// TestFitFindsAModel checks that fitting to samples simulated with one model yields a model with
// the same predictions.
func TestFitFindsAModel(t *testing.T) {
	truth := testModel()
	var samples []Sample
	for _, w := range reduceIfQuick(calibration(), true) {
		s, err := simulate(truth, w, 0, 1)
		if err != nil {
			t.Fatal(err)
		}
		samples = append(samples, s)
	}

	m, err := fitModel(samples, 2, truth.Disk.SyncSpread, true, nil)
	if err != nil {
		t.Fatal(err)
	}

	// One seed's median error varies by a fifth, so compare over several, as a real report does.
	predict := func(m *model.Model, w Workload) Sample {
		s, err := simulate(m, w, 0, 1, 2, 3, 4)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	var errors []float64
	for _, s := range samples {
		row := compare(predict(truth, s.Workload), predict(m, s.Workload))
		errors = append(errors, math.Abs(row.worst()))
		t.Logf("%-50s %+.3f %+.3f", s.Workload.Name(), row.Throughput, row.Latency)
	}

	e := medianOf(errors, func(x float64) float64 { return x })
	t.Logf("median error %.3f", e)
	if e > 0.04 {
		t.Errorf("median error of the fitted model is %.3f, want at most 0.04", e)
	}
}
