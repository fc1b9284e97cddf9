package scenario

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestLossIsExcusedOnlyByHits damages the only replica of a MUST_CACHE file in several ways. It
// checks that the loss is reported as a violation unless an injected fault destroyed that very
// replica.
func TestLossIsExcusedOnlyByHits(t *testing.T) {
	drop := func(r *run, holder int, f dfs.FileVersion) { r.cluster.Worker(holder).Store().Free(f.Inode, 0) }
	fault := func(r *run, kind string, worker int) {
		r.w.Sched.After(0, func() { r.w.Sched.After(time.Millisecond, faultKinds[kind](r, Fault{}, worker)) })
	}
	for name, tt := range map[string]struct {
		harm func(r *run, holder int, f dfs.FileVersion)
		want string
	}{
		"its disk is wiped": {harm: func(r *run, holder int, _ dfs.FileVersion) { fault(r, "wipe-worker", holder) }},
		"dropped, and its disk rots for 1 ms": {want: "has dropped", harm: func(r *run, holder int, f dfs.FileVersion) {
			drop(r, holder, f)
			fault(r, "silent-corruption", holder)
		}},
		"dropped, and another disk is wiped": {want: "has dropped", harm: func(r *run, holder int, f dfs.FileVersion) {
			drop(r, holder, f)
			fault(r, "wipe-worker", 1-holder)
		}},
		"dropped, and then its disk is wiped": {want: "data lost", harm: func(r *run, holder int, f dfs.FileVersion) {
			drop(r, holder, f)
			fault(r, "wipe-worker", holder)
		}},
		"made evictable": {want: "may evict", harm: func(r *run, holder int, f dfs.FileVersion) {
			ok(t, r.cluster.Worker(holder).Store().SetPersisted(context.Background(), f.Inode, 0))
		}},
	} {
		report := runWithFinalCheck(t, func(ctx context.Context, u *user) {
			// Settle long enough for the leader to stop waiting for a missing worker.
			u.r.s.Settle = swarmSettle
			u.r.writeTypes = []dfs.WriteType{dfs.WriteMustCache}
			ok(t, u.write(ctx))
			f := u.tree.File(u.tree.Files()[0]).Layout.File
			tt.harm(u.r, u.r.workerWith(u.r.durable.Holders(dfs.BlockID{File: f})[0]), f)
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
	s.InodeStore, s.SnapshotEntries, s.Settle = inodeStorePebble, 10, 10*time.Second
	first := mustRun(t, s, 7)
	if first.ViolationCount > 0 || first.Probes["a follower gets a snapshot"] == 0 {
		t.Errorf("violations %q, probes %v", first.Violations, first.Probes)
	}
	if again := mustRun(t, s, 7); again.History != first.History {
		t.Errorf("histories %s and %s", first.History, again.History)
	}
}

// TestProfiles checks that profiles name only operations and faults that exist, and that an unknown
// profile is an error.
func TestProfiles(t *testing.T) {
	for _, p := range profiles {
		for _, name := range slices.Concat(p.operations, p.moreOperations) {
			if operations[name] == nil {
				t.Errorf("profile %s: no operation %q", p.name, name)
			}
		}
		for _, kind := range slices.Concat(p.faults, p.oneOf, p.moreFaults) {
			if faultKinds[kind] == nil {
				t.Errorf("profile %s: no fault %q", p.name, kind)
			}
		}
	}
	if _, err := RunSweep(t.Context(), SweepOptions{Count: 1, Profile: "none"}, nil); err == nil {
		t.Error("an unknown profile is accepted")
	}
}
