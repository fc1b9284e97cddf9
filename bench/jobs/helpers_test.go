package jobs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestSets checks file names, size formatting and row names.
func TestSets(t *testing.T) {
	s := Set{Name: "small", Files: 2500, Bytes: 10 << 10}
	for i, want := range map[int]string{
		0: "small/0000/0000000", 999: "small/0000/0000999", 1000: "small/0001/0001000", 2499: "small/0002/0002499",
	} {
		if got := s.name(i); got != want {
			t.Errorf("file %d is %s, want %s", i, got, want)
		}
	}
	for n, want := range map[int64]string{
		10 << 10: "10 KiB", 1<<20 - 1: "1023 KiB", 1 << 20: "1 MiB", 256 << 20: "256 MiB",
	} {
		if got := size(n); got != want {
			t.Errorf("%d bytes are %q, want %q", n, got, want)
		}
	}
	if row := s.row("rclone", 3); row.Name != "2500 files of 10 KiB, rclone" || row.Run != 3 || row.Ops != 2500 ||
		row.Bytes != 2500*10<<10 {
		t.Errorf("%+v", row)
	}
}

// TestCapacity checks that a single worker could hold all files.
func TestCapacity(t *testing.T) {
	for _, sets := range [][]Set{nil, {{"a", 100_000, 1}}, {{"a", 100_000, 10 << 10}, {"b", 16, 256 << 20}}} {
		need := int64(0)
		for _, s := range sets {
			need += int64(s.Files) * (s.Bytes + 4096)
		}
		if capacity := (&loadBench{cfg: LoadConfig{Sets: sets}}).capacity(); float64(need) > .8*float64(capacity) &&
			need > 1<<30 || capacity < 1<<30 {
			t.Errorf("%v: %d bytes for %d", sets, capacity, need)
		}
	}
}

// TestDiscard checks that only large files are removed and that a missing directory is ignored.
func TestDiscard(t *testing.T) {
	dir := t.TempDir()
	for name, n := range map[string]int64{
		"a/large": discardedBytes, "a/b/larger": 5 * discardedBytes, "a/small": discardedBytes - 1, "empty": 0,
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600),
			os.Truncate(path, n)); err != nil {
			t.Fatal(err)
		}
	}
	discard(dir)
	discard(filepath.Join(dir, "none"))
	var left []string
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		left = append(left, strings.TrimPrefix(path, dir))
		return err
	}); err != nil || strings.Join(left, " ") != " /a /a/b /a/small /empty" {
		t.Errorf("%q, %v", left, err)
	}
}

// TestReaders checks file lengths around piece boundaries, and that verify handles short reads and
// read errors.
func TestReaders(t *testing.T) {
	c := newContent()
	for _, n := range []int64{0, 1, pieceBytes - 1, pieceBytes, pieceBytes + 1, 3 * pieceBytes} {
		s := Set{"s", 3, n}
		all, err := io.ReadAll(c.reader(s, 2))
		if err != nil || int64(len(all)) != n {
			t.Errorf("%d bytes: %d, %v", n, len(all), err)
		}
		for name, r := range map[string]io.Reader{
			"whole": bytes.NewReader(all), "halves": iotest.HalfReader(bytes.NewReader(all)),
			"data with EOF": iotest.DataErrReader(bytes.NewReader(all)),
		} {
			if err := c.verify(s, 2, r); err != nil {
				t.Errorf("%d bytes, %s: %v", n, name, err)
			}
		}
		broken := errors.New("broken")
		if err := c.verify(s, 2,
			io.MultiReader(bytes.NewReader(all), iotest.ErrReader(broken))); !errors.Is(err, broken) {
			t.Errorf("%d bytes followed by an error instead of EOF: %v", n, err)
		}
		if err := c.verify(s, 2, iotest.ErrReader(broken)); !errors.Is(err, broken) {
			t.Errorf("%d bytes that cannot be read: %v", n, err)
		}
	}
}

// TestEachEdgeCases checks empty sets, and that no set is started after one fails.
func TestEachEdgeCases(t *testing.T) {
	if err := each(0, func(int) error { return errors.New("called") }); err != nil {
		t.Error(err)
	}
	b := &loadBench{cfg: LoadConfig{Sets: []Set{{"a", 2, 1}, {"b", 0, 1}, {"c", 1, 1}}}}
	seen := make(chan string, 10)
	if err := b.each(func(s Set, i int) error { seen <- s.name(i); return nil }); err != nil || len(seen) != 3 {
		t.Errorf("%d of 3 files, %v", len(seen), err)
	}
	broken := errors.New("broken")
	if err := b.each(func(s Set, _ int) error {
		if s.Name == "c" {
			t.Error("a set was started after an earlier one failed")
		}
		return broken
	}); !errors.Is(err, broken) {
		t.Error(err)
	}
}

// TestScheduleErrors checks that a canceled or empty measurement fails and records no row.
func TestScheduleErrors(t *testing.T) {
	over, end := context.WithCancel(t.Context())
	end()
	for name, tt := range map[string]struct {
		ctx  context.Context
		cfg  ScheduleConfig
		want string
	}{
		"given up": {over, ScheduleConfig{Runs: 1, Tasks: 100, Jobs: 10}, context.Canceled.Error()},
		"no tasks": {t.Context(), ScheduleConfig{Runs: 1, Tasks: 0, Jobs: 10}, "nothing to do"},
		// The work is measured in ten segments, so with five tasks a segment is empty.
		"too few tasks": {t.Context(), ScheduleConfig{Runs: 1, Tasks: 5, Jobs: 10}, "nothing to do"},
	} {
		tt.cfg.Rec = record.New("x", io.Discard)
		if _, _, err := Schedule(tt.ctx, tt.cfg); err == nil || !strings.Contains(err.Error(), tt.want) ||
			!tt.cfg.Rec.Empty() {
			t.Errorf("%s: %v, rows: %v", name, err, !tt.cfg.Rec.Empty())
		}
	}
}

// TestDriver checks that the fake directory listings cover contiguous path ranges, that each task
// is completed once, and that journal records are counted.
func TestDriver(t *testing.T) {
	const tasks = 3*job.ListingTasks + 7
	d := newDriver(tasks)
	task := &proto.LeaseTaskResponse{Task: &proto.JobTask{Job: 9, Action: proto.JobAction_JOB_LIST}}
	after, found := "", 0
	for {
		r := d.report(task)
		for _, f := range r.Found {
			if f.Range.After != after || f.Range.Last <= after || f.Files < 1 {
				t.Fatalf("after %q comes %+v", after, f)
			}
			after = f.Range.Last
		}
		if found += len(r.Found); r.End {
			break
		}
		if len(r.Found) != job.ListingTasks || r.Next.After != after {
			t.Fatalf("%d tasks in a listing; the next starts after %q, want %q", len(r.Found), r.Next.After, after)
		}
		task.Task.Range = r.Next
	}
	if found != tasks || len(d.found) != 0 {
		t.Errorf("%d tasks of %d; %d jobs are still listed", found, tasks, len(d.found))
	}
	if err := d.submit("a"); err != nil {
		t.Fatal(err)
	}
	logged := d.logged
	for range tasks {
		if !d.step() {
			t.Fatal("a task is missing")
		}
	}
	if err := d.checkFinished(tasks); err != nil || d.logged <= logged || logged == 0 {
		t.Errorf("%v; %d bytes of records, %d before", err, d.logged, logged)
	}
}
