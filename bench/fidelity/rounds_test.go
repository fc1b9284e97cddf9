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
)

// newTrial is a workload whose operations do nothing, on a cluster without processes.
func newTrial(one func(ctx context.Context, i int) error) *trial {
	r := &rig{driver: driver{h: host.NewReal(), counts: &counts{}}, cluster: &testcluster.Cluster{}}
	w := Workload{Op: opStatus, Callers: 2, Workers: 1, Ops: 4}
	return &trial{w: w, r: r, next: func(context.Context) (job, error) { return job{w.Ops, one}, nil }}
}

func idle(context.Context, int) error { return nil }

// TestPolicyRuns: the first slice never counts; each round ends with one more that was quiet or, where none ever is, with its share of the time; and
// every slice is told, in the columns of the header.
func TestRounds(t *testing.T) {
	for name, c := range map[string]struct {
		others float64
		budget time.Duration
		slices []int // in all, after each round
	}{"all are quiet": {math.Inf(1), time.Hour, []int{2, 3, 4}}, "none is": {-1, 0, []int{2, 2, 2}}} {
		tr, raw := newTrial(idle), bytes.NewBufferString(RawHeader)
		q := Quiet{Cores: 1, Slices: 3, Others: c.others, Budget: c.budget}
		for round, want := range c.slices {
			if err := tr.round(t.Context(), round+1, q, raw); err != nil || len(tr.all) != want {
				t.Errorf("%s: %d slices after round %d, want %d: %v", name, len(tr.all), round+1, want, err)
			}
		}
		lines, err := csv.NewReader(raw).ReadAll() // which refuses lines of other columns
		if err != nil || len(lines) != 1+len(tr.all) || lines[1][0] != tr.w.Name() || lines[2][1] != "2" || lines[2][2] != "4" {
			t.Errorf("%s: %v, %q", name, err, lines)
		}
	}
}

// full refuses what it is given.
type full struct{}

func (full) Write([]byte) (int, error) { return 0, errors.New("the disk is full") }

// TestRoundsEndWithErrors: an operation that fails, a slice that cannot be made ready and raw data that cannot be kept end the experiment, under
// the workload's name: a slice that is missing would be a result that nobody can check.
func TestRoundsEndWithErrors(t *testing.T) {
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
		"no such file": broken.round(t.Context(), 1, q, &bytes.Buffer{}), "no directory": unready.round(t.Context(), 1, q, &bytes.Buffer{}),
		"the disk is full": newTrial(idle).round(t.Context(), 1, q, full{}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "status, 2 callers") {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if len(broken.all)+len(unready.all) != 0 {
		t.Error("a slice that failed counts")
	}
}

// TestOthersShare: what neither the experiment's processes nor nobody used is others', of all cores; clocks that tick apart give no less than
// nothing.
func TestOthersShare(t *testing.T) {
	for _, c := range []struct {
		machine, ours time.Duration
		cores         int
		want          float64
	}{{4, 4, 2, 0}, {4, 2, 2, 0.5}, {4, 2, 4, 0.25}, {4, 5, 2, 0}, {0, 3, 2, 0}, {8, 0, 4, 1}} {
		m := measured{slice{Wall: 2 * time.Second}, used{client: c.ours * time.Second / 2, worker: c.ours * time.Second / 2, machine: c.machine * time.Second}}
		if got := m.others(c.cores); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%d s of %d were ours on %d cores: others had %v, want %v", c.ours, c.machine, c.cores, got, c.want)
		}
	}
}

// TestEntriesAndOperations: what an entry of the journal costs and what an operation does are told apart by how many operations shared an entry;
// the messages that came along count for neither.
func TestEntriesAndOperations(t *testing.T) {
	const message, entry, operation = 3e3, 40e3, 7e3
	f := &fitting{m: known()}
	x := f.m.Methods[streamMethod]
	x.Server.MessageNs = message
	f.m.Methods[streamMethod], f.m.Journal.EntryNs = x, 123 // a guess, which must not show
	sample := func(messages, entries float64) Sample {
		return Sample{Messages: messages, Entries: entries, MasterCPU: (messages*message + entries*entry + operation) / 1e3}
	}
	var op model.Operation
	if f.entries(sample(1.5, 0.5), sample(0.3, 0.05), &op); math.Abs(f.m.Journal.EntryNs-entry) > 1 || math.Abs(op.ServerNs-operation) > 1 {
		t.Errorf("an entry costs %v, an operation %v; want %v and %v", f.m.Journal.EntryNs, op.ServerNs, entry, operation)
	}
}

// TestSpreadIsFound: how much costs vary follows from a lone caller's latencies alone.
func TestSpreadIsFound(t *testing.T) {
	truth := known()
	truth.MessageSpread = 0.6
	alone, err := simulate(truth, Workload{Op: opStatus, Callers: 1, Workers: 1, Ops: 200}, 0, 1)
	if err != nil {
		t.Fatal(err)
	}
	f := &fitting{m: known()}
	if f.spread(&f.m.MessageSpread, alone); f.err != nil || math.Abs(f.m.MessageSpread-truth.MessageSpread) > 0.1 {
		t.Errorf("a spread of %v is found as %v: %v", truth.MessageSpread, f.m.MessageSpread, f.err)
	}
}

// TestModelPredictsItself: against what it has simulated itself a model has no error, and the end of the caller's time is no report.
func TestModelPredictsItself(t *testing.T) {
	m, cfg := known(), Config{Seed: 3}
	var own []Sample
	for _, w := range []Workload{{Op: opStatus, Callers: 3, Workers: 1, Ops: 30}, {Op: opMkdir, Callers: 2, Workers: 1, Ops: 10}} {
		s, err := simulate(m, w, 0, cfg.Seed)
		if err != nil {
			t.Fatal(err)
		}
		own = append(own, s)
	}
	r, err := judge(t.Context(), cfg, m, own)
	if err != nil || len(r.Rows) != 2 || r.ThroughputError != 0 || r.LatencyError != 0 || r.P99Error != 0 {
		t.Errorf("%v: %+v", err, r)
	}
	m.LatencyNs *= 100
	if r, err = judge(t.Context(), cfg, m, own); err != nil || r.LatencyError < 1 {
		t.Errorf("on a network a hundred times as slow: %v, %+v", err, r)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if r, err := judge(ended, cfg, m, own); err == nil || r != nil {
		t.Errorf("half a report: %+v", r)
	}
}

// TestOriginals: the under store's files are those that the driver will ask for, whole; a folder that cannot be made is an error.
func TestOriginals(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	if err := writeOriginals(dir, 3, 1000); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		data, err := os.ReadFile(filepath.Join(dir, originalName(i)))
		if err != nil || len(data) != 1000 || bytes.Count(data, []byte{0}) > 100 { // which a file system or a network could shorten
			t.Errorf("file %d has %d bytes: %v", i, len(data), err)
		}
	}
	if err := writeOriginals(filepath.Join(dir, originalName(0)), 1, 1); err == nil {
		t.Error("files below a file")
	}
}
