package crash

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
)

// newEmbeddedLoad returns the crash test's workload, connected to an in-process cluster.
func newEmbeddedLoad(t *testing.T) (l *load, under string) {
	t.Helper()
	c, under := nodetest.Embedded(t)
	l = &load{cfg: Config{Seed: 1, Out: io.Discard}, client: c, files: map[dfs.Path]digest{}, report: &Report{}}
	for _, wt := range types {
		if err := c.Mkdir(t.Context(), "/"+wt.String()); err != nil {
			t.Fatal(err)
		}
	}
	return l, under
}

// waitFor polls until cond holds.
func waitFor(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for range 6000 {
		if cond() {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
	t.Fatalf("timed out waiting for %s", what)
}

// count returns the number of acknowledged files.
func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.files)
}

// TestLoadOnAHealthyCluster checks that without faults no operation fails, every write type is
// used, and the namespace holds exactly the acknowledged files.
func TestLoadOnAHealthyCluster(t *testing.T) {
	l, _ := newEmbeddedLoad(t)
	var wg sync.WaitGroup
	for i := range writers {
		wg.Go(func() { l.write(t.Context(), i) })
	}
	for i := range readers {
		wg.Go(func() { l.readBack(t.Context(), i) })
	}
	waitFor(t, "a load of 60 files and 20 reads", func() bool { return l.count() >= 60 && l.reads.Load() >= 20 })
	l.stop.Store(true)
	wg.Wait()
	if err := l.compare(t.Context()); err != nil || l.failed.Load() != 0 || l.report.Acknowledged != len(l.order) {
		t.Fatalf("%v, %d refused, %+v", err, l.failed.Load(), l.report)
	}
	kept, moved := map[string]int{}, 0
	for p := range l.files {
		kept[string(p.Parent())]++
		if strings.HasSuffix(string(p), "-moved") {
			moved++
		}
	}
	if len(kept) != len(types) || moved == 0 {
		t.Errorf("files by type %v, %d moved", kept, moved)
	}
	for _, wt := range types {
		for s, err := range l.client.List(t.Context(), "/"+wt.String()) {
			if err != nil {
				t.Fatal(err)
			}
			if _, ok := l.files[s.Path]; !ok {
				t.Errorf("%s exists but was not recorded", s.Path)
			}
		}
	}
}

// TestReadersDetectViolations checks that a running reader reports a missing, changed or truncated
// file.
func TestReadersDetectViolations(t *testing.T) {
	l, _ := newEmbeddedLoad(t)
	for name, tt := range map[string]struct {
		inject func(p dfs.Path) error
		want   string
	}{
		"gone": {func(p dfs.Path) error {
			return l.client.Remove(t.Context(), string(p), client.RemoveOptions{})
		}, "acknowledged and is gone"},
		"changed": {func(p dfs.Path) error {
			return l.client.WriteFile(t.Context(), string(p), append(content(p, 12)[:11], '?'), client.WithOverwrite())
		}, "wrong bytes: first at 11 of 12"},
		"short": {func(p dfs.Path) error {
			return l.client.WriteFile(t.Context(), string(p), content(p, 12)[:3], client.WithOverwrite())
		}, "3 bytes, want 12"},
	} {
		l := &load{cfg: l.cfg, client: l.client, files: map[dfs.Path]digest{}, report: &Report{}}
		p := dfs.Path("/" + strings.ReplaceAll(name, " ", "-"))
		if err := l.client.WriteFile(t.Context(), string(p), content(p, 12)[:12]); err != nil {
			t.Fatal(err)
		}
		l.remember(p, content(p, 12)[:12])
		var wg sync.WaitGroup
		wg.Go(func() { l.readBack(t.Context(), 0) })
		waitFor(t, "a read", func() bool { return l.reads.Load() > 0 })
		if err := l.err(); err != nil {
			t.Errorf("%s: violation reported too early: %v", name, err)
		}
		if err := tt.inject(p); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "a fault", func() bool { return l.err() != nil })
		l.stop.Store(true)
		wg.Wait()
		err := l.err()
		if !strings.Contains(err.Error(), string(p)) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

// TestCompareDetectsViolations checks that compare stops at ten violations, and that the report of
// an unreadable file describes its inode and the workers.
func TestCompareDetectsViolations(t *testing.T) {
	l, _ := newEmbeddedLoad(t)
	for i := range 30 {
		p := dfs.Path(fmt.Sprintf("/f%02d", i))
		data := []byte("acknowledged")
		if i >= 5 {
			data = []byte("something else")
		}
		if err := l.client.WriteFile(t.Context(), string(p), data); err != nil {
			t.Fatal(err)
		}
		l.remember(p, []byte("acknowledged"))
	}
	err := l.compare(t.Context())
	if n := len(l.violations); err == nil || n != 10 || l.report.Acknowledged != 30 {
		t.Errorf("%d faults, report %+v: %v", n, l.report, err)
	}
	l = &load{client: l.client, files: map[dfs.Path]digest{}, report: &Report{}}
	if err := l.client.Mkdir(t.Context(), "/directory"); err != nil {
		t.Fatal(err)
	}
	l.remember("/directory", nil) // record the directory as a file, so that reading it fails
	if err := l.compare(t.Context()); err == nil || !strings.Contains(err.Error(), "inode ") ||
		!strings.Contains(err.Error(), "worker ") {
		t.Errorf("a file that cannot be read: %v", err)
	}
}

// TestNothingAcknowledged checks that a run in which every operation failed is an error.
func TestNothingAcknowledged(t *testing.T) {
	l := &load{files: map[dfs.Path]digest{}, report: &Report{}}
	l.failed.Store(17)
	if err := l.compare(t.Context()); err == nil || !strings.Contains(err.Error(), "nothing was acknowledged: 17") {
		t.Errorf("%v", err)
	}
}

// TestFailedOperationsAreIgnored checks that a failed write is not recorded, and that a failed read
// is not a violation.
func TestFailedOperationsAreIgnored(t *testing.T) {
	l, _ := newEmbeddedLoad(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	done := make(chan struct{})
	go func() { defer close(done); l.write(ctx, 0) }()
	waitFor(t, "refusals", func() bool { return l.failed.Load() >= 5 })
	l.stop.Store(true)
	<-done
	l.stop.Store(false)
	l.remember("/THROUGH/x", []byte("x")) // gives the reader a file to fail on
	before := l.failed.Load()
	done = make(chan struct{})
	go func() { defer close(done); l.readBack(ctx, 0) }()
	waitFor(t, "failed reads", func() bool { return l.failed.Load() > before })
	l.stop.Store(true)
	<-done
	delete(l.files, "/THROUGH/x")
	if len(l.files) != 0 || l.err() != nil {
		t.Errorf("%d files are remembered, %v", len(l.files), l.err())
	}
}

// TestViolationsAreJoined checks that all violations are returned, not only the first.
func TestViolationsAreJoined(t *testing.T) {
	l := &load{}
	if l.err() != nil {
		t.Error("a new load has a violation")
	}
	l.addViolation("one %d", 1)
	l.addViolation("two: %w", os.ErrNotExist)
	if err := l.err(); err == nil || !strings.Contains(err.Error(), "one 1") || !dfs.IsKind(err, dfs.Unknown) ||
		!strings.Contains(err.Error(), "two") {
		t.Errorf("%v", err)
	}
}

// TestDataIsKeptOnFailure checks that a run whose cluster never serves fails with its context,
// keeps its logs and reports where they are.
func TestDataIsKeptOnFailure(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	binary := filepath.Join(t.TempDir(), "forebay")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	r, err := Run(ctx, Config{Binary: binary, Kills: 1, Seed: 42, Out: io.Discard})
	if err == nil || !strings.Contains(err.Error(), "seed 42") || !strings.Contains(err.Error(), tmp) ||
		r == nil || r.Kills != 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	if kept, _ := filepath.Glob(filepath.Join(tmp, "forebay-crash-*", "m1.log")); len(kept) != 1 {
		t.Errorf("the log is not kept: %v", kept)
	}
}
