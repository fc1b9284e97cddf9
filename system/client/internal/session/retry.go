package session

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/tracing"
)

var buggifyLostResponse = host.NewBuggify("a master response is lost")

// Retrier paces the attempts of one operation. It is not safe for concurrent use.
type Retrier struct {
	c        *Conn
	deadline time.Time // zero if the context has its own
	attempts int
	// redirected is set if the last attempt followed a master's hint without a pause.
	redirected bool
	storeAway  time.Time // when an attempt first found the under store away; zero if none has
}

type timeoutKey struct{}

// WithOperationTimeout returns a context whose operations use d in place of Config.Timeout,
// except to wait for an under store that is away. It has no effect if ctx has a deadline.
func WithOperationTimeout(ctx context.Context, d time.Duration) context.Context {
	if _, has := ctx.Deadline(); has {
		return ctx
	}
	return context.WithValue(ctx, timeoutKey{}, d)
}

// timeout returns the timeout of an operation whose context has no deadline.
func (c *Conn) timeout(ctx context.Context) time.Duration {
	if d, ok := ctx.Value(timeoutKey{}).(time.Duration); ok {
		return d
	}
	return c.Config.Timeout
}

// WithDefaultTimeout applies Config.Timeout to ctx unless it has a deadline. Call it before any
// wait, so that queued callers time out together rather than one after another. With
// Conn.Hard it does nothing, and the timeout applies to the attempts instead.
func (c *Conn) WithDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has || c.Hard.Load() {
		return ctx, func() {}
	}
	return c.Host.WithTimeout(ctx, c.timeout(ctx))
}

// NewRetrier starts the retries of one operation.
func (c *Conn) NewRetrier(ctx context.Context) Retrier {
	r := Retrier{c: c}
	if _, bounded := ctx.Deadline(); !bounded {
		r.deadline = c.Host.Now().Add(c.timeout(ctx))
	}
	return r
}

// NewEndlessRetrier returns a Retrier that never expires, for work that lasts as long as the
// client.
func (c *Conn) NewEndlessRetrier() Retrier { return Retrier{c: c} }

// Expired reports whether Config.Timeout has passed for a context without a deadline. With
// Conn.Hard, the timeout starts again when an outage of the masters ends.
func (r *Retrier) Expired() bool {
	now := r.c.Host.Now()
	if r.deadline.IsZero() || !now.After(r.deadline) {
		return false
	}
	return !r.c.Hard.Load() || !r.c.masters.outage.since(now.Add(-r.c.Config.Timeout))
}

// Wait blocks until the next attempt at a worker may start. last is the error of the last attempt.
// Wait returns an error if ctx ends, the client closes or the Retrier expires.
func (r *Retrier) Wait(ctx context.Context, last error) error {
	r.attempts++
	if dfs.IsKind(last, dfs.StoreUnavailable) {
		return r.waitForStore(ctx, last)
	}

	if err := r.c.Host.Sleep(ctx, r.limit(rpc.RetryDelay(r.c.Host, r.attempts, last))); err != nil {
		return err
	}
	return r.ended(ctx)
}

// waitForStore is Wait after an attempt that has found the under store away. It returns
// DeadlineExceeded at once if there is no time for another attempt.
func (r *Retrier) waitForStore(ctx context.Context, last error) error {
	r.noteStoreAway(last)

	deadline, bounded := ctx.Deadline()
	if !bounded {
		deadline = r.deadline
	}
	if ctx.Value(timeoutKey{}) != nil && !r.c.Hard.Load() {
		deadline = r.storeAway.Add(r.c.Config.Timeout)
	}

	pause := rpc.RetryDelay(r.c.Host, r.attempts, last)
	waits := deadline.IsZero() || (r.c.Hard.Load() && !bounded)
	if !waits && r.c.Host.Now().Add(pause).After(deadline) {
		return context.DeadlineExceeded
	}

	if err := r.c.Host.Sleep(ctx, pause); err != nil {
		return err
	}
	r.noteStoreAway(last)
	return r.ended(ctx)
}

// noteStoreAway records that the operation waits for an under store. With Conn.Hard, its timeout
// starts again.
func (r *Retrier) noteStoreAway(cause error) {
	now := r.c.Host.Now()
	r.c.NoteStoreOutage(cause)
	if r.storeAway.IsZero() {
		r.storeAway = now
	}
	if r.c.Hard.Load() && !r.deadline.IsZero() {
		r.deadline = now.Add(r.c.Config.Timeout)
	}
}

// WaitForMaster is like Wait for the next attempt at a master. While no master serves this client,
// all of its operations share a small budget of attempts. They resume together as soon as one
// succeeds.
func (r *Retrier) WaitForMaster(ctx context.Context, last error) error {
	r.redirected = !r.redirected && rpc.LeaderHint(last) != ""
	if r.redirected {
		return r.ended(ctx)
	}

	served := r.c.masters.outage.current()
	if served == nil || dfs.RetryAfter(last) > 0 || dfs.IsKind(last, dfs.StoreUnavailable) {
		return r.Wait(ctx, last)
	}

	for {
		r.attempts++
		pause, cancel := r.c.Host.WithTimeout(ctx, r.limit(rpc.Backoff.Delay(r.c.Host, r.attempts)))
		_ = served.Wait(pause) // The checks below cover the reasons for an error.
		cancel()

		if err := r.ended(ctx); err != nil || served.IsSet() || r.c.masters.outage.budget.Allow(1) {
			return err
		}
	}
}

// limit shortens a pause so that it ends when the Retrier expires.
func (r *Retrier) limit(pause time.Duration) time.Duration {
	if r.deadline.IsZero() || r.c.Hard.Load() {
		return pause
	}
	return min(pause, r.deadline.Sub(r.c.Host.Now())+1)
}

// ended returns why there must be no further attempt, or nil.
func (r *Retrier) ended(ctx context.Context) error {
	if err := r.c.Err(ctx); err != nil {
		return err
	}
	if r.Expired() {
		return context.DeadlineExceeded
	}
	return nil
}

// Retryable reports whether an attempt that failed with err may succeed later or elsewhere. That
// includes DeadlineExceeded and Canceled, which may concern only the attempt.
func Retryable(err error) bool {
	kind := dfs.KindOf(err)
	return kind.Retryable() || kind == dfs.DeadlineExceeded || kind == dfs.Canceled
}

// mayHaveApplied reports whether an attempt that failed with err may have taken effect. That
// includes NotLeader, because the next leader may commit what the old one proposed.
func mayHaveApplied(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.SessionExpired, dfs.ResourceExhausted:
		return false
	}
	return true
}

// Execute executes operation at the leader, retrying until it gets a final response or times out.
// indeterminate reports whether a failed attempt may have taken effect. If the retries are cut
// short, the error is one of GaveUp, which tells callers that the outcome is unknown.
func (c *Conn) Execute(
	ctx context.Context, caller *rpc.Caller, operation *pb.Operation, route Route,
) (result *pb.Result, indeterminate bool, err error) {
	if tracing.Active(ctx) {
		var span tracing.Span
		ctx, span = tracing.Start(ctx, "client", rpc.OperationName(operation), "")
		defer func() { span.End(err) }()
	}

	ctx, cancel := c.WithDefaultTimeout(ctx)
	defer cancel()

	retry := c.NewRetrier(ctx)
	if cause := c.masters.outage.refuse(); cause != nil {
		if ended := retry.WaitForMaster(ctx, nil); ended != nil {
			return nil, false, GaveUp(ended, cause)
		}
	}

	var before error // the previous attempt's error
	for ; ; before = err {
		if before == nil && route == Unary && c.mayBatch(operation) {
			result, err = c.attemptBatched(ctx, caller, operation)
		} else {
			result, err = c.Attempt(ctx, caller, operation, route)
		}

		if err == nil || !Retryable(err) {
			return result, indeterminate, err
		}

		indeterminate = indeterminate || mayHaveApplied(err)
		if ended := c.Err(ctx); ended != nil {
			if dfs.KindOf(err) != dfs.KindOf(ended) {
				before = err
			}
			if before != nil {
				// Report the previous attempt's error, which says more than the cancellation does.
				err = GaveUp(ended, before)
			}
			return nil, indeterminate, err
		}

		if route == Batched && result != nil && dfs.IsKind(err, dfs.DeadlineExceeded) {
			// The operation waits for a slow under store, or its result did not fit into the batch.
			route = Unary
			continue
		}
		if result != nil && dfs.IsKind(err, dfs.DeadlineExceeded) { // Only an under store keeps a leader waiting.
			retry.noteStoreAway(err)
		}

		if ended := retry.WaitForMaster(ctx, err); ended != nil {
			return nil, indeterminate, GaveUp(ended, err)
		}
	}
}

// Err returns an error if ctx has ended or the client is closed.
func (c *Conn) Err(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.Context.Err() != nil {
		return context.Canceled
	}
	return nil
}

// Attempt sends operation once to the presumed leader. It switches to another master only after
// NotLeader or Unavailable. A timeout does not cause a switch, because it may be due to a slow
// under store.
func (c *Conn) Attempt(
	ctx context.Context, caller *rpc.Caller, operation *pb.Operation, route Route,
) (*pb.Result, error) {
	m, err := c.Leader()
	if err != nil {
		return nil, err
	}

	timeout := c.timeout(ctx)
	deadline, bounded := ctx.Deadline()
	if bounded {
		timeout = max(deadline.Sub(c.Host.Now()), 1)
	} else {
		// Let the master time out first, which tells a hung under store from a hung master.
		var cancel context.CancelFunc
		ctx, cancel = c.Host.WithTimeout(ctx, timeout+rpc.TimeoutMargin)
		defer cancel()
	}

	result, err := m.do(ctx, caller, operation, route, int64(timeout))
	switch kind := dfs.KindOf(err); {
	case result != nil && kind != dfs.NotLeader:
		c.masters.outage.end()
	case kind.Retryable(), kind == dfs.DeadlineExceeded && !bounded:
		c.masters.outage.begin(err)
	}

	if err == nil && buggifyLostResponse.Taken(c.Host) {
		result = nil
		err = dfs.Errorf(dfs.Unavailable, "call master", "", "simulated loss of the response")
	}

	switch {
	case dfs.IsKind(err, dfs.NotLeader), dfs.IsKind(err, dfs.Unavailable):
		c.MasterFailed(m.Address, err)
		err = AtAddress(err, m.Address)
	}
	return result, err
}

// Renames are normally sent in their own RPC, because an object store may have to copy the data.
// Most renames are fast, however, so a client with Coalescer.Linger set tries them in a batch
// first.
const (
	// batchedRenameTimeout is how long a rename may delay its batch. After that, the leader returns
	// DeadlineExceeded but continues the rename, and the client retries it unbatched.
	batchedRenameTimeout = 50 * time.Millisecond
	// How long renames stay unbatched after one has timed out in a batch.
	BatchedRenamePause = 10 * time.Second
)

// mayBatch reports whether a Unary operation should be tried in a batch first.
func (c *Conn) mayBatch(operation *pb.Operation) bool {
	if c.Config.Coalescer.Linger <= 0 || operation.GetRename() == nil {
		return false
	}
	since := time.Duration(c.Host.Now().UnixNano() - c.slowRename.Load())
	return since < 0 || since > BatchedRenamePause
}

// attemptBatched tries a rename in a batch, and pauses the batching of renames if it times out. The
// timeout is enforced by the leader rather than the client, because a request that the client
// abandoned could arrive after its retry.
func (c *Conn) attemptBatched(ctx context.Context, caller *rpc.Caller, operation *pb.Operation) (*pb.Result, error) {
	result, err := c.Attempt(ctx, caller, operation, Batched)
	if dfs.IsKind(err, dfs.DeadlineExceeded) {
		c.slowRename.Store(c.Host.Now().UnixNano())
	}
	return result, err
}

// AtAddress returns a copy of err with address as its path, unless it has a path.
func AtAddress(err error, address string) error {
	var e *dfs.Error
	if errors.As(err, &e) && e.Path == "" {
		named := *e
		named.Path = address
		return &named
	}
	return err
}

// GaveUp returns the error for an operation whose retries were cut short. The argument ended is the
// timeout or cancellation that stopped them, and last is the error of the last attempt. The result
// has the same kind as the first argument and quotes the second. After a wait for an under store
// has timed out, its kind is UnderStore.
func GaveUp(ended, last error) error {
	if e, _ := errors.AsType[*dfs.Error](last); dfs.IsKind(last, dfs.StoreUnavailable) &&
		dfs.IsKind(ended, dfs.DeadlineExceeded) {
		return &dfs.Error{Kind: dfs.UnderStore, Op: e.Op, Path: e.Path, Err: last,
			Detail: "gave up waiting for it: " + e.Detail}
	}

	return &dfs.Error{Kind: dfs.KindOf(ended), Op: "call master", Err: last,
		Detail: "gave up retrying; the last error was: " + last.Error()}
}

// JobCallTimeout is the usual timeout for one attempt of a call to the Jobs service.
const JobCallTimeout = 5 * time.Second

// CallJobs calls the leader's Jobs service, retrying until the call succeeds or times out. Each
// attempt is limited to attemptTimeout, so that a dead master is abandoned. call must be
// idempotent.
func CallJobs[T any](
	ctx context.Context, c *Conn, op string, attemptTimeout time.Duration,
	call func(context.Context, pb.JobsClient) (T, error),
) (T, error) {
	return CallLeader(ctx, c, op, attemptTimeout, func(ctx context.Context, conn grpc.ClientConnInterface) (T, error) {
		return call(ctx, pb.NewJobsClient(conn))
	})
}

// CallLeader is CallJobs for any service of the leader.
func CallLeader[T any](
	ctx context.Context, c *Conn, op string, attemptTimeout time.Duration,
	call func(context.Context, grpc.ClientConnInterface) (T, error),
) (T, error) {
	ctx, cancel := c.WithDefaultTimeout(ctx)
	defer cancel()

	retry := c.NewRetrier(ctx)
	for {
		answer, err := callLeaderOnce(ctx, c, attemptTimeout, call)
		if err == nil || !Retryable(err) {
			return answer, dfs.Wrap(err, op, "")
		}

		ended := c.Err(ctx)
		if ended == nil {
			ended = retry.WaitForMaster(ctx, err)
		}
		if ended != nil {
			return answer, dfs.Wrap(GaveUp(ended, err), op, "")
		}
	}
}

// callLeaderOnce makes one attempt at the presumed leader.
func callLeaderOnce[T any](
	ctx context.Context, c *Conn, attemptTimeout time.Duration,
	call func(context.Context, grpc.ClientConnInterface) (T, error),
) (answer T, err error) {
	m, err := c.Leader()
	if err != nil {
		return answer, err
	}

	conn, err := c.conns.Get(m.Address)
	if err != nil {
		return answer, err
	}

	bounded, cancel := c.Host.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	answer, err = call(bounded, conn)
	if err = rpc.FromStatus(err); err == nil {
		c.masters.outage.end()
		return answer, nil
	}

	silent := dfs.IsKind(err, dfs.DeadlineExceeded) && ctx.Err() == nil
	if silent || dfs.IsKind(err, dfs.NotLeader) || dfs.IsKind(err, dfs.Unavailable) {
		c.masters.outage.begin(err)
		c.MasterFailed(m.Address, err)
		err = AtAddress(err, m.Address)
	}
	return answer, err
}
