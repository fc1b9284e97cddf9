//go:build e2e

package fidelity

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
)

// TestSolveLinear checks that solve finds a linear parameter in one call, limits its step and
// range, and leaves a parameter alone if it has no effect or already fits.
func TestSolveLinear(t *testing.T) {
	const measured = -1 // a value of Entries by which the metric function recognizes the real sample
	for _, tt := range []struct {
		name                           string
		start, slope, level, want, per float64
		found                          float64
	}{
		{"as expected", 0, 2, 10, 110, 2, 50},
		{"steeper", 0, 10, 0, 1000, 1, 100},
		{"flatter: step is limited", 0, 0.1, 0, 100, 1, 200},
		{"downwards", 90, 1, 0, 30, 1, 30},
		{"clamped to zero", 20, 1, 100, 50, 1, 0},
		{"clamped to the maximum", 0, 1e-5, 0, 1e12, 1, maxParam},
		{"without effect", 7, 0, 10, 100, 1, 7},
		{"good enough", 7, 1, 993, 1002, 1, 7},
	} {
		param := tt.start
		f := &fitter{m: testModel()}
		real := Sample{Workload: Workload{Op: opStatus, Callers: 1, Workers: 1, Ops: 1}, Entries: measured}
		f.solve(&param, real, func(s Sample) float64 {
			if s.Entries == measured {
				return tt.want
			}
			return tt.slope*param + tt.level
		}, tt.per)

		if f.err != nil || math.Abs(param-tt.found) > 1e-6*max(tt.found, 1) {
			t.Errorf("%s: %v, %v; want %v", tt.name, param, f.err, tt.found)
		}
	}

	param, asked := 3.0, false
	f := &fitter{m: testModel(), err: errors.New("an earlier one")}
	f.solve(&param, Sample{}, func(Sample) float64 { asked = true; return 1 }, 1)
	if asked || param != 3 {
		t.Error("solve continued after an error")
	}
}

// TestDistance checks that fitter.distance is zero when the samples were simulated with the model
// itself, and large after the model's message costs are changed.
func TestDistance(t *testing.T) {
	f := &fitter{m: testModel()}
	for _, w := range calibration() {
		if w.Op != opStatus && w.Op != opMkdir && (w.Op != opWarm || w.Bytes != 64*kib) {
			continue
		}
		w.Ops = 200
		s, err := simulate(f.m, w, 0, 1)
		if err != nil {
			t.Fatal(err)
		}
		f.samples = append(f.samples, s)
	}

	own := f.distance()
	x := f.m.Methods[streamMethod]
	x.Server.MessageNs, x.Client.MessageNs = 20*x.Server.MessageNs+1e6, 20*x.Client.MessageNs+1e6
	f.m.Methods[streamMethod] = x
	if other := f.distance(); f.err != nil || own > 1e-9 || other < 0.5 {
		t.Errorf("%v from itself, %v from a model with other costs; %v", own, other, f.err)
	}
}

// TestCopyIsIndependent checks that changing a copied model does not affect the original.
func TestCopyIsIndependent(t *testing.T) {
	m := testModel()
	before, operation := m.Methods[streamMethod], m.Operations[model.Mkdir]
	c := copyOf(m)
	c.Methods[streamMethod], c.Operations[model.Mkdir] = model.Method{}, model.Operation{ServerNs: 1}
	c.WakeupNs++
	if m.Methods[streamMethod] != before || m.Operations[model.Mkdir] != operation || m.WakeupNs == c.WakeupNs {
		t.Error("changing the copy changed the original")
	}
}

// TestTableHasEverything checks the table's rows, column counts and summary line.
func TestTableHasEverything(t *testing.T) {
	row := func(op string, real, sim float64) Row {
		a := Sample{
			Workload: Workload{Op: op, Callers: 2, Workers: 1}, Throughput: real, Median: 2 * time.Millisecond,
			P99: 4 * time.Millisecond, Others: 0.03,
		}
		b := a
		b.Throughput = sim
		b.Median = 3 * time.Millisecond
		b.P99 = 3 * time.Millisecond
		return compare(a, b)
	}

	r := &Report{Model: testModel(), Rows: []Row{row(opStatus, 1000, 1100), row(opMkdir, 200, 100)}}
	r.Model.Commit, r.Model.Machine.CPU = "abc123", "a small machine"
	r.aggregate()

	text := r.Table()
	for _, want := range []string{
		"commit abc123", "a small machine",
		"| status, 2 callers, 1 workers | 1000 | 1100 | +10% | 2.000 ms | 3.000 ms | +50% | 4.000 ms | 3.000 ms | " +
			"-25% | 3% |",
		"| mkdir, 2 callers, 1 workers | 200 | 100 | -50% |",
		"| status | 1 | 10.0% | 50.0% |", "| mkdir | 1 | 50.0% | 50.0% |",
		"- mkdir, 2 callers, 1 workers: -50%:",
		"median error over 2 workloads: throughput 30.0%, median latency 50.0%, p99 25.0%; other processes used 3% " +
			"of the machine\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the table lacks %q:\n%s", want, text)
		}
	}

	columns := 0
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "| workload") {
			columns = strings.Count(line, "|")
		}
		if strings.Contains(line, "2 callers") && strings.HasPrefix(line, "|") && strings.Count(line, "|") != columns {
			t.Errorf("a row's column count differs from the header's: %s", line)
		}
	}
}
