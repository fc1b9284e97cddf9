package rpc

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	pb "github.com/forebay/forebay/system/proto"
)

const (
	// congestedDelay is the wait for admission above which a master counts as overloaded.
	congestedDelay = 100 * time.Millisecond
	// The window of a pacer starts at initialWindow, and stays between 1 and maxWindow.
	initialWindow = 16
	maxWindow     = 4096
	// A call leaves the window after minSlotDuration plus twice the master's queueing delay. It is
	// then waiting for something else, such as an under store.
	minSlotDuration = time.Second
	// pacerTick is how often a pacer with waiting calls looks for such calls.
	pacerTick = 250 * time.Millisecond
	// slowProbe is the round-trip time above which a probe shows an overload, on any network.
	slowProbe = 500 * time.Millisecond
)

// pacer limits the unary calls that a client has at one master, as TCP's congestion window does.
// The window grows while calls have to wait for it, and halves when the master reports a long wait
// for admission. The excess of an overload therefore waits in the clients, where it costs the
// master nothing. It is safe for concurrent use.
type pacer struct {
	h host.Host
	// probe waits until the master answers a probe. It returns an error if the master is down,
	// hangs or no longer leads.
	probe func() error

	mu       sync.Mutex
	window   int
	delay    time.Duration // the wait for admission that the master last reported
	reported time.Time     // when it did
	resumeAt time.Time     // no call starts before this time, because the master has refused one
	running  list.List     // of *windowSlot, oldest first
	waiting  list.List     // of *windowSlot, oldest first
	ticking  bool
}

// windowSlot is the permission to make one call.
type windowSlot struct {
	deadline time.Time // of the caller; zero if there is none
	ready    host.Event

	// Guarded by pacer.mu.
	in      *list.List // pacer.waiting, pacer.running or nil
	element *list.Element
	granted time.Time
	err     error // why the call was dropped instead
}

func newPacer(h host.Host, probe func() error) *pacer {
	return &pacer{h: h, probe: probe, window: initialWindow}
}

// moveTo moves c to the end of a list, or removes it from its list if to is nil.
func (c *windowSlot) moveTo(to *list.List) {
	if c.in != nil {
		c.in.Remove(c.element)
	}
	c.in = to
	if to != nil {
		c.element = to.PushBack(c)
	}
}

// acquire blocks until a call may start. The caller must then release the slot. If the call
// would probably time out in the master's queue, acquire returns ResourceExhausted instead. It also
// returns the error of failWaiting.
func (p *pacer) acquire(ctx context.Context) (*windowSlot, error) {
	c := new(windowSlot)
	c.deadline, _ = ctx.Deadline()

	p.mu.Lock()
	if p.waiting.Len() == 0 && p.openLocked() {
		c.granted = p.h.Now()
		c.moveTo(&p.running)
		p.mu.Unlock()
		return c, nil
	}

	c.ready = p.h.NewEvent()
	c.moveTo(&p.waiting)
	if !p.ticking {
		p.ticking = true
		p.h.Go("metadata-pace", p.tick)
	}
	p.mu.Unlock()

	if err := c.ready.Wait(ctx); err != nil {
		p.release(c)
		return nil, FromStatus(err)
	}

	if c.err != nil {
		return nil, c.err
	}
	return c, nil
}

// failWaiting fails the calls that have not started, because the master cannot serve them. Their
// callers can then try another master, without first waiting for this one in turn.
func (p *pacer) failWaiting(err error) {
	var failed []*windowSlot
	p.mu.Lock()
	for p.waiting.Len() > 0 {
		c := p.waiting.Front().Value.(*windowSlot)
		c.err = err
		c.moveTo(nil)
		failed = append(failed, c)
	}
	p.mu.Unlock()

	for _, c := range failed {
		c.ready.Set()
	}
}

// openLocked reports whether another call may start.
func (p *pacer) openLocked() bool { return p.running.Len() < p.window && p.pauseLocked() == 0 }

// pause returns for how much longer the client must send nothing.
func (p *pacer) pause() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pauseLocked()
}

func (p *pacer) pauseLocked() time.Duration {
	if p.resumeAt.IsZero() {
		return 0
	}

	left := p.resumeAt.Sub(p.h.Now())
	if left <= 0 || left > 2*maxRetryAfter { // In the second case, the clock was set back.
		p.resumeAt = time.Time{}
		return 0
	}
	return left
}

// congested reports whether the master is overloaded.
func (p *pacer) congested() bool { return p.queueDelay() > congestedDelay }

func (p *pacer) release(c *windowSlot) {
	p.mu.Lock()
	c.moveTo(nil)
	p.grantAndUnlock()
}

// observe adjusts the window to a response.
func (p *pacer) observe(response *pb.ResultBatch) {
	delay := time.Duration(max(response.QueueDelayNs, response.Error.GetRetryAfterNs()))
	p.mu.Lock()
	defer p.mu.Unlock()

	p.delay = min(delay, maxRetryAfter)
	p.reported = p.h.Now()
	if response.Error.GetRetryAfterNs() > 0 { // Otherwise the next call would be refused at once too.
		p.resumeAt = p.reported.Add(p.delay + time.Duration(p.h.Rand().Int64N(int64(p.delay))))
	}
	if delay > congestedDelay {
		p.window = max(min(p.window, p.running.Len())/2, 1)
	} else if p.waiting.Len() > 0 || p.window < initialWindow {
		p.window = min(p.window+1, maxWindow)
	}
}

// queueDelay returns the wait for admission that a call should expect.
func (p *pacer) queueDelay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queueDelayLocked(p.h.Now())
}

func (p *pacer) queueDelayLocked(now time.Time) time.Duration {
	if p.delay == 0 || now.Sub(p.reported).Abs() > 2*maxRetryAfter {
		return 0
	}
	return p.delay
}

// grantAndUnlock lets waiting calls start as far as the window allows, and unlocks p.mu.
func (p *pacer) grantAndUnlock() {
	var woken []*windowSlot
	for p.waiting.Len() > 0 && p.openLocked() {
		now := p.h.Now()
		c := p.waiting.Front().Value.(*windowSlot)
		woken = append(woken, c)

		// In a queue that is never empty, each call would otherwise start just before its deadline.
		delay := p.queueDelayLocked(now)
		if delay > congestedDelay && !c.deadline.IsZero() && c.deadline.Sub(now) < 2*delay {
			c.err = errOverloaded(delay)
			c.moveTo(nil)
			continue
		}
		c.granted = now
		c.moveTo(&p.running)
	}
	p.mu.Unlock()

	for _, c := range woken {
		c.ready.Set()
	}
}

func errOverloaded(delay time.Duration) error {
	err := dfs.Errorf(dfs.ResourceExhausted, "call master", "",
		"it is overloaded, and would not answer in time: send fewer requests, or allow more time")
	err.RetryAfter = delay
	return err
}

// overdueLocked reports whether more time has passed since the given time than the master's
// queueing delay explains.
func (p *pacer) overdueLocked(since time.Time) bool {
	now := p.h.Now()
	return now.Sub(since).Abs() >= minSlotDuration+2*p.queueDelayLocked(now)
}

// slowCallLocked returns the oldest call in the window if it is overdue, and otherwise nil.
func (p *pacer) slowCallLocked() *windowSlot {
	if p.running.Len() == 0 {
		return nil
	}
	if oldest := p.running.Front().Value.(*windowSlot); p.overdueLocked(oldest.granted) {
		return oldest
	}
	return nil
}

// silent reports whether a call is slow and no recent response shows why.
func (p *pacer) silent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slowCallLocked() != nil && p.overdueLocked(p.reported)
}

// probeIfSilent tells a slow under store from a master that is too busy to report its delay. To
// widen the window for the latter would add to its load. It returns the error of p.probe.
func (p *pacer) probeIfSilent() error {
	if !p.silent() {
		return nil
	}

	began := p.h.Now()
	if err := p.probe(); err != nil {
		return err
	}

	now := p.h.Now()
	if took := now.Sub(began); took > slowProbe {
		p.observe(&pb.ResultBatch{QueueDelayNs: int64(took)})
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	// A probe bypasses the admission queue. A quick one therefore ends a known delay only once the
	// master would have admitted or refused the calls.
	if now.Sub(p.reported).Abs() > overload.MaxDelay {
		p.delay = 0
	}
	return nil
}

// expireSlowCalls takes slow calls out of the window. Unless the master is overloaded, it also
// widens the window, so that a burst of slow calls delays others only briefly.
func (p *pacer) expireSlowCalls() {
	p.mu.Lock()
	defer p.mu.Unlock()

	congested := p.queueDelayLocked(p.h.Now()) > congestedDelay
	for c := p.slowCallLocked(); c != nil; c = p.slowCallLocked() {
		c.moveTo(nil)
		if !congested {
			p.window = min(p.window+3, maxWindow)
		}
	}
}

// tick keeps the queue moving for as long as calls wait.
func (p *pacer) tick() {
	for waiting := true; waiting; {
		_ = p.h.Sleep(context.Background(), pacerTick) // The context never ends.
		if err := p.probeIfSilent(); err != nil {
			p.failWaiting(err)
		} else {
			p.expireSlowCalls()
		}

		p.mu.Lock()
		waiting = p.waiting.Len() > 0
		p.ticking = waiting
		p.grantAndUnlock()
	}
}
