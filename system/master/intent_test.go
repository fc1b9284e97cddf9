package master

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// intents returns the number of intents in the state machine. An intent is logged before a mutation
// changes the under store.
func (r *rig) intents() int {
	r.t.Helper()
	n := 0
	err := r.m.state.View(func(s inodestore.Reader) error {
		return s.Records(inodestore.TableIntent, nil, nil, func(_, _ []byte) bool { n++; return true })
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

// simulateLeaderCrash simulates a leader that failed in the middle of the session's next mutation:
// it logs the mutation's intent record and changes the under store, but does not update the
// namespace.
func (r *rig) simulateLeaderCrash(change func(ctx context.Context) error) {
	r.t.Helper()
	ctx := context.Background()
	req := namespace.Request{Session: dfs.SessionID(r.session), Sequence: r.seq + 1}
	if err := r.m.leader.Load().Evaluator.LogIntent(ctx, &req, nil); err != nil || !req.HasIntent {
		r.t.Fatal(err)
	}
	if err := change(ctx); err != nil {
		r.t.Fatal(err)
	}
	if r.intents() != 1 {
		r.t.Fatalf("%d intents are logged", r.intents())
	}
}

// TestRetryAfterLeaderDied checks that a mutation takes effect exactly once when its leader fails
// after changing the under store, whether or not a sync sees the change before the retry.
func TestRetryAfterLeaderDied(t *testing.T) {
	for name, c := range map[string]struct {
		op        *proto.Operation
		change    func(r *rig) func(context.Context) error
		syncPaths []string // paths to sync before the retry
		again     dfs.Kind
		check     func(r *rig)
	}{
		"mkdir": {
			op: opMkdir("/m/new"), syncPaths: []string{"/m/new"}, again: dfs.AlreadyExists,
			change: func(r *rig) func(context.Context) error {
				return func(ctx context.Context) error {
					return r.space.Open(r.h, "a").Mkdir(ctx, "new", ufs.Attributes{Mode: 0o700})
				}
			},
			check: func(r *rig) {
				s := r.must(opStat("/m/new")).Status
				if s.Mode != 0o755 || s.Owner != "root" || dfs.PersistState(s.Persist) != dfs.Persisted {
					r.t.Errorf("the directory is %v", s)
				}
			},
		},
		"remove": {
			op: opRemove("/m/d/f", false), syncPaths: []string{"/m/d/f"}, again: dfs.NotFound,
			change: func(r *rig) func(context.Context) error {
				return func(ctx context.Context) error { return r.space.Open(r.h, "a").Remove(ctx, "d/f") }
			},
			check: func(*rig) {},
		},
	} {
		for _, synced := range []bool{false, true} {
			testenv.RunVirtual(t, name, func(t *testing.T) {
				r := newMountedRig(t)
				r.must(opMkdir("/m/d"))
				r.mustPut("/m/d/f", "THROUGH")
				r.simulateLeaderCrash(c.change(r))

				if synced {
					for _, p := range c.syncPaths {
						_, _ = r.do(opStatNow(p)) // The path may be gone.
					}
				}

				op := &proto.Operation{Kind: c.op.Kind}
				first, err := r.do(op)
				if err != nil {
					t.Fatalf("synced %v: the retry: %v", synced, err)
				}

				again, err := r.do(op)
				if err != nil || again.Status.GetId() != first.Status.GetId() {
					t.Errorf("another retry: %v, %v; first %v", again, err, first)
				}

				c.check(r)
				if n := r.intents(); n != 0 {
					t.Errorf("%d intents are left", n)
				}
				if _, err := r.do(&proto.Operation{Kind: c.op.Kind}); !dfs.IsKind(err, c.again) {
					t.Errorf("as a new request: %v, want %v", err, c.again)
				}
				if n := r.intents(); n != 0 {
					t.Errorf("%d intents are left after a refusal", n)
				}
			})
		}
	}
}

// TestRenameTargetOverwritten checks a rename in a file system whose reply is lost, and whose
// target is overwritten before the next attempt. Nothing proves that the rename was applied, so its
// outcome is unknown, and the namespace follows the store.
func TestRenameTargetOverwritten(t *testing.T) { testenv.Virtual(t, testRenameTargetOverwritten) }

func testRenameTargetOverwritten(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() {
		r.remove("new")
		r.mustStore("f", "theirs")
	}))
	r.mustPut("/m/new", "THROUGH")
	r.mustPut("/m/f", "THROUGH")

	if _, err := r.do(opRename("/m/new", "/m/f")); !dfs.IsKind(err, dfs.Unknown) {
		t.Errorf("the rename: %v", err)
	}
	if _, err := r.do(opStat("/m/new")); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the source: %v", err)
	}
	r.wantContent("f", "theirs")
}
