// Package leadership provides what all components of a leading master share: the state machine, the
// evaluator, the read index, and a lifetime that ends when the master stops leading.
package leadership

import (
	"context"
	"log/slog"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Epoch is one uninterrupted period in which a master leads with one Evaluator. A Raft term can
// contain several, because a rejected journal entry also ends an epoch. All leader state that is
// not in the journal belongs to an epoch and starts empty in the next. The fields are immutable.
type Epoch struct {
	Host      host.Host
	Log       *slog.Logger
	State     *namespace.StateMachine
	Evaluator *namespace.Evaluator
	ReadIndex *ReadIndex
	Superuser string
	Began     time.Time
	// Ctx is canceled when the leadership epoch ends.
	Ctx context.Context
	// Goroutines runs the leadership epoch's background goroutines, and must not limit their
	// number. The master waits for them before it closes the inode store.
	Goroutines *host.Group
	// NotLeader returns the error for an operation that arrives after the epoch has ended.
	NotLeader func(op string) *dfs.Error
}

// Go runs f in a new goroutine, which should return soon after Ctx is canceled.
func (e *Epoch) Go(name string, f func()) {
	if err := e.Goroutines.Go(e.Ctx, name, func() error { f(); return nil }); err != nil {
		panic(err) // Only a group with a limit can fail.
	}
}

// Barrier waits until everything evaluated so far is applied, and then confirms leadership. An
// error from the evaluator may depend on uncommitted proposals, and must not be returned to a
// client before a Barrier.
func (e *Epoch) Barrier(ctx context.Context) error {
	if err := e.Evaluator.AwaitApplied(ctx); err != nil {
		return err
	}
	return e.ReadIndex.Wait(ctx)
}

// RequestFor returns a request without a session, for checking the given user's permissions.
func (e *Epoch) RequestFor(who *proto.Identity) *namespace.Request {
	return &namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: e.Superuser}
}

// Authorize returns the inode at p if the requester has the given permissions on it.
func (e *Epoch) Authorize(who *namespace.Request, want uint32, op string, p dfs.Path) (n *inodestore.Inode, err error) {
	err = e.State.View(func(r inodestore.Reader) error {
		n, err = e.State.Status(r, who, p)
		if err != nil {
			return err
		}
		return namespace.CheckAccess(who, n, want, op, p)
	})
	return n, err
}

// Every calls f periodically in its own goroutine until the leadership epoch ends. A slow call
// delays the next one.
func (e *Epoch) Every(name string, interval time.Duration, f func()) {
	e.Go(name, func() {
		ticker := host.NewTicker(e.Host, interval)
		for ticker.Wait(e.Ctx) == nil {
			f()
		}
	})
}

// maxPause is the longest time for which Pause sleeps.
const maxPause = 20 * time.Millisecond

// Pause is called between the steps of long background work. It sleeps for a quarter of the time
// that the step that started at began has taken, so that waiting clients get the CPU and the locks.
func (e *Epoch) Pause(began time.Time) {
	_ = e.Host.Sleep(e.Ctx, min(e.Host.Now().Sub(began)/4, maxPause)) // The next step notices the epoch's end.
}

// SystemRequest returns a superuser request without a session, for the leader's own mutations.
func (e *Epoch) SystemRequest() namespace.Request {
	return namespace.Request{Identity: dfs.Identity{User: e.Superuser}, Superuser: e.Superuser}
}

// DeferredRequest returns the request for work that the leader does on behalf of requester, which
// is an Inode.Writer. It has the rights that this user has now.
func (e *Epoch) DeferredRequest(requester string) (r namespace.Request, err error) {
	r = e.SystemRequest()
	if requester != "" {
		r.Identity, err = e.State.CurrentIdentity(namespace.DecodeRequester(requester), e.Superuser)
	}
	return r, err
}
