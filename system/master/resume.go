package master

import (
	"context"
	"encoding/json"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

var stateResumed = host.NewProbe("a new leader resumes an under-store change")

// A leader that fails between changing the under store and logging the change leaves the store
// ahead of the namespace. Waiting for the client's retry is not enough, because other clients could
// meanwhile rename a half-removed directory or overwrite the target of a rename. So an intent
// carries a redo record for as long as its path lock is held. The next leader reacquires the lock
// before it serves requests, and finishes the mutation.

// redoRecord is what a new leader needs to finish a mutation. It is stored as JSON.
type plan struct {
	Identity  dfs.Identity
	Paths     []dfs.Path // the locked paths
	Operation []byte     // an encoded proto.Operation
	Began     time.Time
}

// redoRecordOf encodes the redo record of r. The leader's own requests have none.
func (l *leadership) planOf(r *namespace.Request) ([]byte, error) {
	if r.Operation == nil {
		return nil, nil
	}
	op, err := r.Operation.MarshalVT()
	if err != nil {
		return nil, err
	}
	return json.Marshal(plan{Identity: r.Identity, Paths: r.Lock.Paths(), Operation: op, Began: l.m.h.Now().UTC()})
}

// resumeIntents resumes each intent with a current redo record, and leaves the others to their
// clients' retries.
func (l *leadership) resumeIntents(ctx context.Context) error {
	planned, err := l.m.machine.ResumableIntents()
	for _, intent := range planned {
		r := namespace.Request{Superuser: l.m.cfg.Superuser, Session: intent.Session, Sequence: intent.Sequence}
		if !l.resume(r, intent.RedoRecord) {
			l.e.SuspendIntent(ctx, r)
		}
	}
	return err
}

// current reports whether p may still be executed. After a long outage, other programs may have
// changed the store. A record from a backup was executed long ago, and repeating a removal could
// delete newer data.
func (l *leadership) current(p plan) bool {
	return l.since.Sub(p.Began) < slowLimit && (!l.m.journal.Status().Restored || p.Began.After(l.m.started))
}

// resume restarts a mutation in a goroutine and reports whether it did. It does not wait for the
// path lock: all redo records held theirs at the same time, so they cannot conflict.
func (l *leadership) resume(r namespace.Request, logged []byte) bool {
	p, op := plan{}, &proto.Operation{}
	if json.Unmarshal(logged, &p) != nil || op.UnmarshalVT(p.Operation) != nil || !l.current(p) {
		return false
	}
	atOnce, cancel := l.m.h.WithCancel(l.ctx)
	cancel()
	claim, err := l.e.LockPaths(atOnce, p.Paths...)
	if err != nil {
		return false
	}
	stateResumed.Reached(l.m.h)
	r.Identity, r.Lock = p.Identity, claim
	run, _ := l.enter(r)
	l.task("resume-intent", func() {
		ctx, cancel := l.m.h.WithTimeout(l.ctx, slowLimitOf(op))
		defer cancel()
		res := l.attempt(ctx, r, op)
		l.release(r)
		l.leave(r, run, res)
	})
	return true
}

// unlock releases r's path lock. It first clears the redo record of a failed mutation, unless the
// epoch has ended and the next leader needs it.
func (l *leadership) release(r namespace.Request) {
	if l.ctx.Err() == nil {
		l.e.SuspendIntent(l.ctx, r)
	}
	r.Lock.Unlock()
}
