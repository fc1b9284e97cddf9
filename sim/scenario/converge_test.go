package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/checks"
	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

const fewReaders = "workers: 3\nclients: 2\nduration: 20s\nrate: 1\nfiles: 12\nmix: {read: 1}\n"

// TestConvergenceIsChecked checks that a run with a settle time waits for jobs and replicas, and
// reports those that never complete.
func TestConvergenceIsChecked(t *testing.T) {
	for name, test := range map[string]struct{ text, want string }{
		"a copy that is then moved": {"fileSize: 1KiB\njobs: [{kind: copy, path: /shared, target: /a}, {at: 15s, " +
			"kind: move, path: /a, target: /b}]", ""},
		"replicas after a lost disk": {"fileSize: 1KiB\npolicies: [{pattern: /shared, replicas: 2}]\nfaults: [{at: " +
			"19s, kind: wipe-worker, for: 1s}]", ""},
		"a job that cannot start": {"jobs: [{kind: load, path: /nothing}]", "job load /nothing is not submitted"},
	} {
		s, err := spec.Parse([]byte(fewReaders + "masters: 1\nsettle: 1s\n" + test.text))
		if err != nil {
			t.Fatal(err)
		}
		r := mustRun(t, s, 1)
		if got := strings.Join(r.Violations, "\n"); (got == "") != (test.want == "") ||
			!strings.Contains(got, test.want) || !r.Settled {
			t.Errorf("%s: violations %q, want %q", name, got, test.want)
		}
	}
}

// TestCheckCopies checks that the final check looks for the output of a successful job in the under
// store, and ignores a failed job. The test only sets the job states and runs no job, so any file
// that is looked for is reported as missing.
func TestCheckCopies(t *testing.T) {
	for states, want := range map[[2]string]string{
		{"done", "done"}:   "/b/0000/file-0000000",
		{"done", "failed"}: "",
		{"failed", "done"}: "",
	} {
		s, err := spec.Parse(
			[]byte(fewReaders + "jobs: [{kind: copy, path: /shared, target: /a}, {kind: move, path: /a, target: /b}]"))
		if err != nil {
			t.Fatal(err)
		}

		w := world.New(1)
		r := newRun(s, w, Options{})
		jobs := []measure.JobOutcome{{State: states[0]}, {State: states[1]}}
		j := &checks.Final{User: user.New(r.State, -1, w.NewNode("judge", world.NodeConfig{})), Jobs: jobs}
		j.Node.Go("judge", j.CheckCopies)
		if err := w.Sched.Run(time.Second); err != nil {
			t.Error(err)
		}
		if (r.Violations.Count == 0) != (want == "") ||
			(want != "" && !strings.Contains(r.Violations.Recorded[0].String(), want)) {
			t.Errorf("%v: %v, want %q", states, r.Violations.Recorded, want)
		}
		w.Close()
	}
}

// TestIneffectiveSettingsAreRejected checks that Parse rejects scenarios that would run but not do
// what their author intended.
func TestIneffectiveSettingsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"faults: [{kind: cut-zone}]":                     `zone "" has no machines`,
		"racks: 2\nfaults: [{kind: cut-zone, zone: z2}]": "want z0, z1, or more racks",
		"faults: [{kind: drift, every: 1ns}]":            "want 1ms or more",
		"workerCache: 4KiB":                              "workerCache is 4096",
		"model: model.json":                              "model: read model",
	} {
		if _, err := spec.Parse([]byte(fewReaders + text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestSetFaults checks that SetFaults deterministically adds one valid fault of each kind.
func TestSetFaults(t *testing.T) {
	a, b := small(t), small(t)
	a.Racks, b.Racks = 1, 1

	for seed := range uint64(10) {
		a.SetFaults(seed, nil)
		b.SetFaults(seed, nil)
		if err := a.Check(); err != nil || len(a.Faults) != len(faults.ByKind) || !slices.Equal(a.Faults, b.Faults) {
			t.Errorf("seed %d: %v: %v and %v", seed, err, a.Faults, b.Faults)
		}
	}

	a.SetFaults(1, []string{})
	if len(a.Faults) > 0 {
		t.Errorf("none: %v", a.Faults)
	}
}

// TestNetworkAndClockFaults checks that each fault takes effect and is fully undone, even when it
// overlaps itself.
func TestNetworkAndClockFaults(t *testing.T) {
	for kind, lasts := range map[string]func(r *state.State) bool{
		"lossy-network": func(r *state.State) bool { return r.World.Net.Loss > 0 },
		"deny-leader-inbound": func(r *state.State) bool {
			return r.World.Net.IsCut("m2", "m1") &&
				!r.World.Net.IsCut("m1", "m2")
		},
		"clock-jump": func(r *state.State) bool { return r.Cluster.Masters[0].Skew() != 0 },
	} {
		w := world.New(1)
		r := newRun(small(t), w, Options{})
		first := faults.ByKind[kind](r.injector, spec.Fault{}, 0)
		second := faults.ByKind[kind](r.injector, spec.Fault{}, 0)
		during := lasts(r.State)
		first()
		second()
		if !during || lasts(r.State) {
			t.Errorf("%s: in effect during the fault: %v, afterwards: %v", kind, during, lasts(r.State))
		}
		w.Close()
	}
}
