package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/node/testcluster"
)

// smallBench returns a tiny benchmark on an in-process cluster.
func smallBench(t *testing.T, c *client.Client, under string, runs int) *bench {
	t.Helper()
	b := &bench{
		sizes: sizes{large: 300_000, small: 1000, files: 40, written: 70_000}, ctx: t.Context(), under: under,
		client: c, c: &testcluster.Cluster{},
		cfg: Config{Runs: runs, Rec: record.New("unit", io.Discard)},
	}
	if err := b.writeSourceFiles(); err != nil {
		t.Fatal(err)
	}
	return b
}

// TestRoundsRecord checks that every run except the warm-up is recorded, and that the written files
// are removed. An ASYNC_THROUGH directory may reappear if a file was being persisted when it was
// removed.
func TestRoundsRecord(t *testing.T) {
	c, under := nodetest.Embedded(t)
	b := smallBench(t, c, under, 2)
	if err := b.round(0); err != nil {
		t.Fatal(err)
	}
	if table := b.cfg.Rec.Table(); strings.Contains(table, "| read") || strings.Contains(table, "| write") {
		t.Errorf("the warm-up is in the table:\n%s", table)
	}
	for run := 1; run <= 2; run++ {
		if err := b.round(run); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string][2]int64{
		"read 256 MiB cold": {1, 300_000}, "read 256 MiB warm": {1, 300_000},
		"read 100 KiB files cold, 8 threads": {40, 40_000}, "read 100 KiB files warm, 8 threads": {40, 40_000},
		"write 64 MiB MUST_CACHE": {1, 70_000}, "write 64 MiB CACHE_THROUGH": {1, 70_000},
		"write 64 MiB THROUGH":                         {1, 70_000},
		"write 100 KiB files ASYNC_THROUGH, 8 threads": {10, 10_000},
		"write 100 KiB files THROUGH, 8 threads":       {10, 10_000},
	} {
		row, ok := b.cfg.Rec.Median(name)
		if !ok || row.Run == 0 || row.Ops != want[0] || row.Bytes != want[1] || row.Wall <= 0 {
			t.Errorf("%s: %+v, %v; want %v", name, row, ok, want)
		}
	}
	for s, err := range c.List(t.Context(), "/") {
		if err != nil || !strings.HasPrefix(s.Name, "round") && !strings.HasPrefix(s.Name, "ASYNC_THROUGH") {
			t.Errorf("left behind: %v, %v", s, err)
		}
	}
}

// TestRoundsDetectCorruption checks that a corrupted or missing source file fails its measurement
// and records no row for it.
func TestRoundsDetectCorruption(t *testing.T) {
	c, under := nodetest.Embedded(t)
	b := smallBench(t, c, under, 5)
	for i, tt := range []struct {
		name   string
		inject func(round string) error
		want   []string
		none   string // a measurement that must not be recorded
	}{
		{"a byte of the large file", func(dir string) error {
			return flip(filepath.Join(dir, "large"), 299_999)
		}, []string{"256 MiB cold", "differ"}, "read 256 MiB cold"},
		{"the large file is short", func(dir string) error {
			return os.Truncate(filepath.Join(dir, "large"), 100_000)
		}, []string{"256 MiB cold", "100000 bytes of 300000"}, "read 256 MiB cold"},
		{"a byte of a small file", func(dir string) error {
			return flip(filepath.Join(dir, "small", "00007"), 0)
		}, []string{"100 KiB files cold", "file 7 differs"}, "read 100 KiB files cold, 8 threads"},
		{"a small file is gone", func(dir string) error {
			return os.Remove(filepath.Join(dir, "small", "00039"))
		}, []string{"100 KiB files cold", "00039"}, "read 100 KiB files cold, 8 threads"},
	} {
		run := i + 1
		b.cfg.Rec = record.New("unit", io.Discard)
		if err := tt.inject(filepath.Join(under, fmt.Sprintf("round%d", run))); err != nil {
			t.Fatal(err)
		}
		err := b.round(run)
		for _, want := range tt.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", tt.name, err, want)
			}
		}
		if _, ok := b.cfg.Rec.Median(tt.none); ok {
			t.Errorf("%s: a row was recorded", tt.name)
		}
	}
	if err := os.RemoveAll(filepath.Join(under, "round5")); err != nil {
		t.Fatal(err)
	}
	if err := b.round(5); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a round without originals: %v", err)
	}
}

// flip inverts one bit of a file.
func flip(path string, at int) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	data[at] ^= 1
	return os.WriteFile(path, data, 0o644)
}

// TestFailedWrites checks that a failed write returns an error and records no row.
func TestFailedWrites(t *testing.T) {
	c, under := nodetest.Embedded(t)
	b := smallBench(t, c, under, 1)
	if err := c.Mkdir(t.Context(), "/THROUGH-1"); err != nil {
		t.Fatal(err)
	}
	if err := b.writes(1); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("existing directory: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b.ctx, b.cfg.Rec = ctx, record.New("unit", io.Discard)
	if err := b.writes(2); !dfs.IsKind(err, dfs.Canceled) {
		t.Errorf("after an interrupt: %v", err)
	}
	if err := b.measure("x", 1, func() (int64, int64, error) {
		return 1, 1, io.ErrShortWrite
	}); !errors.Is(err, io.ErrShortWrite) || !strings.Contains(err.Error(), "x") {
		t.Errorf("a measurement that failed: %v", err)
	}
	if _, ok := b.cfg.Rec.Median("x"); ok {
		t.Error("a measurement that failed was recorded")
	}
}

// TestSourceFiles checks that each round gets the same deterministic, non-zero files.
func TestSourceFiles(t *testing.T) {
	read := func(dir string) string {
		b := &bench{sizes: sizes{large: 1000, small: 10, files: 3}, under: dir, cfg: Config{Runs: 1}}
		if err := b.writeSourceFiles(); err != nil {
			t.Fatal(err)
		}
		var all []string
		for _, name := range []string{"round0/large", "round1/large", "round0/small/00000", "round1/small/00002"} {
			data, err := os.ReadFile(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, string(data))
		}
		if all[0] != all[1] || len(all[0]) != 1000 || all[2] != all[3] || len(all[2]) != 10 ||
			strings.Count(all[0], "\x00") > 100 {
			t.Errorf("originals are %q", all)
		}
		return strings.Join(all, "")
	}
	if first, second := read(t.TempDir()), read(t.TempDir()); first != second {
		t.Error("two runs have different originals")
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := (&bench{under: file}).writeSourceFiles(); err == nil {
		t.Error("writing below a regular file succeeded")
	}
}

// TestInvalidRuns checks that Run requires at least one run.
func TestInvalidRuns(t *testing.T) {
	for _, runs := range []int{0, -1} {
		if err := Run(t.Context(), Config{Runs: runs}); err == nil || !strings.Contains(err.Error(), "at least 1") {
			t.Errorf("%d runs: %v", runs, err)
		}
	}
}

// TestParallelIsParallel checks that all goroutines run concurrently, and that each stops at its
// first error.
func TestParallelIsParallel(t *testing.T) {
	var all sync.WaitGroup
	all.Add(threads)
	if err := (&bench{}).parallel(threads, func(int) error { all.Done(); all.Wait(); return nil }); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	done := 0
	err := (&bench{}).parallel(1000, func(i int) error {
		mu.Lock()
		defer mu.Unlock()
		done++
		return fmt.Errorf("piece %d", i)
	})
	if err == nil || done > threads {
		t.Errorf("%d pieces were done after errors: %v", done, err)
	}
}
