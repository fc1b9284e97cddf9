//go:build e2e

package study

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/worker/eviction"
)

// broken is a policy that evicts a block that it was never given.
type broken struct{ eviction.Policy[eviction.Key] }

func (broken) Evict(func(eviction.Key) bool) (eviction.Key, bool) { return eviction.Key{}, true }

func TestMain(m *testing.M) {
	eviction.Register("broken", func() eviction.Policy[eviction.Key] { return broken{eviction.New("lru")} })
	RunIfChild()
	os.Exit(m.Run())
}

const small = "scenario: cache-pressure\nset: {workload.scale: 0.05, workers: 1, workerCache: 1MiB}\n"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// onWrite calls a function for each line of progress.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) { f(); return len(p), nil }

// TestShardsAndResume checks that three shards, one of them interrupted, give the same CSV file as
// one command.
func TestShardsAndResume(t *testing.T) {
	s := must(Parse("x", []byte(small+"seeds: 2\naxes: {clients: [1, 2], worker.eviction: [lru, sieve]}")))
	whole := t.TempDir()
	merged := t.TempDir()
	shards := []string{t.TempDir(), t.TempDir(), t.TempDir()}

	execute := func(o Options) {
		if err := s.Execute(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}

	execute(Options{Dir: whole})
	execute(Options{Dir: shards[0], Shard: Shard{0, 3}})
	execute(Options{Dir: shards[2], Shard: Shard{2, 3}})
	ctx, interrupt := context.WithCancel(t.Context())
	o := Options{Dir: shards[1], Shard: Shard{1, 3}, Jobs: 1, Progress: onWrite(interrupt)}
	if err := s.Execute(ctx, o); !errors.Is(err, context.Canceled) || len(must(s.Pending(o))) != 2 {
		t.Fatalf("after an interruption: %v, with the pending runs %v", err, must(s.Pending(o)))
	}
	if _, err := s.Collect(shards...); err == nil || !strings.Contains(err.Error(), "2 of 8 runs are missing") {
		t.Errorf("merging an unfinished shard: %v", err)
	}

	execute(o)
	must(s.Write(whole, must(s.Collect(whole))))
	must(s.Write(merged, must(s.Collect(shards...))))
	a, b := must(os.ReadFile(filepath.Join(whole, CSVFile))), must(os.ReadFile(filepath.Join(merged, CSVFile)))
	if !bytes.Equal(a, b) || bytes.Count(a, []byte("\n")) != 1+8*3 {
		t.Errorf("whole:\n%s\nmerged:\n%s", a, b)
	}
	must(os.Stat(filepath.Join(merged, "hit_ratio_pct.png")))

	// An outcome from another build is neither reused nor merged.
	path := s.Runs(Shard{})[1].path(whole, "json")
	other := bytes.Replace(must(os.ReadFile(path)), []byte(must(programHash())), []byte("other"), 1)
	must(0, os.WriteFile(path, other, 0o600))
	if _, err := s.Collect(whole); err == nil || len(must(s.Pending(Options{Dir: whole}))) != 1 {
		t.Errorf("with an outcome from another build: %v", err)
	}
}

// TestFailedRun checks that a faulty policy fails its own runs and no others.
func TestFailedRun(t *testing.T) {
	s := must(Parse("x", []byte(small+"seeds: 1\naxes: {worker.eviction: [broken, lru]}")))
	o := Options{Dir: t.TempDir()}
	err := s.Execute(t.Context(), o)
	if err == nil || !strings.Contains(err.Error(), `policy "broken" chose`) || len(must(s.Pending(o))) != 1 {
		t.Errorf("got %v", err)
	}
}

// TestChangedTrace checks that an outcome is not saved under the digest of another trace, and that
// a trace's comments and length are noticed before the start.
func TestChangedTrace(t *testing.T) {
	trace := filepath.Join(t.TempDir(), "t.csv")
	progress := new(bytes.Buffer)
	write := func(line string) {
		must(0, os.WriteFile(trace, []byte("# incomplete\ntime_s,op,path,offset,length\n0,read,a,0,1\n"+line), 0o600))
	}
	write("60,read,a,0,1")
	text := "scenario: trace-replay\nseeds: 1\naxes: {workload.trace: [" + trace + "]}"
	if _, err := Parse("x", []byte(text+"\nset: {duration: 10s}")); err == nil {
		t.Error("a trace that is longer than the duration was accepted")
	}

	s := must(Parse("x", []byte(text)))
	o := Options{Dir: t.TempDir(), Progress: progress}
	write("1,read,b,0,1")
	err := s.Execute(t.Context(), o)
	if err == nil || len(must(s.Pending(o))) != 1 || !strings.Contains(progress.String(), "incomplete") {
		t.Errorf("got %v, with the output %q", err, progress)
	}
}

var refused = map[string]string{
	"axes: {wokers: [1]}":                                         "unknown key",
	"axes: {worker.eviction: [lru, mine]}":                        `"mine" is not one of`,
	"axes: {workers: []}":                                         "want a list",
	"axes: {workers: [2, 0]}":                                     "with workers=0",
	"axes: {workerCache: [1MiB, 1024KiB]}":                        "the same scenario",
	"axes: {seed: [1, 2]}":                                        "set seeds",
	"axes: {store.latency: [1s], s: {a: {store: {}}}}":            "would overwrite",
	"axes: {workers: [1]}\nseeds: 0":                              "seeds is 0",
	"axes: {workers: [1]}\nplots: [{metric: speed}]":              "want one of",
	"axes: {workers: [1, 10000], clients: [100000]}":              "of memory",
	"axes: {workers: [1]}\nplots: [{metric: p50_ms, name: ../x}]": "plain file name",
}

// TestRefusedBeforeStart checks that mistakes are reported before anything is written.
func TestRefusedBeforeStart(t *testing.T) {
	for text, want := range refused {
		dir := t.TempDir()
		s, err := Parse("x", []byte(small+text))
		if err == nil {
			err = s.Execute(t.Context(), Options{Dir: dir, MemoryBytes: 1 << 30})
		}
		if err == nil || !strings.Contains(err.Error(), want) || len(must(os.ReadDir(dir))) > 0 {
			t.Errorf("%s: %v, want %q and no files", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range refused {
		f.Add(small + text)
	}
	f.Fuzz(func(_ *testing.T, text string) { _, _ = Parse("x", []byte(text)) })
}
