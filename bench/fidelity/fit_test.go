package fidelity

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
)

// TestSolveFindsAFigure: a figure on which a metric depends in a straight line is found in one step, whatever the line; the step is
// bounded where it depends on it less than was thought, and one without effect, or that is good already, stays as it is.
func TestSolveFindsAFigure(t *testing.T) {
	const measured = -1 // marks the real sample, which the metric must tell from the simulator's
	for _, tt := range []struct {
		name                           string
		begin, slope, level, want, per float64
		found                          float64
	}{
		{"as expected", 0, 2, 10, 110, 2, 50},
		{"steeper", 0, 10, 0, 1000, 1, 100},
		{"flatter: two steps at most", 0, 0.1, 0, 100, 1, 200},
		{"downwards", 90, 1, 0, 30, 1, 30},
		{"never below nothing", 20, 1, 100, 50, 1, 0},
		{"never above what a model may hold", 0, 1e-5, 0, 1e12, 1, maxFigure},
		{"without effect", 7, 0, 10, 100, 1, 7},
		{"good enough", 7, 1, 993, 1002, 1, 7},
	} {
		figure := tt.begin
		f := &fitting{m: known()}
		real := Sample{Workload: Workload{Op: opStatus, Callers: 1, Workers: 1, Ops: 1}, Entries: measured}
		f.solve(&figure, real, func(s Sample) float64 {
			if s.Entries == measured {
				return tt.want
			}
			return tt.slope*figure + tt.level
		}, tt.per)
		if f.err != nil || math.Abs(figure-tt.found) > 1e-6*max(tt.found, 1) {
			t.Errorf("%s: %v, %v; want %v", tt.name, figure, f.err, tt.found)
		}
	}
	figure, asked := 3.0, false
	f := &fitting{m: known(), err: errors.New("an earlier one")}
	if f.solve(&figure, Sample{}, func(Sample) float64 { asked = true; return 1 }, 1); asked || figure != 3 {
		t.Error("a fit that has failed goes on")
	}
}

// TestDistance: a model is at no distance from what it shows itself, and at some from what another one shows.
func TestDistance(t *testing.T) {
	f := &fitting{m: known()}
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

// TestCopiesAreApart: candidates of a search do not change the best one found so far.
func TestCopiesAreApart(t *testing.T) {
	m := known()
	before, operation := m.Methods[streamMethod], m.Operations[model.Mkdir]
	c := copyOf(m)
	c.Methods[streamMethod], c.Operations[model.Mkdir] = model.Method{}, model.Operation{ServerNs: 1}
	c.WakeupNs++
	if m.Methods[streamMethod] != before || m.Operations[model.Mkdir] != operation || m.WakeupNs == c.WakeupNs {
		t.Error("the copy shares what it was made of")
	}
}

// TestTableHasEverything: each workload is a row with both worlds in columns of their own, each operation one with its errors, and the
// last line is what a script looks for.
func TestTableHasEverything(t *testing.T) {
	row := func(op string, real, sim float64) Row {
		a := Sample{Workload: Workload{Op: op, Callers: 2, Workers: 1}, Throughput: real, Median: 2 * time.Millisecond, P99: 4 * time.Millisecond, Others: 0.03}
		b := a
		b.Throughput, b.Median, b.P99 = sim, 3*time.Millisecond, 3*time.Millisecond
		return compare(a, b)
	}
	r := &Report{Model: known(), Rows: []Row{row(opStatus, 1000, 1100), row(opMkdir, 200, 100)}}
	r.Model.Commit, r.Model.Machine.CPU = "abc123", "a small machine"
	r.conclude()
	text := r.Table()
	for _, want := range []string{
		"commit abc123", "a small machine",
		"| status, 2 callers, 1 workers | 1000 | 1100 | +10% | 2.000 ms | 3.000 ms | +50% | 4.000 ms | 3.000 ms | -25% | 3% |",
		"| mkdir, 2 callers, 1 workers | 200 | 100 | -50% |",
		"| status | 1 | 10.0% | 50.0% |", "| mkdir | 1 | 50.0% | 50.0% |",
		"- mkdir, 2 callers, 1 workers: -50%:",
		"median error over 2 workloads: throughput 10.0%, median latency 50.0%, p99 25.0%; other processes had 3% of the machine\n",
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
			t.Errorf("a row has other columns than the head: %s", line)
		}
	}
}
