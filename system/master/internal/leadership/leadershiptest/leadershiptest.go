// Package leadershiptest provides an epoch for testing a component of the master by itself.
package leadershiptest

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/security"
)

// Run calls body with a leadership epoch on an in-memory journal, an empty namespace and a virtual
// clock. body must not call t.Fatal, because the virtual host would wait forever for its goroutine.
func Run(t *testing.T, body func(*leadership.Epoch)) {
	t.Helper()
	h := hosttest.NewVirtual(1)
	var err error
	if stuck := h.Run(func() { err = run(h, body) }); stuck != nil || err != nil {
		t.Error(errors.Join(stuck, err))
	}
}

func run(h host.Host, body func(*leadership.Epoch)) error {
	store, err := inodestore.OpenHeap(h, "")
	if err != nil {
		return err
	}
	defer store.Close()

	state, err := namespace.NewStateMachine(h, store)
	if err != nil {
		return err
	}

	j := memjournal.Open(h, state)
	defer j.Close()

	evaluator, err := namespace.NewEvaluator(h, state, j, nil)
	if err != nil {
		return err
	}
	defer evaluator.Close()

	ctx, cancel := h.WithCancel(context.Background())
	defer cancel()

	if err := evaluator.Bootstrap(ctx, "root", "root", memjournal.MemberID, "master:1"); err != nil {
		return err
	}

	body(&leadership.Epoch{
		Host: h, Log: slog.New(slog.DiscardHandler), State: state, Evaluator: evaluator,
		ReadIndex: leadership.NewReadIndex(h, j, state), Superuser: "root", Began: h.Now(), Ctx: ctx,
		Goroutines: host.NewGroup(h, 0),
		NotLeader:  func(op string) *dfs.Error { return dfs.Errorf(dfs.NotLeader, op, "", "the epoch has ended") },
	})
	return nil
}

// OpenSession opens a session and waits until it is applied.
func OpenSession(t *testing.T, e *leadership.Epoch) dfs.SessionID {
	t.Helper()
	p, id, err := e.Evaluator.OpenSession(e.Ctx, security.Unrestricted, e.Host.Rand().Uint64(), t.Name())
	if err == nil {
		err = p.Wait(e.Ctx)
	}
	if err != nil {
		t.Error(err)
	}
	return id
}
