package scenario

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/workloads/content"
)

// small returns a scenario with many operations and faults that runs in a fraction of a second.
func small(t *testing.T) *spec.Scenario {
	t.Helper()
	s, err := spec.Parse([]byte(`
workers: 3
clients: 8
racks: 3
duration: 20s
rate: 2
files: 50
fileSize: 8KiB
mix: {stat: 20, read: 40, write: 20, rename: 5, remove: 5, list: 10}
faults:
  - {at: 6s, every: 5s, kind: restart-worker, for: 2s}
  - {at: 8s, kind: cut-zone, zone: z1, for: 3s}
  - {at: 12s, kind: cut-client, for: 1s}
  - {at: 14s, kind: kill-leader, for: 2s}
  - {at: 17s, kind: cut-leader, for: 2s}
`))
	if err != nil {
		t.Fatal(err)
	}

	s.Name = "small"
	return s
}

func mustRun(t *testing.T, s *spec.Scenario, seed uint64) *measure.Report {
	t.Helper()
	r, err := Run(context.Background(), s, Options{Seed: seed})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// mustRunInTurn is like mustRun, but each user goes round the operations of its mix, whatever their
// weights. A test can then rely on each operation to run.
func mustRunInTurn(t *testing.T, s *spec.Scenario) *measure.Report {
	t.Helper()
	done := map[*user.User]int{}
	next := func(u *user.User) string {
		names := slices.Sorted(maps.Keys(u.Group.Mix))
		first := u.Number * len(names) / u.Group.Clients
		done[u]++
		return names[(first+done[u]-1)%len(names)]
	}

	r, err := Run(t.Context(), s, Options{Seed: 1, nextOperation: next})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestSameSeedSameHistory checks that the history depends on the seed but not on GOMAXPROCS.
func TestSameSeedSameHistory(t *testing.T) {
	want := mustRun(t, small(t), 7)
	if want.Operations() < 100 || want.Faults != 7 || want.ViolationCount != 0 {
		t.Errorf("%d operations, %d faults, violations %q", want.Operations(), want.Faults, want.Violations)
	}

	for _, procs := range []int{1, 2, 4} {
		before := runtime.GOMAXPROCS(procs)
		if got := mustRun(t, small(t), 7); got.History != want.History || got.Events != want.Events {
			t.Errorf("on %d processors: history %s, %d events, want %s, %d",
				procs, got.History, got.Events, want.History, want.Events)
		}
		runtime.GOMAXPROCS(before)
	}

	if mustRun(t, small(t), 8).History == want.History {
		t.Error("another seed has the same history")
	}
}

// TestViolationsAreDetected checks that users report violations when files are changed or removed
// directly in the under store.
func TestViolationsAreDetected(t *testing.T) {
	for name, harm := range map[string]func(r *state.State) error{
		"wrong bytes": func(r *state.State) error {
			return each(r, func(store *store.Store, p string) error {
				return store.Put(p, content.Of("/x", 9), int64(r.Spec.FileSize))
			})
		},
		"lost files": func(r *state.State) error {
			return each(r, func(_ *store.Store, p string) error { return r.Store.Remove(context.Background(), p) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := small(t)
			s.Faults = []spec.Fault{{At: time.Millisecond, Kind: "test"}}

			remove := addTestFault(func(r *faults.Injector, _ spec.Fault, _ int) func() {
				if err := harm(r.State); err != nil {
					t.Error(err)
				}
				return func() {}
			})
			defer remove()

			if r := mustRun(t, s, 1); r.ViolationCount == 0 || len(r.Violations) > 20 {
				t.Errorf("%d violations, %d listed", r.ViolationCount, len(r.Violations))
			}
		})
	}
}

func each(r *state.State, do func(*store.Store, string) error) error {
	var errs []error
	for i := range r.Spec.Files {
		errs = append(errs, do(r.Cluster.Store, string(spec.SharedPath(i)[1:])))
	}
	return errors.Join(errs...)
}

// TestBadScenarios checks that invalid scenarios are rejected with an error that names the key.
func TestBadScenarios(t *testing.T) {
	const good = "workers: 1\nclients: 1\nduration: 1s\nrate: 1\nmix: {stat: 1}\n"
	if _, err := spec.Parse([]byte(good)); err != nil {
		t.Fatal(err)
	}

	for text, want := range map[string]string{
		"":                                                             "workers is 0",
		good + "wokers: 3\n":                                           "wokers",
		good + "files: -1\n":                                           "files is -1",
		good + "files: 99999999999\n":                                  "files",
		good + "fileSize: 4 bananas\n":                                 "4 bananas",
		strings.Replace(good, "1s", "48h", 1):                          "duration",
		strings.Replace(good, "1s", "soon", 1):                         "soon",
		strings.Replace(good, "rate: 1", "rate: 0", 1):                 "rate",
		strings.Replace(good, "rate: 1", "rate: .nan", 1):              "rate is NaN",
		good + "files: 3\nhot: {files: 1, share: .nan}\n":              "share of NaN",
		good + "store: {errorRate: .nan}\n":                            "store",
		good + "faults: [{at: 1s, kind: brownout, slow: .nan}]\n":      "fault 1",
		good + "faults: [{at: 1s, kind: brownout, errors: .nan}]\n":    "fault 1",
		strings.Replace(good, "stat: 1", "sing: 1", 1):                 `"sing"`,
		strings.Replace(good, "stat: 1", "stat: -1", 1):                "mix.stat",
		strings.Replace(good, "{stat: 1}", "{}", 1):                    "mix is empty",
		good + "masters: 4\n":                                          "masters is 4",
		good + "replicas: 2\n":                                         "replicas is 2",
		good + "settle: -1s\n":                                         "settle",
		good + "blockSize: 5\n":                                        "blockSize is 5",
		good + "registers: 9999\n":                                     "registers is 9999",
		good + "largeSize: 2TiB\n":                                     "largeSize",
		good + "writeTypes: {SLOWLY: 1}\n":                             "SLOWLY",
		good + "writeTypes: {MUST_CACHE: -1}\n":                        "writeTypes.MUST_CACHE is -1",
		strings.Replace(good, "workers: 1", "workers: 1000000", 1):     "workers is 1000000",
		good + "faults: [{at: 1s, kind: meteor}]\n":                    `"meteor"`,
		good + "faults: [{at: -1s, kind: restart-worker}]\n":           "fault 1",
		good + "faults: [{at: 1s, kind: restart-worker, how: hard}]\n": "how",
	} {
		if _, err := spec.Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want an error with %q", text, err, want)
		}
	}
}

// TestLoad checks loading by name and by path, and that every built-in scenario is valid and has a
// description.
func TestLoad(t *testing.T) {
	if len(spec.Names()) < 4 {
		t.Errorf("scenarios %v", spec.Names())
	}

	for _, name := range spec.Names() {
		s, err := spec.Load(name)
		if err != nil || s.Name != name || s.Description == "" {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}

	file := filepath.Join(t.TempDir(), "mine.yaml")
	if err := os.WriteFile(file, []byte("workers: 1\nclients: 1\nduration: 1s\nrate: 1\nmix: {stat: 1}\n"),
		0o600); err != nil {
		t.Fatal(err)
	}
	if s, err := spec.Load(file); err != nil || s.Name != "mine" {
		t.Errorf("%+v, %v", s, err)
	}
	if _, err := spec.Load("none"); err == nil || !strings.Contains(err.Error(), "mixed") {
		t.Errorf("an unknown name: %v", err)
	}
	if _, err := spec.Load(filepath.Join(t.TempDir(), "none.yaml")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if _, err := Run(context.Background(), &spec.Scenario{}, Options{}); err == nil {
		t.Error("an empty scenario ran")
	}
}

// TestInterrupted checks that a canceled run returns a partial report and an error with its
// progress.
func TestInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var progress bytes.Buffer
	r, err := Run(ctx, small(t), Options{Seed: 1, Progress: &progress})
	if !errors.Is(err, context.Canceled) || r == nil || r.Simulated != time.Second ||
		!strings.Contains(err.Error(), "1s of 20s") {
		t.Errorf("%v, %+v", err, r)
	}

	if _, err := Run(t.Context(), small(t), Options{Seed: 1, Progress: &progress}); err != nil ||
		strings.Count(progress.String(), "\n") != 2 {
		t.Errorf("%v, progress %q", err, progress.String())
	}
}

// TestTrace checks that the scheduler trace names nodes and goroutines, and does not change the
// history.
func TestTrace(t *testing.T) {
	var trace bytes.Buffer
	r, err := Run(t.Context(), small(t), Options{Seed: 7, Trace: &trace})
	if err != nil || r.History != mustRun(t, small(t), 7).History {
		t.Errorf("%v, or the trace changed the history", err)
	}
	for _, want := range []string{" m1 ", " w2 ", " c3 ", "user", "/forebay."} {
		if !strings.Contains(trace.String(), want) {
			t.Errorf("the trace does not name %q:\n%.500s", want, trace.String())
		}
	}
}

// TestZeroCopyMessages checks that passing large responses by reference, instead of copying them,
// does not change the history.
func TestZeroCopyMessages(t *testing.T) {
	var histories []string
	for _, copies := range []bool{false, true} {
		s, err := spec.Load("training-epoch")
		if err != nil {
			t.Fatal(err)
		}

		s.Workers = 3
		s.Clients = 20
		s.Rate = 2
		s.Duration = 6 * time.Second
		r, err := Run(t.Context(), s, Options{Seed: 3, copyMessages: copies})
		if err != nil || r.ViolationCount > 0 {
			t.Fatalf("%v, %v", err, r.Violations)
		}
		histories = append(histories, r.History)
	}

	if histories[0] != histories[1] {
		t.Errorf("histories %v", histories)
	}
}

// TestMetadataCacheConsistency checks that a client that is cut off, and so receives no
// invalidations, never reads a stale value from its metadata cache. That requires the master to
// delay other clients' mutations until the lease has expired.
func TestMetadataCacheConsistency(t *testing.T) {
	s, err := spec.Parse([]byte(`
workers: 1
clients: 4
duration: 60s
rate: 20
registers: 2
metadataCache: true
mix: {register-read: 30, register-write: 1}
faults:
  - {at: 5s, every: 3s, kind: cut-client, for: 1s}
`))
	if err != nil {
		t.Fatal(err)
	}

	for seed := range uint64(2) {
		if r := mustRun(t, s, seed+1); r.ViolationCount > 0 {
			t.Errorf("seed %d: %d violations, first %s", seed+1, r.ViolationCount, r.Violations[0])
		}
	}
}
