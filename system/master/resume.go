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

var stateResumed = host.NewProbe("a leader finishes a change of the under store that another has begun")

// A leader that goes between the store's step of a mutation and the namespace's leaves the store ahead. To wait for the client's retry is not
// enough: others may come first, and would rename a directory whose files are half removed, or write over the target of a rename. So an intent
// carries its plan for as long as its claim is held (INV-3 of namespace/intent.go), and the next leader takes the claim again before it
// serves anybody, and does the rest. The retry joins that run, or finds its answer.

// plan is what another leader needs to finish a mutation. Persistent, as JSON.
type plan struct {
	Identity  dfs.Identity
	Paths     []dfs.Path // that are claimed
	Operation []byte     // a proto.Operation
	Began     time.Time
}

// planOf is empty for the leader's own requests, and in a cluster of an older version: one of its leaders would let others change the
// paths and leave the plan for its successor to carry out.
func (l *leadership) planOf(r *namespace.Request) ([]byte, error) {
	if r.Operation == nil {
		return nil, nil
	}
	op, err := r.Operation.MarshalVT()
	if err != nil {
		return nil, err
	}
	return json.Marshal(plan{Identity: r.Identity, Paths: r.Claim.Paths(), Operation: op, Began: l.m.h.Now().UTC()})
}

// resumeIntents starts a run for each plan that is still current, and leaves the other intents to their clients.
func (l *leadership) resumeIntents(ctx context.Context) error {
	planned, err := l.m.machine.Planned()
	for _, intent := range planned {
		r := namespace.Request{Superuser: l.m.cfg.Superuser, Session: intent.Session, Sequence: intent.Sequence}
		if !l.resume(r, intent.Plan) {
			l.e.SuspendIntent(ctx, r)
		}
	}
	return err
}

// current tells whether the store can be taken to be as the plan left it. After a long outage others have used it; and a plan that
// comes from a backup was carried out long ago, so that a second removal would take what was written since.
func (l *leadership) current(p plan) bool {
	return l.since.Sub(p.Began) < slowLimit && (!l.m.journal.Status().Restored || p.Began.After(l.m.started))
}

// resume never waits, since nobody is served meanwhile; nor does it have to, as all plans had their claims at the same time.
func (l *leadership) resume(r namespace.Request, logged []byte) bool {
	p, op := plan{}, &proto.Operation{}
	if json.Unmarshal(logged, &p) != nil || op.UnmarshalVT(p.Operation) != nil || !l.current(p) {
		return false
	}
	atOnce, cancel := l.m.h.WithCancel(l.ctx)
	cancel()
	claim, err := l.e.Claim(atOnce, p.Paths...)
	if err != nil {
		return false
	}
	stateResumed.Reached(l.m.h)
	r.Identity, r.Claim = p.Identity, claim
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

// release gives r's claim back. A mutation that has failed loses its plan first, unless it was this leadership's end that cut it off.
func (l *leadership) release(r namespace.Request) {
	if l.ctx.Err() == nil {
		l.e.SuspendIntent(l.ctx, r)
	}
	r.Claim.Release()
}
