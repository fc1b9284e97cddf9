// Package restore protects the under stores from a state that is older than they are, as it is
// after a restore from a backup or a recovery from one master.
//
// Such a state has orders that were carried out or withdrawn long ago, and repeating one could
// destroy newer data. The first leader calls Hold before it serves requests, and an operator then
// releases or discards each order through a Review. The state's listings and fingerprints are out
// of date too, so every under-store mount syncs until a Verifier has compared it with its store.
// What a sync finds meanwhile in an object store may have been private, and is held too.
package restore

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/ops"
	"github.com/forebay/forebay/system/proto"
)

// Hold holds the orders in state, and marks all under-store mounts as unverified. The persist queue
// needs no change, because the new generation has another stamp. Hold is idempotent.
//
// Unless fromBackup is set, the state is recent and its clients may still be running. Open writes
// then continue.
func Hold(
	ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator, now time.Time, superuser string,
	fromBackup bool,
) error {
	if err := holdJobs(ctx, state, e, now); err != nil {
		return err
	}
	if err := stopIntents(ctx, state, e, superuser); err != nil {
		return err
	}
	if err := stopRenames(ctx, state, e); err != nil {
		return err
	}

	if fromBackup {
		if err := e.MarkBackup(ctx); err != nil {
			return err
		}
	}

	for _, mount := range state.Mounts().All() {
		if err := e.MarkRestored(ctx, mount); err != nil {
			return err
		}
	}
	return e.AwaitApplied(ctx)
}

func holdJobs(ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator, now time.Time) error {
	records, err := state.Jobs()
	if err != nil {
		return err
	}
	scheduler, err := job.Restore(now, records)
	if err != nil {
		return err
	}

	scheduler.SetHistory(job.History{Jobs: len(records)}, func(*proto.Job) {}) // Forget no job here.
	scheduler.Hold(now)
	for _, changes := range scheduler.Changes() {
		if _, err := e.PutJobs(ctx, changes); err != nil {
			return err
		}
	}
	return nil
}

// stopIntents keeps the redo records from being executed. A client that still waits for its
// mutation retries it.
func stopIntents(ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator, superuser string) error {
	intents, err := state.ResumableIntents()
	if err != nil {
		return err
	}

	for _, intent := range intents {
		if err := e.PutInterrupted(ctx, ops.DescribeIntent(intent.RedoRecord)); err != nil {
			return err
		}
		if err := ops.StopIntent(ctx, e, intent, superuser); err != nil {
			return err
		}
	}
	return nil
}

func stopRenames(ctx context.Context, state *namespace.StateMachine, e *namespace.Evaluator) error {
	renames, err := state.Renames()
	if err != nil {
		return err
	}

	for _, r := range renames {
		change := namespace.Interrupted{Path: r.From, Detail: fmt.Sprint("the rename to ", r.To)}
		if err := e.PutInterrupted(ctx, change); err != nil {
			return err
		}

		r.Stopped = true
		if err := e.BeginRename(ctx, nil, r); err != nil {
			return err
		}
	}
	return nil
}
