package jobs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// fakeRclone returns the path of a script that stands in for rclone. The script copies directly
// from the S3 server's directory, and then runs the shell command given in after.
func fakeRclone(t *testing.T, after string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "rclone")
	script := `#!/bin/sh
while [ $# -gt 2 ]; do shift; done
mkdir -p "$2" && cp -r "$(dirname "$(dirname "$2")")/buckets/${1#bench:}/." "$2" && ` + after + "\n"
	if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestLoad checks that Forebay and rclone each copy and verify a set of small files and a set of
// large files.
func TestLoad(t *testing.T) {
	cfg := loadConfig(t)
	cfg.Binary, cfg.Rclone = nodetest.Binary(t), fakeRclone(t, "true")
	if err := Load(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	for _, side := range []string{"forebay", "rclone"} {
		for _, s := range cfg.Sets {
			row, ok := cfg.Rec.Median(s.row(side, 1).Name)
			if !ok || row.Ops != int64(s.Files) || row.Bytes != int64(s.Files)*s.Bytes || row.Wall <= 0 ||
				row.ClientCPU <= 0 {
				t.Errorf("%s of %s: %+v", side, s.Name, row)
			}
		}
	}
}

// TestLoadFails checks that an rclone failure or a wrong copy fails the measurement.
func TestLoadFails(t *testing.T) {
	for after, want := range map[string]string{
		`echo x >>"$2/0000/0000001"`: "0000001 has more than", "echo no more room && false": "no more room",
	} {
		cfg := loadConfig(t)
		cfg.Rclone = fakeRclone(t, after)
		b := &loadBench{cfg: cfg, dir: t.TempDir(), data: newContent()}
		if err := b.fill(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := b.byRclone(t.Context(), 1); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// loadConfig returns a small configuration without Binary or Rclone.
func loadConfig(t *testing.T) LoadConfig {
	t.Helper()
	gateway := s3server.Find()
	if gateway == "" {
		t.Skip("versitygw was not found: 'make versitygw' installs it in .bin")
	}
	return LoadConfig{
		VersityGW: gateway, Runs: 1, Workers: 2, Sets: []Set{{"small", 30, 3000}, {"large", 2, 3<<20 + 5}},
		Rec: record.New("jobs-load", io.Discard),
	}
}

// TestContent checks that files are distinct and that any difference is detected.
func TestContent(t *testing.T) {
	c := newContent()
	s := Set{"s", 10, 2*pieceBytes + 10}
	want, err := io.ReadAll(c.reader(s, 3))
	if err != nil || int64(len(want)) != s.Bytes {
		t.Fatalf("%d bytes, %v", len(want), err)
	}
	other := bytes.Clone(want)
	other[len(other)-1]++
	for name, tt := range map[string]struct {
		file    int
		content []byte
		fails   string
	}{
		"same": {3, want, ""}, "another file's": {4, want, "differs"}, "last byte": {3, other, "differs"},
		"short": {3, want[:len(want)-1], "ends after"},
		"long":  {3, append(bytes.Clone(want), 0), "has more"}, "empty": {3, nil, "ends after byte 0"},
	} {
		err := c.verify(s, tt.file, bytes.NewReader(tt.content))
		if (err == nil) != (tt.fails == "") || err != nil && !strings.Contains(err.Error(), tt.fails) {
			t.Errorf("%s: %v", name, err)
		}
	}
	seen := map[string]int{}
	small := Set{"small", 1000, 100}
	for i := range small.Files {
		text := string(c.piece(small, i, 0))
		if before, twice := seen[text]; twice {
			t.Fatalf("files %d and %d are identical", before, i)
		}
		seen[text] = i
	}
}

// TestEach checks that each index is processed once and that an error stops the work.
func TestEach(t *testing.T) {
	var mu sync.Mutex
	done := map[int]int{}
	note := func(i int) { mu.Lock(); done[i]++; mu.Unlock() }
	if err := each(100, func(i int) error { note(i); return nil }); err != nil || len(done) != 100 {
		t.Errorf("%d done, %v", len(done), err)
	}
	broken := errors.New("broken")
	clear(done)
	if err := each(100_000, func(i int) error {
		note(i)
		return broken
	}); !errors.Is(err, broken) || len(done) > threads {
		t.Errorf("%d done after the first error, %v", len(done), err)
	}
	for i, n := range done {
		if n != 1 {
			t.Errorf("%d was done %d times", i, n)
		}
	}
}

// TestSchedule checks that all tasks complete, and that each tenth of the work gets a row and a
// heap sample.
func TestSchedule(t *testing.T) {
	rec := record.New("jobs-schedule", io.Discard)
	tasks, jobs, err := Schedule(t.Context(), ScheduleConfig{Runs: 1, Tasks: 5000, Jobs: 300, Rec: rec})
	if err != nil {
		t.Fatal(err)
	}
	for name, h := range map[string]Heap{"tasks": tasks, "jobs": jobs} {
		if len(h.Done) != 10 || len(h.MB) != 10 || !slices.IsSorted(h.Done) || slices.Min(h.MB) <= 0 {
			t.Errorf("memory by %s: %+v", name, h)
		}
	}
	if tasks.Done[9] != 5000 || jobs.Done[9] != 300 {
		t.Errorf("the last points are at %g tasks and %g jobs", tasks.Done[9], jobs.Done[9])
	}
	for name, ops := range map[string]int64{
		"1 job of 5000 tasks, up to 500": 500, "1 job of 5000 tasks, up to 5000": 500, "submit up to 300 jobs": 30,
		"1200 tasks of 300 jobs": 1200,
	} {
		if row, ok := rec.Median(name); !ok || row.Ops != ops {
			t.Errorf("%s: %+v", name, row)
		}
	}
	if table := rec.Table(); strings.Count(table, "heap MB after each row") != 2 {
		t.Error(table)
	}
	d := newDriver(10)
	if err := d.submit("a"); err != nil || !d.step() {
		t.Fatal("no task was leased", err)
	}
	if err := d.checkFinished(10); err == nil {
		t.Error("checkFinished accepted an unfinished job")
	}
}
