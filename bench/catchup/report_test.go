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
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// TestSamplesOfPhases: an operation belongs to the phase in which it ended, those before the first phase to none, and callers may
// add while a phase begins.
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
		s.begin(phase)
		s.add(time.Now(), time.Hour) // one at least
	}
	close(ended)
	callers.Wait()
	at := 0
	for i, one := range s.all {
		for at < len(phases) && phases[at] != one.phase {
			at++
		}
		if at == len(phases) || one.at < 0 && one.phase != Before {
			t.Fatalf("operation %d is of %q at %v, after operations of later phases", i, one.phase, one.at)
		}
	}
	if at != len(phases)-1 {
		t.Errorf("the last operation is of %q", phases[at])
	}
}

// TestSummaryOfLittle: phases in which nothing ended have no figures, and without calm phases there is nothing to compare with.
func TestSummaryOfLittle(t *testing.T) {
	var r Report
	r.summarize(newSamples())
	if len(r.Latencies) != 0 {
		t.Errorf("of nothing: %+v", r.Latencies)
	}
	s := newSamples()
	s.begin(Empty)
	s.add(time.Now(), time.Second)
	r.summarize(s)
	want := Latency{Phase: Empty, Operations: 1, Median: time.Second, P99: time.Second, Most: time.Second}
	if len(r.Latencies) != 1 || r.Latencies[0] != want {
		t.Errorf("%+v, want %+v", r.Latencies, want)
	}
}

// report is one with two phases and one who caught up.
func report() *Report {
	s := newSamples()
	for _, phase := range []string{Before, Behind} {
		s.begin(phase)
		s.add(time.Now(), 1500*time.Microsecond)
	}
	r := &Report{Operations: 9, Uses: []Use{{Phase: Behind, Took: 2500 * time.Millisecond, Memory: 3 << 20, OthersBefore: 4 << 20, OthersMemory: 5 << 20, Disk: 6 << 20, OthersDisk: 7 << 20}}}
	r.summarize(s)
	return r
}

// TestTable: the units are those of the columns.
func TestTable(t *testing.T) {
	table := report().Table()
	for _, want := range []string{"9 operations behind", "| before | 1 | 1.50 | 1.50 | 1.50 | 1.00 |", "| behind | 2.5 | 3 | 4 | 5 | 6 | 7 |"} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in\n%s", want, table)
		}
	}
}

// TestWritten: what is written says what was measured, and a folder that cannot be written is an error, not half a result.
func TestWritten(t *testing.T) {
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
	if err != nil || back.Operations != 9 || len(back.Uses) != 1 || back.Uses[0] != r.Uses[0] || len(back.Latencies) != 2 {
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
		if err := os.MkdirAll(filepath.Join(in, m.Experiment, m.Time.Format("20060102-150405"), name), 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Write(in, m); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s cannot be written: %v", name, err)
		}
	}
}

// TestFolderBytes: a file counts by the room that it takes, once for all its names; holes take none, and what is not there counts nothing.
func TestFolderBytes(t *testing.T) {
	dir := t.TempDir()
	empty := folderBytes(dir)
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
	if got := folderBytes(dir) - empty; got < 1<<20 || got > 1<<20+64<<10 {
		t.Errorf("a MiB under two names and a hole take %d bytes", got)
	}
	if got := folderBytes(filepath.Join(dir, "gone")); got != 0 {
		t.Errorf("a folder that is gone takes %d bytes", got)
	}
}

// TestDoorWithoutLeader: nobody waits longer than it was told to, and errors that another master would give as well are not asked again.
func TestDoorWithoutLeader(t *testing.T) {
	d := &door{c: &testcluster.Cluster{}}
	defer d.close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	if _, err := d.execute(ctx, nil); err == nil || ctx.Err() == nil {
		t.Errorf("without a leader: %v", err)
	}
	for _, tt := range []struct {
		kind  dfs.Kind
		again bool
	}{{dfs.NotLeader, true}, {dfs.Unavailable, true}, {dfs.AlreadyExists, false}, {dfs.SessionExpired, false}} {
		if got := d.again(t.Context(), dfs.Errorf(tt.kind, "create", "/a", "")); got != tt.again {
			t.Errorf("%v is asked again: %t", tt.kind, got)
		}
	}
	if d.again(ctx, dfs.Errorf(dfs.NotLeader, "create", "/a", "")) {
		t.Error("it asks again after its time")
	}
}
