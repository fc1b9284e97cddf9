package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
)

// The budget of attempts during an outage. It is the same however many operations wait, so the load
// of a fleet on masters that are starting depends only on the number of clients.
const (
	budgetBurst     = 16
	budgetPerSecond = 1
)

// outage tracks whether any master serves a client. It is safe for concurrent use.
type outage struct {
	h      host.Host
	budget *flow.Limiter

	mu     sync.Mutex
	served host.Event // set when the current outage ends; nil if there is none
	began  time.Time
	cause  error     // why the last attempt failed
	ended  time.Time // when the last outage ended

	probing atomic.Bool // a goroutine of Conn.Outage is running
}

func newOutage(h host.Host) *outage {
	return &outage{h: h, budget: flow.NewLimiter(h, budgetPerSecond, budgetBurst)}
}

// begin records that an attempt has found no master that serves it.
func (o *outage) begin(cause error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cause = cause
	if o.served == nil {
		o.served = o.h.NewEvent()
		o.began = o.h.Now()
	}
}

// end records that a leader has responded.
func (o *outage) end() {
	o.mu.Lock()
	served := o.served
	if served != nil {
		o.served = nil
		o.ended = o.h.Now()
	}
	o.mu.Unlock()

	if served != nil {
		o.budget.Refund(budgetBurst)
		served.Set()
	}
}

// current returns an event that is set when the outage ends, or nil if there is no outage.
func (o *outage) current() host.Event {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.served
}

// refuse charges the first attempt of an operation to the budget during an outage. If the budget is
// empty, it returns the cause of the outage, and the operation must wait.
func (o *outage) refuse() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.served == nil || o.budget.Allow(1) {
		return nil
	}
	return o.cause
}

// since reports whether there was an outage at any time since t.
func (o *outage) since(t time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.served != nil || o.ended.After(t)
}

// Outage returns for how long no master has served this client, and the latest error. The error is
// nil if there is no outage. Otherwise the client keeps trying in the background, so the caller
// learns of the end of the outage without sending requests.
func (c *Conn) Outage() (time.Duration, error) {
	o := c.masters.outage
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.served == nil {
		return 0, nil
	}

	if o.probing.CompareAndSwap(false, true) {
		c.Host.Go("await-masters", func() {
			defer o.probing.Store(false)
			_ = c.CheckMasters(c.Context) // If it times out, the next call starts another.
		})
	}
	return c.Host.Now().Sub(o.began).Abs(), o.cause
}

// CheckMasters sends a request that needs no under store, and so finds out whether there is an
// outage. It returns an error if no leader has responded when ctx ends.
func (c *Conn) CheckMasters(ctx context.Context) error {
	root := &pb.GetStatus{Path: "/", SyncOverride: true, SyncInterval: int64(dfs.SyncNever)}
	_, _, err := c.Execute(ctx, c.OwnCaller, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: root}}, Batched)
	if dfs.IsKind(err, dfs.DeadlineExceeded) {
		c.masters.outage.begin(err)
		return err
	}

	if err != nil && c.Err(ctx) != nil {
		return err
	}

	c.masters.outage.end()
	return nil
}

// storeOutage records that an operation has waited for an under store.
type storeOutage struct {
	cause error
	at    time.Time
}

// NoteStoreOutage records that an operation waits for an under store.
func (c *Conn) NoteStoreOutage(cause error) { c.storeOutage.Store(&storeOutage{cause, c.Host.Now()}) }

// StoreOutage returns why an operation has lately waited for an under store, or nil.
func (c *Conn) StoreOutage() error {
	if o := c.storeOutage.Load(); o != nil && c.Host.Now().Sub(o.at).Abs() < 2*c.Config.Timeout {
		return o.cause
	}
	return nil
}
