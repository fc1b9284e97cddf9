package scenario

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/content"
)

// runWithFinalCheck runs do as a user of a healthy cluster, followed by the final check. By default
// the user's files are small and written through.
func runWithFinalCheck(t *testing.T, do func(ctx context.Context, u *user.User)) *measure.Report {
	t.Helper()
	s := &spec.Scenario{
		Name: "final-check", Masters: 1, Workers: 2, Clients: 1, Duration: 20 * time.Second, Settle: 5 * time.Second,
		Faults:  []spec.Fault{{At: 5 * time.Second, Kind: "test"}},
		Traffic: spec.Traffic{Rate: 1, Mix: map[string]int{"stat": 1}},
		Data:    spec.Data{FileSize: 5000},
	}

	ended := false
	remove := addTestFault(func(r *faults.Injector, _ spec.Fault, _ int) func() {
		u := user.New(r.State, 99, r.World.NewNode("tester", r.Cluster.NodeConfig(0)))
		r.Users.All = append(r.Users.All, u)

		u.Node.Go("test", func() {
			ctx, cancel := u.Node.WithTimeout(context.Background(), 14*time.Second)
			defer cancel()
			if u.Connect() {
				do(ctx, u)
				ended = true
			}
		})
		return func() {}
	})
	defer remove()

	report := mustRun(t, s, 1)
	if !ended {
		t.Error("the user did not finish")
	}
	return report
}

// TestFinalCheck checks that the final check detects each kind of damage and reports it with the
// right oracle and path.
func TestFinalCheck(t *testing.T) {
	first := func(u *user.User) dfs.Path { return u.Tree.Files()[0] }
	for _, c := range []struct {
		name string
		harm func(ctx context.Context, u *user.User) error
		want []string // each must appear in some violation
	}{
		{"no damage", func(context.Context, *user.User) error { return nil }, nil},
		{"the under store lost a file", func(ctx context.Context, u *user.User) error {
			return u.Run.Store.Remove(ctx, string(first(u)[1:]))
		}, []string{"persisted: client 99: /own/99/1 was written"}},
		{"the under store has different content", func(_ context.Context, u *user.User) error {
			return u.Run.Cluster.Store.Put(string(first(u)[1:]), content.Of("/x", 9), 5000)
		}, []string{"different content"}},
		{"a removed file is in the under store", func(_ context.Context, u *user.User) error {
			return u.Run.Cluster.Store.Put("own/99/removed", content.Of("/x", 9), 10)
		}, []string{"the under store has /own/99/removed"}},
		{"a file is missing", func(ctx context.Context, u *user.User) error {
			return u.Client.Remove(ctx, string(first(u)), client.RemoveOptions{})
		}, []string{"and is lost", "lacks"}},
		{"an extra entry", func(ctx context.Context, u *user.User) error {
			return u.Client.Mkdir(ctx, string(u.Home().Join("unexpected")))
		}, []string{"unexpected"}},
		{"never persisted", func(ctx context.Context, u *user.User) error {
			p := u.NewPath("")
			f := u.NewFile(p, 100)
			u.Tree.RecordWrite(p, f)
			return u.CreateExclusive(ctx, p, f.Bytes(), client.WithWriteType(dfs.WriteMustCache))
		}, []string{"after everything has settled", "the under store has"}},
		{"neither the old nor the new state", func(ctx context.Context, u *user.User) error {
			p := u.Home().Join("indeterminate")
			was, is := u.NewFile(p, 10), u.NewFile(p, 20)
			u.Tree.RecordIndeterminate("write", oracle.State{p: was}, oracle.State{p: is})
			return u.CreateExclusive(ctx, p, make([]byte, 15))
		}, []string{"/own/99/indeterminate"}},
		{"as after", func(ctx context.Context, u *user.User) error {
			p := u.Home().Join("indeterminate")
			is := u.NewFile(p, 20)
			u.Tree.RecordIndeterminate("write", oracle.State{p: nil}, oracle.State{p: is})
			return u.CreateExclusive(ctx, p, is.Bytes())
		}, nil},
		{"a register write is lost", func(ctx context.Context, u *user.User) error {
			number, _ := u.Run.Registers.BeginWrite(0)
			u.Run.Registers.EndWrite(0, u.ID, number, nil)
			return nil
		}, []string{"register"}},
		{"a client that does not finish", func(_ context.Context, u *user.User) error {
			u.Run.Working++
			return nil
		}, []string{"1 clients have operations that outlived"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := runWithFinalCheck(t, func(ctx context.Context, u *user.User) {
				ok(t, ops.ByName["write"](ctx, u))
				ok(t, c.harm(ctx, u))
			})
			for _, want := range c.want {
				if !slices.ContainsFunc(r.Violations, func(v string) bool { return strings.Contains(v, want) }) {
					t.Errorf("no violation contains %q: %q", want, r.Violations)
				}
			}
		})
	}
}

// TestTruncatedFile checks that truncation is detected even by range reads past the actual end,
// which return no bytes.
func TestTruncatedFile(t *testing.T) {
	r := inCluster(t, 0, func(ctx context.Context, u *user.User) {
		p := dfs.Path("/cut")
		c := oracle.Content{Name: "/cut", Size: 5000}
		ok(t, u.Client.WriteFile(ctx, string(p), c.Bytes()[:100]))
		for u.Run.Violations.Count < 20 { // a third of the reads are range reads
			if err := u.ReadAndCheck(ctx, p, &oracle.File{Content: c}); err != nil {
				t.Errorf("a short read must not be an error: %v", err)
				return
			}
		}
	})
	if r.ViolationCount < 20 {
		t.Errorf("%d violations", r.ViolationCount)
	}
}

// FuzzParse checks that Parse never panics, and that every scenario it accepts survives a round
// trip.
func FuzzParse(f *testing.F) {
	for _, name := range spec.Names() {
		s, err := spec.Load(name)
		if err != nil {
			f.Fatal(err)
		}
		text, _ := s.Text()
		f.Add([]byte(text))
	}

	f.Add([]byte("workers: 1\nclients: 1\nduration: 1s\nrate: .nan\nmix: {stat: 1}\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := spec.Parse(text)
		if err != nil {
			return
		}

		out, err := s.Text()
		if err != nil {
			t.Fatal(err)
		}

		again, err := spec.Parse([]byte(out))
		if err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}

		if text, err := again.Text(); text != out {
			t.Errorf("%v: written as\n%s\nand then as\n%s", err, out, text)
		}
	})
}
