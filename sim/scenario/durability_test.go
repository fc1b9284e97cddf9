package scenario

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// TestLossIsExcusedOnlyByHits damages the only replica of a MUST_CACHE file in several ways. It
// checks that the loss is reported as a violation unless an injected fault destroyed that very
// replica.
func TestLossIsExcusedOnlyByHits(t *testing.T) {
	drop := func(r *state.State, holder int, f dfs.FileVersion) { r.Cluster.Worker(holder).Store().Free(f.Inode, 0) }
	fault := func(r *state.State, kind string, worker int) {
		r.World.Sched.After(0, func() {
			r.World.Sched.After(time.Millisecond,
				faults.ByKind[kind](faults.NewInjector(r, nil, nil), spec.Fault{}, worker))
		})
	}

	for name, tt := range map[string]struct {
		harm func(r *state.State, holder int, f dfs.FileVersion)
		want string
	}{
		"its disk is wiped": {harm: func(r *state.State, holder int,
			_ dfs.FileVersion) {
			fault(r, "wipe-worker", holder)
		}},
		"dropped, and its disk rots for 1 ms": {want: "has dropped", harm: func(
			r *state.State, holder int, f dfs.FileVersion,
		) {
			drop(r, holder, f)
			fault(r, "silent-corruption", holder)
		}},
		"dropped, and another disk is wiped": {want: "has dropped", harm: func(
			r *state.State, holder int, f dfs.FileVersion,
		) {
			drop(r, holder, f)
			fault(r, "wipe-worker", 1-holder)
		}},
		"dropped, and then its disk is wiped": {want: "data lost", harm: func(
			r *state.State, holder int, f dfs.FileVersion,
		) {
			drop(r, holder, f)
			fault(r, "wipe-worker", holder)
		}},
		"made evictable": {want: "may evict", harm: func(r *state.State, holder int, f dfs.FileVersion) {
			ok(t, r.Cluster.Worker(holder).Store().SetPersisted(context.Background(), f.Inode, 0))
		}},
	} {
		report := runWithFinalCheck(t, func(ctx context.Context, u *user.User) {
			// Settle long enough for the leader to stop waiting for a missing worker.
			u.Run.Spec.Settle = spec.SwarmSettle
			u.Run.WriteTypes = []dfs.WriteType{dfs.WriteMustCache}
			ok(t, ops.ByName["write"](ctx, u))
			f := u.Tree.File(u.Tree.Files()[0]).Layout.File
			tt.harm(u.Run, u.Run.Disks.WorkerWith(u.Run.Durable.Holders(dfs.BlockID{File: f})[0]), f)
		})

		found := slices.ContainsFunc(report.Violations, func(v string) bool { return strings.Contains(v, tt.want) })
		if found != (tt.want != "") {
			t.Errorf("%s: violations %q, want %q", name, report.Violations, tt.want)
		}
	}
}

// TestPebbleIsDeterministic checks that a run on Pebble, with snapshots, crashes and followers that
// are restored from snapshots, has the same history every time.
func TestPebbleIsDeterministic(t *testing.T) {
	s := small(t)
	s.InodeStore = spec.InodeStorePebble
	s.SnapshotEntries = 10
	s.Settle = 10 * time.Second
	first := mustRun(t, s, 7)
	if first.ViolationCount > 0 || first.Probes["a follower gets a snapshot"] == 0 {
		t.Errorf("violations %q, probes %v", first.Violations, first.Probes)
	}

	if again := mustRun(t, s, 7); again.History != first.History {
		t.Errorf("histories %s and %s", first.History, again.History)
	}
}

// TestUnknownProfile checks that a sweep refuses a profile that does not exist.
func TestUnknownProfile(t *testing.T) {
	if _, err := RunSweep(t.Context(), SweepOptions{Count: 1, Profile: "none"}, nil); err == nil {
		t.Error("an unknown profile is accepted")
	}
}
