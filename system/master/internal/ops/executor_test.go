package ops

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/accesstime"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/blockmap"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/leadership/leadershiptest"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/sessions"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/master/internal/workerregistry"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

// fixture is an Executor with a session and an in-memory under store at /m.
type fixture struct {
	*Executor
	req namespace.Request
}

func withFixture(t *testing.T, body func(*fixture)) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		store := mem.New(e.Host)
		open := func(context.Context, dfs.Path, string, map[string]string) (ufs.Store, error) { return store, nil }
		leases := cachelease.New(e.Host, coherence.StreamLease, new(cachelease.Counters))
		cfg := Config{Sessions: sessions.New(e, time.Minute, leases), Accesses: accesstime.New(e)}
		cfg.Blocks = blockmanager.New(e,
			blockmanager.Config{Map: blockmap.New(), Workers: workerregistry.New(e.Host, time.Minute)})
		cfg.Stores = understore.New(e, understore.NewHandles(e.Host, open), cfg.Blocks.FreeFile)
		cfg.Coherence, _ = coherence.New(e, leases, cfg.Sessions, cfg.Stores.Syncer)
		f := &fixture{Executor: New(e, cfg), req: e.SystemRequest()}
		f.req.Session = leadershiptest.OpenSession(t, e)
		mount := &proto.MountUfs{Path: "/m", Uri: "mem://a", SyncInterval: -1}
		if err := f.do(e.Ctx, &proto.Operation{Kind: &proto.Operation_Mount{Mount: mount}}); err != nil {
			t.Error(err)
		}
		body(f)
	})
}

// do executes op in the fixture's session.
func (f *fixture) do(ctx context.Context, op *proto.Operation) error {
	return rpc.ErrorFromProto(f.Execute(ctx, f.req, proto.Consistency_LINEARIZABLE, []*proto.Operation{op})[0].Error)
}

// TestTableIsComplete checks that every kind of operation in the protocol has exactly one table
// row.
func TestTableIsComplete(t *testing.T) {
	kinds := new(proto.Operation).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		op := new(proto.Operation)
		op.ProtoReflect().Mutable(kinds.Get(i))
		if s := specOf(op); s == nil {
			t.Errorf("%s has no row", kinds.Get(i).Name())
		}
	}

	if rows := len(operations()); rows != kinds.Len() {
		t.Errorf("the table has %d rows for %d kinds", rows, kinds.Len())
	}
}

// TestKeepAliveDoesNotQueue checks that KeepAlive succeeds while the limit on concurrent blocking
// operations is reached, and that a mutation that times out waiting at that limit can be retried.
func TestKeepAliveDoesNotQueue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		_ = f.slots.Acquire(f.Ctx, f.mountOf("/m"), maxBlocking)
		if err := f.do(f.Ctx,
			&proto.Operation{Kind: &proto.Operation_KeepAlive{KeepAlive: &proto.KeepAlive{}}}); err != nil {
			t.Error(err)
		}

		short, cancel := f.Host.WithTimeout(f.Ctx, time.Second)
		defer cancel()

		mkdir := &proto.MakeDirectory{Path: "/m/d"}
		op := &proto.Operation{Sequence: 1, Kind: &proto.Operation_MakeDirectory{MakeDirectory: mkdir}}
		if err := f.do(short, op); !dfs.IsKind(err, dfs.DeadlineExceeded) || f.Running() != 0 {
			t.Errorf("without a slot: %v, and %d attempts are still registered", err, f.Running())
		}

		f.slots.Release(f.mountOf("/m"), maxBlocking)
		if err := f.do(f.Ctx, op); err != nil {
			t.Errorf("the retry: %v", err)
		}
	})
}

// TestRetryWaitsForRunningAttempt checks that a retried rename waits for the first attempt instead
// of failing with NotFound, because that attempt may yet find the source in the under store.
func TestRetryWaitsForRunningAttempt(t *testing.T) {
	withFixture(t, func(f *fixture) {
		first := namespace.Request{Session: f.req.Session, Sequence: 50}
		attempt, _ := f.enter(first)
		f.Go("first attempt", func() {
			_ = f.Host.Sleep(f.Ctx, time.Second)
			f.leave(first, attempt, &proto.Result{})
		})
		rename := &proto.Rename{Source: "/none", Target: "/g"}
		if err := f.do(f.Ctx,
			&proto.Operation{Sequence: 50, Kind: &proto.Operation_Rename{Rename: rename}}); err != nil {
			t.Error(err)
		}
	})
}

// TestIntentLifetime checks that an intent is dropped when the under store rejects the change, kept
// when the outcome is unknown, and deleted with its session.
func TestIntentLifetime(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := namespace.Request{Session: f.req.Session, Sequence: 1}
		logged := func() bool {
			found := r
			if err := errors.Join(f.Barrier(f.Ctx), f.Evaluator.FindIntent(&found)); err != nil {
				t.Error(err)
			}
			return found.HasIntent
		}

		for _, kind := range []dfs.Kind{dfs.PermissionDenied, dfs.DeadlineExceeded} {
			attempt := r
			err := f.background().changeStore(f.Ctx, &attempt, func() error {
				if !logged() {
					t.Error("the store is changed without an intent")
				}
				return dfs.Errorf(kind, "mkdir", "/m/x", "injected")
			})
			if !dfs.IsKind(err, kind) || logged() != (kind == dfs.DeadlineExceeded) {
				t.Errorf("after %v: the intent is logged: %v", err, logged())
			}
		}

		if err := f.Evaluator.CloseSession(f.Ctx, r.Session); err != nil || logged() {
			t.Errorf("the intent outlives its session: %v", err)
		}
		if err := f.Evaluator.LogIntent(f.Ctx, &r, nil); !dfs.IsKind(err, dfs.SessionExpired) || logged() {
			t.Errorf("an intent of a closed session: %v", err)
		}

		none := namespace.Request{}
		if err := f.Evaluator.LogIntent(f.Ctx, &none, nil); err != nil || none.HasIntent {
			t.Errorf("an intent of a request without a session: %v", err)
		}
	})
}

// TestOldRedoRecordsAreSkipped checks that a redo record is not executed after a long outage.
func TestOldRedoRecordsAreSkipped(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		age  time.Duration
		want bool
	}{{2 * time.Minute, true}, {time.Hour, false}} {
		x := &Executor{Epoch: &leadership.Epoch{Began: now}}
		if got := x.current(redoRecord{Began: now.Add(-c.age)}); got != c.want {
			t.Errorf("%+v: current returned %v", c, got)
		}
	}
}
