package ops

import (
	"context"
	"encoding/json"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/understore"
	"github.com/forebay/forebay/system/proto"
)

var probeResumed = host.NewProbe("a new leader resumes an under-store change")

// A leader that fails between changing the under store and logging the change leaves the store
// ahead of the namespace. Waiting for the client's retry is not enough, because other clients could
// meanwhile rename a half-removed directory or overwrite the target of a rename. So an intent
// carries a redo record for as long as its path lock is held. The next leader reacquires the lock
// before it serves requests, and finishes the mutation.

// redoRecord is what a new leader needs to finish a mutation. It is stored as JSON.
type redoRecord struct {
	Identity  dfs.Identity
	Paths     []dfs.Path // the locked paths
	Operation []byte     // an encoded proto.Operation
	Began     time.Time
}

// redoRecordOf encodes the redo record of r. The leader's own requests have none.
func (c *call) redoRecordOf(r *namespace.Request) ([]byte, error) {
	if r.Operation == nil {
		return nil, nil
	}
	op, err := r.Operation.MarshalVT()
	if err != nil {
		return nil, err
	}
	return json.Marshal(redoRecord{
		Identity: r.Identity, Paths: r.Lock.Paths(), Operation: op, Began: c.Host.Now().UTC(),
	})
}

// resumeIntents resumes each intent with a current redo record, and leaves the others to their
// clients' retries.
func (x *Executor) resumeIntents(ctx context.Context) error {
	planned, err := x.State.ResumableIntents()
	for _, intent := range planned {
		r := namespace.Request{Superuser: x.Superuser, Session: intent.Session, Sequence: intent.Sequence}
		if !x.resume(r, intent.RedoRecord) {
			x.Evaluator.SuspendIntent(ctx, r)
		}
	}
	return err
}

// current reports whether p may still be executed. After a long outage, other programs may have
// changed the store. A record from a backup was executed long ago, and repeating a removal could
// delete newer data.
func (x *Executor) current(p redoRecord) bool {
	return x.Began.Sub(p.Began) < understore.OperationTimeout && !x.FromBackup(p.Began)
}

// resume restarts a mutation in a goroutine and reports whether it did. It does not wait for the
// path lock: all redo records held theirs at the same time, so they cannot conflict.
func (x *Executor) resume(r namespace.Request, logged []byte) bool {
	p, op := redoRecord{}, &proto.Operation{}
	if json.Unmarshal(logged, &p) != nil || op.UnmarshalVT(p.Operation) != nil || !x.current(p) {
		return false
	}
	s := specOf(op)
	if s == nil {
		return false
	}
	atOnce, cancel := x.Host.WithCancel(x.Ctx)
	cancel()
	lock, err := x.Evaluator.LockPaths(atOnce, p.Paths...)
	if err != nil {
		return false
	}
	probeResumed.Reached(x.Host)
	r.Identity, r.Lock = p.Identity, lock
	run, _ := x.enter(r)
	x.Go("resume-intent", func() {
		ctx, cancel := x.Host.WithTimeout(x.Ctx, timeoutOf(op))
		defer cancel()
		res := x.attempt(ctx, r, s, op)
		x.background().unlock(r)
		x.leave(r, run, res)
	})
	return true
}

// unlock releases r's path lock. It first clears the redo record of a failed mutation, unless the
// epoch has ended and the next leader needs it.
func (c *call) unlock(r namespace.Request) {
	if c.Ctx.Err() == nil {
		c.Evaluator.SuspendIntent(c.Ctx, r)
	}
	r.Lock.Unlock()
}
