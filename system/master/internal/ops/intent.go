package ops

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

var probeResumed = host.NewProbe("a new leader resumes an under-store change")

// A leader that fails between changing the under store and logging the change leaves the store
// ahead of the namespace. Waiting for the client's retry is not enough, because other clients could
// meanwhile rename a half-removed directory. So the intent, which is logged before the store is
// changed, includes a redo record for as long as the mutation holds its path lock. The next leader
// reacquires the lock before it serves requests, and finishes the mutation. Renames have records of
// their own; see storeRename.

// redoRecord is what a new leader needs to finish a mutation. It is stored as JSON.
type redoRecord struct {
	Identity  dfs.Identity
	Paths     []dfs.Path // the locked paths
	Via       []dfs.Path `json:",omitempty"` // see Evaluator.LockVia
	Operation []byte     // an encoded proto.Operation
	Began     time.Time
}

// maxRedoBytes limits the operation in a redo record. A larger one is refused.
const maxRedoBytes = 512 << 10

// redoRecordOf encodes the redo record of r. The leader's own requests have none.
func (c *call) redoRecordOf(r *namespace.Request) ([]byte, error) {
	if r.Operation == nil {
		return nil, nil
	}

	logged := r.Operation
	if logged.GetCompleteFile().SizeVT() > maxRedoBytes/2 {
		logged = protobuf.CloneOf(logged)
		logged.GetCompleteFile().Blocks = nil // The workers report them to a new leader anyway.
	}
	if err := dfs.CheckSize("the operation", logged.SizeVT(), maxRedoBytes); err != nil {
		return nil, err
	}

	op, err := logged.MarshalVT()
	if err != nil {
		return nil, err
	}
	return json.Marshal(redoRecord{
		Identity: r.Identity, Paths: r.Lock.Paths(), Via: r.Lock.Via(), Operation: op, Began: c.Host.Now().UTC(),
	})
}

// decodeRedoRecord decodes a redo record and its operation, and reports whether they are valid.
func decodeRedoRecord(logged []byte) (record redoRecord, op *proto.Operation, ok bool) {
	op = &proto.Operation{}
	ok = json.Unmarshal(logged, &record) == nil && op.UnmarshalVT(record.Operation) == nil && len(record.Paths) > 0
	return record, op, ok
}

// resumeIntents finishes the mutations that an earlier leader left incomplete. A mutation whose
// redo record is too old or unusable is left to its client's retry.
func (x *Executor) resumeIntents(ctx context.Context) error {
	planned, err := x.State.ResumableIntents()
	if err != nil {
		return err
	}

	for _, intent := range planned {
		r := namespace.Request{Superuser: x.Superuser, Session: intent.Session, Sequence: intent.Sequence}
		if x.resume(r, intent.RedoRecord) {
			continue
		}
		if err := StopIntent(ctx, x.Evaluator, intent, x.Superuser); err != nil {
			return err
		}
	}
	return nil
}

// current reports whether the redo record p is recent enough to execute. After a long outage, other
// programs may have changed the under store.
func (x *Executor) current(p redoRecord) bool {
	return x.Began.Sub(p.Began) < understore.OperationTimeout
}

// resume restarts the mutation in a redo record in a goroutine if the record is current, and
// reports whether it did. It does not wait for the path lock, because the old leader held the locks
// of all redo records at the same time, so they cannot conflict.
func (x *Executor) resume(r namespace.Request, logged []byte) bool {
	p, op, ok := decodeRedoRecord(logged)
	if !ok || !x.current(p) {
		return false
	}

	s := specOf(op)
	if s == nil {
		return false
	}

	atOnce, cancel := x.Host.WithCancel(x.Ctx)
	cancel()

	var lock *namespace.PathLock
	var err error
	if op.GetCompleteFile() != nil {
		lock, err = x.Evaluator.LockForCommit(atOnce, p.Paths[0])
	} else {
		lock, err = x.Evaluator.LockVia(atOnce, p.Via, p.Paths...)
	}

	if err != nil {
		return false
	}

	r.Identity, r.Lock = p.Identity, lock
	probeResumed.Reached(x.Host)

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

// StopIntent keeps leaders from executing the redo record of an intent. The change may have been
// applied nevertheless, which a sync finds out. The caller serves no requests yet. superuser is as
// in namespace.Request.
func StopIntent(ctx context.Context, e *namespace.Evaluator, intent namespace.Intent, superuser string) error {
	record, op, ok := decodeRedoRecord(intent.RedoRecord)
	r := namespace.Request{
		Identity: record.Identity, Superuser: superuser, Session: intent.Session, Sequence: intent.Sequence,
	}

	if ok && op.GetCompleteFile() != nil {
		lock, err := e.LockForCommit(ctx, record.Paths[0])
		if err != nil {
			return err
		}
		defer lock.Unlock()

		r.Lock, r.HasIntent = lock, true
		if err := reconcileWrite(ctx, e, r, op.GetCompleteFile(), record); err != nil {
			return err
		}
	}

	e.SuspendIntent(ctx, r)
	return ctx.Err()
}

// reconcileWrite keeps the object of a write private, in case it was committed. Unlike
// noteUnconfirmed, it does not let an unpersisted file replace that object, which may by now be
// another program's.
func reconcileWrite(
	ctx context.Context, e *namespace.Evaluator, r namespace.Request, op *proto.CompleteFile, record redoRecord,
) error {
	p := record.Paths[0]
	plan, _ := e.CheckComplete(r, p, op) // A refusal does not undo the commit.
	if plan.File == nil || (plan.Replaced != nil && namespace.MayBeInStore(plan.Replaced)) {
		return nil
	}
	return e.ExpectObject(ctx, r.Lock, p, plan.File, op.Length, record.Began)
}

// unlock releases r's path lock. If the mutation failed, unlock first clears its redo record, so
// that a later leader does not resume it. The record is kept if the epoch has ended, because the
// next leader must then finish the mutation.
func (c *call) unlock(r namespace.Request) {
	if c.Ctx.Err() == nil {
		c.Evaluator.SuspendIntent(c.Ctx, r)
	}
	r.Lock.Unlock()
}

// DescribeIntent returns the first path of the mutation in a redo record, and what it does.
func DescribeIntent(logged []byte) namespace.Interrupted {
	record, op, ok := decodeRedoRecord(logged)
	if !ok {
		return namespace.Interrupted{Path: dfs.Root, Detail: "an unknown operation"}
	}

	detail := fmt.Sprintf("%s of %v by %s", rpc.OperationName(op), record.Paths, record.Identity.User)
	return namespace.Interrupted{Path: record.Paths[0], Detail: detail}
}
