//go:build e2e

package fidelity

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// newTrial returns a trial that runs the given operation without a cluster.
func newTrial(one func(ctx context.Context, i int) error) *trial {
	r := &rig{driver: driver{h: host.NewReal(), counts: &counts{}}, cluster: &testcluster.Cluster{}}
	w := Workload{Op: opStatus, Callers: 2, Workers: 1, Ops: 4}
	return &trial{w: w, r: r, next: func(context.Context) (job, error) { return job{w.Ops, one}, nil }}
}

func idle(context.Context, int) error { return nil }

// TestRounds checks trial.round. The first run of a workload must be treated as a warm-up. Each
// round must end after one more run with little background load, or at the time limit. Every run
// must be written as a CSV line.
func TestRounds(t *testing.T) { testenv.Virtual(t, testRounds) }

func testRounds(t *testing.T) {
	for name, c := range map[string]struct {
		others float64
		budget time.Duration
		slices []int // expected total number of runs after each round
	}{"all are quiet": {math.Inf(1), time.Hour, []int{2, 3, 4}}, "none is": {-1, 0, []int{2, 2, 2}}} {
		tr := newTrial(idle)
		raw := bytes.NewBufferString(RawHeader)
		q := Quiet{Cores: 1, Slices: 3, Others: c.others, TimeLimit: c.budget}
		for round, want := range c.slices {
			if err := tr.round(t.Context(), round+1, q, raw); err != nil || len(tr.all) != want {
				t.Errorf("%s: %d slices after round %d, want %d: %v", name, len(tr.all), round+1, want, err)
			}
		}

		lines, err := csv.NewReader(raw).ReadAll() // fails if a line's column count differs
		if err != nil || len(lines) != 1+len(tr.all) || lines[1][0] != tr.w.Name() || lines[2][1] != "2" ||
			lines[2][2] != "4" {
			t.Errorf("%s: %v, %q", name, err, lines)
		}
	}
}

// failingWriter fails every write.
type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, errors.New("the disk is full") }

// TestRoundErrors checks that a failed operation, preparation or raw data write fails the round
// with the workload's name.
func TestRoundErrors(t *testing.T) { testenv.Virtual(t, testRoundErrors) }

func testRoundErrors(t *testing.T) {
	q := Quiet{Cores: 1, Slices: 1, Others: 1}
	broken := newTrial(func(_ context.Context, i int) error {
		if i == 2 {
			return errors.New("no such file")
		}
		return nil
	})

	unready := newTrial(idle)
	unready.next = func(context.Context) (job, error) { return job{}, errors.New("no directory") }

	for want, err := range map[string]error{
		"no such file":     broken.round(t.Context(), 1, q, &bytes.Buffer{}),
		"no directory":     unready.round(t.Context(), 1, q, &bytes.Buffer{}),
		"the disk is full": newTrial(idle).round(t.Context(), 1, q, failingWriter{}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "status, 2 callers") {
			t.Errorf("%v, want %q", err, want)
		}
	}

	if len(broken.all)+len(unready.all) != 0 {
		t.Error("a failed slice was counted")
	}
}

// TestOthersShare checks the computed fraction of the machine that other processes used, which must
// never be negative.
func TestOthersShare(t *testing.T) {
	for _, c := range []struct {
		machine, ours time.Duration
		cores         int
		want          float64
	}{{4, 4, 2, 0}, {4, 2, 2, 0.5}, {4, 2, 4, 0.25}, {4, 5, 2, 0}, {0, 3, 2, 0}, {8, 0, 4, 1}} {
		m := measured{
			slice{Wall: 2 * time.Second}, cpuUsage{
				client: c.ours * time.Second / 2, worker: c.ours * time.Second / 2, machine: c.machine * time.Second,
			},
		}
		if got := m.others(c.cores); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%d s of %d were ours on %d cores: background load is %v, want %v",
				c.ours, c.machine, c.cores, got, c.want)
		}
	}
}

// TestEntriesAndOperations checks that the fit separates the cost of a journal entry from those of
// operations and messages.
func TestEntriesAndOperations(t *testing.T) {
	const message, entry, operation = 3e3, 40e3, 7e3
	f := &fitter{m: testModel()}
	x := f.m.Methods[streamMethod]
	x.Server.MessageNs = message

	// An initial value that must not affect the result.
	f.m.Methods[streamMethod], f.m.Journal.EntryNs = x, 123
	sample := func(messages, entries float64) Sample {
		return Sample{
			Messages: messages, Entries: entries, MasterCPU: (messages*message + entries*entry + operation) / 1e3,
		}
	}

	var op model.Operation
	f.entries(sample(1.5, 0.5), sample(0.3, 0.05), &op)

	if math.Abs(f.m.Journal.EntryNs-entry) > 1 ||
		math.Abs(op.ServerNs-operation) > 1 {
		t.Errorf("an entry costs %v, an operation %v; want %v and %v",
			f.m.Journal.EntryNs, op.ServerNs, entry, operation)
	}
}

// TestSpreadIsFound checks that MessageSpread can be recovered from a single caller's latencies.
func TestSpreadIsFound(t *testing.T) {
	truth := testModel()
	truth.MessageSpread = 0.6
	single, err := simulate(truth, Workload{Op: opStatus, Callers: 1, Workers: 1, Ops: 200}, 0, 1)
	if err != nil {
		t.Fatal(err)
	}

	f := &fitter{m: testModel()}
	f.spread(&f.m.MessageSpread, single)
	if f.err != nil || math.Abs(f.m.MessageSpread-truth.MessageSpread) > 0.1 {
		t.Errorf("a spread of %v is found as %v: %v", truth.MessageSpread, f.m.MessageSpread, f.err)
	}
}

// TestModelPredictsItself checks that a model has no error on its own samples, and that
// cancellation returns no report.
func TestModelPredictsItself(t *testing.T) {
	m := testModel()
	cfg := Config{Seed: 3}
	var own []Sample
	for _, w := range []Workload{
		{Op: opStatus, Callers: 3, Workers: 1, Ops: 30}, {Op: opMkdir, Callers: 2, Workers: 1, Ops: 10},
	} {
		s, err := simulate(m, w, 0, cfg.Seed)
		if err != nil {
			t.Fatal(err)
		}
		own = append(own, s)
	}

	r, err := compareAll(t.Context(), cfg, m, own)
	if err != nil || len(r.Rows) != 2 || r.ThroughputError != 0 || r.LatencyError != 0 || r.P99Error != 0 {
		t.Errorf("%v: %+v", err, r)
	}

	m.LatencyNs *= 100
	r, err = compareAll(t.Context(), cfg, m, own)
	if err != nil || r.LatencyError < 1 {
		t.Errorf("on a network a hundred times as slow: %v, %+v", err, r)
	}

	ended, end := context.WithCancel(t.Context())
	end()
	if r, err := compareAll(ended, cfg, m, own); err == nil || r != nil {
		t.Errorf("report after cancellation: %+v", r)
	}
}

// TestWriteSourceFiles checks the names, sizes and contents of the source files, and that errors
// are returned.
func TestWriteSourceFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	if err := writeSourceFiles(dir, 3, 1000); err != nil {
		t.Fatal(err)
	}

	for i := range 3 {
		data, err := os.ReadFile(filepath.Join(dir, sourceName(i)))
		if err != nil || len(data) != 1000 || bytes.Count(data, []byte{0}) > 100 {
			t.Errorf("file %d has %d bytes: %v", i, len(data), err)
		}
	}

	if err := writeSourceFiles(filepath.Join(dir, sourceName(0)), 1, 1); err == nil {
		t.Error("writing below a regular file succeeded")
	}
}
