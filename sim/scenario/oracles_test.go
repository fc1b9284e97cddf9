package scenario

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// inCluster runs do as a user of a healthy, started cluster with the given number of shared files.
func inCluster(t *testing.T, files int, do func(ctx context.Context, u *user.User)) *measure.Report {
	t.Helper()
	return inClusterFor(t, files, 20*time.Second, do)
}

// inClusterFor is like inCluster, and gives do the given amount of simulated time.
func inClusterFor(
	t *testing.T, files int, limit time.Duration, do func(ctx context.Context, u *user.User),
) *measure.Report {
	t.Helper()
	s := &spec.Scenario{
		Name: "quiet", Masters: 3, Workers: 2, Clients: 1, Racks: 3, Duration: limit + 10*time.Second,
		Faults:  []spec.Fault{{At: 5 * time.Second, Kind: "test"}},
		Traffic: spec.Traffic{Rate: 0.001, Mix: map[string]int{"stat": 1}},
		Data:    spec.Data{Files: files, FileSize: 5000},
	}

	ended := false
	remove := addTestFault(func(r *faults.Injector, _ spec.Fault, _ int) func() {
		u := user.New(r.State, 99, r.World.NewNode("tester", r.Cluster.NodeConfig(0)))
		u.Node.Go("test", func() {
			ctx, cancel := u.Node.WithTimeout(context.Background(), limit)
			defer cancel()
			c, err := r.Cluster.Client(u.Node)
			if err != nil {
				t.Error(err)
				return
			}
			u.Client = c
			do(ctx, u)
			ended = true
		})
		return func() {}
	})
	defer remove()

	report := mustRun(t, s, 1)
	if !ended {
		t.Error("the test goroutine did not finish")
	}
	return report
}

// addTestFault adds the fault kind "test", and returns a function that removes it.
func addTestFault(inject func(*faults.Injector, spec.Fault, int) func()) (remove func()) {
	known := spec.FaultKinds
	spec.FaultKinds = append(slices.Clip(known), "test")
	faults.ByKind["test"] = inject

	return func() {
		spec.FaultKinds = known
		delete(faults.ByKind, "test")
	}
}

// TestEverythingIsImplemented checks that a scenario can name exactly the operations and faults
// that exist.
func TestEverythingIsImplemented(t *testing.T) {
	names := slices.Sorted(slices.Values(spec.OperationNames()))
	if got := slices.Sorted(maps.Keys(ops.ByName)); !slices.Equal(got, names) {
		t.Errorf("the operations are %v, want %v", got, names)
	}

	if got := slices.Sorted(maps.Keys(faults.ByKind)); !slices.Equal(got, spec.FaultNames()) {
		t.Errorf("the faults are %v, want %v", got, spec.FaultNames())
	}
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestOracles checks that each operation detects the damage that it is meant to detect, and reports
// nothing on a healthy cluster.
func TestOracles(t *testing.T) {
	for _, c := range []struct {
		name string
		harm func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path)
		look func(ctx context.Context, u *user.User) error
		want string
	}{
		{"an own file is missing", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
		}, checkFirst, "is lost"},
		{"another write's bytes", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
			ok(t, u.Client.WriteFile(ctx, string(p), oracle.Content{Name: p, Write: 77, Size: 5000}.Bytes()))
		}, checkFirst, "wrong bytes"},
		{"a shorter file", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
			ok(t, u.Client.WriteFile(ctx, string(p), u.Tree.File(p).Bytes()[:4999]))
		}, checkFirst, "wrong bytes"},
		{"one entry too few", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, ops.ByName["write"](ctx, u))
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
		}, func(ctx context.Context, u *user.User) error { return ops.ByName["list"](ctx, u) }, "lacks"},
		{"rename of a missing file", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
		}, func(ctx context.Context, u *user.User) error { return ops.ByName["rename"](ctx, u) }, "applied twice"},
		{"removal of a missing file", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(p), client.RemoveOptions{}))
		}, func(ctx context.Context, u *user.User) error { return ops.ByName["remove"](ctx, u) }, "applied twice"},
		{"a world-writable directory", func(t *testing.T, ctx context.Context, u *user.User, p dfs.Path) {
			mode := uint32(0o777)
			ok(t, u.Client.SetAttr(ctx, string(p.Parent()), client.Attributes{Mode: &mode}))
		}, func(ctx context.Context, u *user.User) error { return ops.ByName["denied-access"](ctx, u) },
			"was removed without permission"},
		{"a shared file is missing", func(t *testing.T, ctx context.Context, u *user.User, _ dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(spec.SharedPath(0)), client.RemoveOptions{}))
		}, statShared, "status of"},
		{"a shared file has another length", func(t *testing.T, ctx context.Context, u *user.User, _ dfs.Path) {
			ok(t, u.Client.Remove(ctx, string(spec.SharedPath(0)), client.RemoveOptions{}))
			ok(t, u.Client.WriteFile(ctx, string(spec.SharedPath(0)), []byte("short")))
		}, statShared, "status of"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, harm := range []bool{true, false} {
				r := inCluster(t, 1, func(ctx context.Context, u *user.User) {
					ok(t, ops.ByName["write"](ctx, u))
					if harm {
						c.harm(t, ctx, u, u.Tree.Files()[0])
					}
					_ = c.look(ctx, u)
				})
				if !harm && r.ViolationCount > 0 {
					t.Errorf("violations on a healthy cluster: %q", r.Violations)
				}

				if harm &&
					(r.ViolationCount != 1 || !strings.Contains(r.Violations[0], c.want) ||
						!strings.Contains(r.Violations[0], "client 99")) {
					t.Errorf("%d violations: %q, want one with %q", r.ViolationCount, r.Violations, c.want)
				}
			}
		})
	}
}

// checkFirst reads and verifies the user's first file.
func checkFirst(ctx context.Context, u *user.User) error {
	p := u.Tree.Files()[0]
	got, err := u.Client.ReadFile(ctx, string(p))
	if dfs.IsKind(err, dfs.NotFound) {
		u.Tree.ReportLost(p, err)
	}
	if err == nil {
		oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, u.Tree.File(p).Content, got, 0, u.Tree.File(p).Size)
	}
	return err
}

// statShared clears the user's model, so that stat picks a shared file.
func statShared(ctx context.Context, u *user.User) error {
	u.Tree = oracle.Tree{Log: u.Run.Violations, Client: u.ID}
	return ops.ByName["stat"](ctx, u)
}

// TestModelTracksOperations checks that the user's model matches the cluster after every kind of
// operation, and that no outcome is indeterminate without faults.
func TestModelTracksOperations(t *testing.T) {
	r := inClusterFor(t, 2, 10*time.Minute, func(ctx context.Context, u *user.User) {
		ok(t, ops.ByName["write"](ctx, u))
		if f := u.Tree.File("/own/99/1"); f == nil || f.Size != 5000 || f.Name != "/own/99/1" {
			t.Fatalf("after a write: %v", u.Tree.Files())
		}

		for _, name := range spec.OperationNames() {
			if (&spec.Scenario{Traffic: spec.Traffic{Mix: map[string]int{name: 1}}}).NeedsJobs() && name != "drain" {
				// These operations need job executors, which this cluster lacks.
				// TestLongOperationsFinish and the sweeps cover them.
				continue
			}

			for range 6 {
				if err := ops.ByName[name](ctx, u); err != nil && name != "contended-create" &&
					name != "register-read" {
					t.Errorf("%s: %v", name, err)
				}
			}

			if u.Tree.Len() == 0 {
				ok(t, ops.ByName["write"](ctx, u))
			}
		}

		for _, p := range u.Tree.Files() {
			ok(t, u.StatOwn(ctx, p))
			ok(t, u.ReadAndCheck(ctx, p, u.Tree.File(p)))
		}

		if len(u.Tree.Indeterminates()) > 0 {
			t.Errorf("indeterminate operations without a fault: %+v", u.Tree.Indeterminates())
		}
	})
	if r.ViolationCount > 0 {
		t.Errorf("%q", r.Violations)
	}
}

// TestFailuresAreIndeterminate checks that an operation with an expired deadline marks its paths as
// indeterminate and removes them from the model.
func TestFailuresAreIndeterminate(t *testing.T) {
	for _, name := range []string{
		"write", "write-large", "overwrite", "rename", "replace", "remove", "mkdir", "movedir",
		"rmtree", "chmod", "xattr",
	} {
		r := inCluster(t, 1, func(ctx context.Context, u *user.User) {
			for range 3 {
				ok(t, ops.ByName["write"](ctx, u))
			}

			ok(t, ops.ByName["mkdir"](ctx, u))
			late, cancel := u.Node.WithTimeout(ctx, time.Nanosecond)
			defer cancel()

			ok(t, u.Node.Sleep(ctx, time.Second))
			for len(u.Tree.Indeterminates()) == 0 {
				// Loop, because replace does nothing if it picks the same file twice.
				_ = ops.ByName[name](late, u)
			}

			for p := range u.Tree.Indeterminates()[0].States[0] {
				if u.Tree.File(p) != nil || !u.Tree.IsIndeterminate(p) {
					t.Errorf("%s: %s is still in the model, or is not indeterminate", name, p)
				}
			}
			ok(t, ops.ByName["list"](ctx, u))
		})
		if r.ViolationCount > 0 {
			t.Errorf("%s: %q", name, r.Violations)
		}
	}
}

// TestNothingToDo checks that operations succeed when there is no file to work on.
func TestNothingToDo(t *testing.T) {
	r := inCluster(t, 0, func(ctx context.Context, u *user.User) {
		for _, name := range []string{"stat", "read", "rename", "remove", "list"} {
			if err := ops.ByName[name](ctx, u); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
	if r.ViolationCount > 0 {
		t.Errorf("%q", r.Violations)
	}
}

// TestFaultEffects checks that each fault takes effect, rotates through its targets, and is fully
// undone when it ends.
func TestFaultEffects(t *testing.T) {
	alive := func(r *state.State) (dead []string) {
		for _, n := range r.World.Nodes() {
			if !n.Alive() {
				dead = append(dead, n.Name())
			}
		}
		return dead
	}

	for _, c := range []struct {
		kind  string
		check func(r *state.State, n int) string // describes what is wrong during the fault, or returns ""
	}{
		{"restart-worker", func(r *state.State, n int) string {
			if dead := alive(r); !slices.Equal(dead, []string{fmt.Sprint("w", n%3+1)}) {
				return fmt.Sprint("dead: ", dead)
			}
			return ""
		}},
		{"kill-leader", func(r *state.State, _ int) string {
			if dead := alive(r); len(dead) != 1 || !strings.HasPrefix(dead[0], "m") {
				return fmt.Sprint("dead: ", dead)
			}
			return ""
		}},
		{"cut-zone", func(r *state.State, _ int) string {
			return reach(r, "w2", "w1", false) + reach(r, "w2", "m2", false) + reach(r, "w1", "m2", true)
		}},
		{"cut-client", func(r *state.State, n int) string {
			c := fmt.Sprint("c", 2-n%2)
			return oneWay(r, "m1", c, false) + oneWay(r, c, "m1", true) + reach(r, c, "w1", true)
		}},
		{"cut-leader", func(r *state.State, _ int) string {
			cut := 0
			for _, m := range []string{"m1", "m2", "m3"} {
				if reach(r, m, map[string]string{"m1": "m2", "m2": "m3", "m3": "m1"}[m], true) != "" {
					cut++
				}
			}
			if cut != 2 {
				return fmt.Sprint("links cut between masters, want 2: ", cut)
			}
			return ""
		}},
	} {
		t.Run(c.kind, func(t *testing.T) {
			begin, times := faults.ByKind[c.kind], 0
			defer func() { faults.ByKind[c.kind] = begin }()

			faults.ByKind[c.kind] = func(r *faults.Injector, f spec.Fault, n int) func() {
				end := begin(r, f, n)
				if n != times {
					t.Errorf("occurrence number %d, want %d", n, times)
				}

				times++
				if wrong := c.check(r.State, n); wrong != "" {
					t.Errorf("time %d: %s", n, wrong)
				}

				return func() {
					end()
					if dead := alive(r.State); len(dead) > 0 || reach(r.State, "w2", "m2", true) != "" ||
						oneWay(r.State, "m1", "c1", true) != "" || oneWay(r.State, "m1", "c2", true) != "" {
						t.Errorf("after occurrence %d: nodes %v are down, or a link is still cut", n, dead)
					}
				}
			}

			s := &spec.Scenario{
				Name: "f", Masters: 3, Workers: 3, Clients: 2, Racks: 3, Duration: 30 * time.Second,
				Faults: []spec.Fault{
					{At: 5 * time.Second, Every: 6 * time.Second, For: time.Second, Kind: c.kind, Zone: "z1"},
				},
				Traffic: spec.Traffic{Rate: 1, Mix: map[string]int{"stat": 1, "write": 1}},
				Data:    spec.Data{Files: 5, FileSize: 100},
			}

			r := mustRun(t, s, 3)
			if r.Faults != 5 || times != 5 || r.ViolationCount > 0 {
				t.Errorf("%d faults, %d seen, violations %q", r.Faults, times, r.Violations)
			}
		})
	}
}

// TestFaultsHealIndependently checks that ending one fault leaves the partitions of another in
// place.
func TestFaultsHealIndependently(t *testing.T) {
	inCluster(t, 0, func(_ context.Context, u *user.User) {
		ends := map[string]func(){}
		for _, kind := range []string{"cut-zone", "cut-leader"} {
			ends[kind] = faults.ByKind[kind](faults.NewInjector(u.Run, nil, nil), spec.Fault{Kind: kind, Zone: "z1"}, 0)
		}

		u.Run.World.Net.Cut("c1", "store")
		ends["cut-leader"]()
		if wrong := reach(u.Run, "w2", "m1", false) + oneWay(u.Run, "c1", "store", false); wrong != "" {
			t.Error(wrong)
		}

		ends["cut-zone"]()
		if wrong := reach(u.Run, "w2", "m1", true) + oneWay(u.Run, "c1", "store", false); wrong != "" {
			t.Error(wrong)
		}
	})
}

// oneWay checks whether node from can send messages to node to. It returns "" if the result equals
// want, and otherwise a description of the mismatch.
func oneWay(r *state.State, from, to string, want bool) string {
	if got := !r.World.Net.IsCut(from, to); got != want {
		return fmt.Sprintf("%s reaches %s: %v; ", from, to, got)
	}
	return ""
}

func reach(r *state.State, a, b string, want bool) string {
	return oneWay(r, a, b, want) + oneWay(r, b, a, want)
}

// TestViolationsAreBounded checks that the report counts all violations and lists the first twenty.
func TestViolationsAreBounded(t *testing.T) {
	r := inCluster(t, 0, func(_ context.Context, u *user.User) {
		for i := range 50 {
			u.Run.Violations.Report("test", "number %d", i)
		}
	})
	if r.ViolationCount != 50 || len(r.Violations) != 20 || !strings.Contains(r.Violations[19], "number 19") {
		t.Errorf("%d, told %d: %q", r.ViolationCount, len(r.Violations), r.Violations)
	}
}
