package catchup

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/proto"
)

// TestSamplesOfPhases checks that operations are attributed to phases in order while callers add
// them concurrently.
func TestSamplesOfPhases(t *testing.T) {
	s := newSamples()
	var callers sync.WaitGroup
	ended := make(chan struct{})
	for range 4 {
		callers.Go(func() {
			for {
				select {
				case <-ended:
					return
				default:
					s.add(time.Now(), time.Millisecond)
				}
			}
		})
	}
	phases := []string{Before, Behind, Between, Empty, After}
	for _, phase := range phases {
		s.beginPhase(phase)
		s.add(time.Now(), time.Hour) // ensures that every phase has a sample
	}
	close(ended)
	callers.Wait()
	at := 0
	for i, one := range s.all {
		for at < len(phases) && phases[at] != one.phase {
			at++
		}
		if at == len(phases) || one.at < 0 && one.phase != Before {
			t.Fatalf("operation %d in phase %q at %v follows operations of later phases", i, one.phase, one.at)
		}
	}
	if at != len(phases)-1 {
		t.Errorf("the last operation is in phase %q", phases[at])
	}
}

// TestSummaryWithFewSamples checks that phases without samples are omitted from the report, and
// that P99Ratio stays 0 if no baseline phase has samples.
func TestSummaryWithFewSamples(t *testing.T) {
	var r Report
	r.summarize(newSamples())
	if len(r.Latencies) != 0 {
		t.Errorf("of nothing: %+v", r.Latencies)
	}
	s := newSamples()
	s.beginPhase(Empty)
	s.add(time.Now(), time.Second)
	r.summarize(s)
	want := Latency{Phase: Empty, Operations: 1, Median: time.Second, P99: time.Second, Max: time.Second}
	if len(r.Latencies) != 1 || r.Latencies[0] != want {
		t.Errorf("%+v, want %+v", r.Latencies, want)
	}
}

// report returns a report with two phases and one catch-up.
func report() *Report {
	s := newSamples()
	for _, phase := range []string{Before, Behind} {
		s.beginPhase(phase)
		s.add(time.Now(), 1500*time.Microsecond)
	}
	r := &Report{
		Operations: 9,
		Usages: []Usage{
			{Phase: Behind, Took: 2500 * time.Millisecond, Memory: 3 << 20, OthersBefore: 4 << 20,
				OthersMemory: 5 << 20, Disk: 6 << 20, OthersDisk: 7 << 20},
		},
	}
	r.summarize(s)
	return r
}

// TestTable checks the units in the table.
func TestTable(t *testing.T) {
	table := report().Table()
	for _, want := range []string{
		"9 operations behind", "| before | 1 | 1.50 | 1.50 | 1.50 | 1.00 |", "| behind | 2.5 | 3 | 4 | 5 | 6 | 7 |",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}
}

// TestWrite checks the contents of the result files, and that a failure to write any of them is
// returned.
func TestWrite(t *testing.T) {
	r, m := report(), record.New("catch-up", io.Discard).Manifest
	dir, err := r.Write(t.TempDir(), m)
	if err != nil {
		t.Fatal(err)
	}
	var back Report
	text, err := os.ReadFile(filepath.Join(dir, "report.json"))
	if err == nil {
		err = json.Unmarshal(text, &back)
	}
	if err != nil || back.Operations != 9 || len(back.Usages) != 1 || back.Usages[0] != r.Usages[0] ||
		len(back.Latencies) != 2 {
		t.Errorf("%v: %+v", err, back)
	}
	f, err := os.Open(filepath.Join(dir, "raw.csv"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil || len(rows) != 3 || rows[2][0] != Behind || rows[2][2] != "1500" {
		t.Errorf("%v: %q", err, rows)
	}
	for _, name := range []string{"manifest.json", "report.json", "table.md", "raw.csv"} {
		in := t.TempDir()
		if err := os.MkdirAll(filepath.Join(in, m.Experiment, m.Time.Format("20060102-150405"), name),
			0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Write(in, m); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s cannot be written: %v", name, err)
		}
	}
}

// TestDiskUsage checks that hard links count once, and that holes and missing directories count as
// zero.
func TestDiskUsage(t *testing.T) {
	dir := t.TempDir()
	empty := diskUsage(dir)
	path := filepath.Join(dir, "table")
	if err := os.WriteFile(path, make([]byte, 1<<20), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(path, filepath.Join(dir, "checkpoint")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "sparse"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(dir, "sparse"), 1<<30); err != nil {
		t.Fatal(err)
	}
	if got := diskUsage(dir) - empty; got < 1<<20 || got > 1<<20+64<<10 {
		t.Errorf("1 MiB with two links plus a sparse file use %d bytes", got)
	}
	if got := diskUsage(filepath.Join(dir, "gone")); got != 0 {
		t.Errorf("a missing directory uses %d bytes", got)
	}
}

// TestLeaderConnWithoutLeader checks that the search for a leader ends with the context.
func TestLeaderConnWithoutLeader(t *testing.T) {
	d := newLeaderConn([]string{"127.0.0.1:1"})
	defer d.close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	if _, err := d.execute(ctx, &proto.OperationBatch{}); err == nil {
		t.Error("a batch succeeded without a leader")
	}
}
