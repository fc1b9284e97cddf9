package overload

import (
	"container/heap"
	"container/list"
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

const (
	// targetDelay is how long a runnable goroutine should wait for a core. Work that bypasses the
	// gate, such as Raft's, waits about this long at each step.
	targetDelay = 10 * time.Millisecond
	// minLimit and maxLimit bound the number of slots.
	minLimit = 32
	maxLimit = 4096
	// A request loses its slot after one to two slotPeriods. It is then waiting for something other
	// than a core, and must not keep others out.
	slotPeriod = 50 * time.Millisecond

	// MaxDelay is the expected wait in a user's queue beyond which the user's requests are refused.
	MaxDelay = 5 * time.Second
	// ratePeriod is the time over which the speed of a queue is measured.
	ratePeriod = 500 * time.Millisecond
	// overloadedDelay is the wait beyond which the overload is reported as a problem.
	overloadedDelay = time.Second
	// maxQueuedCost bounds the memory of waiting requests. Once it is reached, only users with
	// nothing in the queue may add to it, up to twice the bound.
	maxQueuedCost = 1 << 17
	// backgroundWeight multiplies the cost of background requests, which together get a quarter of
	// one user's share. They are not starved, so that jobs make progress.
	backgroundWeight = 4
)

var (
	probeQueued  = host.NewProbe("a request waits for admission")
	buggifySlots = host.NewBuggify("a server admits one request at a time")
)

// Request describes a request to a Gate.
type Request struct {
	User       string // the authenticated user, whose requests share one queue
	Background bool   // no user waits for the request; all such requests share one queue
	Cost       int    // in units of a small request; at least 1 is assumed
}

// Stats describes the state of a Gate.
type Stats struct {
	Waiting int
	Delay   time.Duration // the wait of the oldest request in any queue
	Refused int64         // since the gate was created
}

// Gate is the admission control of one server. It is safe for concurrent use.
//
// A request takes a slot, or waits for one. The gate measures how long each request that it wakes
// then waits for a core, and adjusts the number of slots to keep that near targetDelay. So the
// backlog stays in the gate's queues, which it serves by self-clocked fair queueing (Golestani,
// INFOCOM 1994).
//
// The gate delays requests before it refuses any. A refusal costs about as much as an answer and
// invites a retry, while a waiting client sends nothing.
type Gate struct {
	h host.Host

	mu    sync.Mutex
	limit int
	// held counts the slots that were taken in the current and the previous period, at the index
	// period%2.
	held        [2]int
	period      uint64
	periodBegan time.Time
	expiring    bool // expireSlots is running

	queues      map[queueKey]*queue // only those with waiters
	order       queueHeap
	virtualTime int64 // queue.finish of the last request that was admitted from a queue
	waiting     int
	queuedCost  int
	refused     int64
}

type queueKey struct {
	user       string
	background bool
}

// queue holds the waiters of one user, oldest first.
type queue struct {
	key     queueKey
	waiters list.List
	finish  int64 // the virtual time at which the first waiter is due
	index   int   // in Gate.order
	cost    int   // of all waiters

	// served is the cost that was admitted after the time since. rate is the cost per second in the
	// measurement before that, or 0 if there was none.
	served int
	since  time.Time
	rate   float64
}

// expectedDelay returns how long a request that joins q now will probably wait.
func (q *queue) expectedDelay(now time.Time) time.Duration {
	if elapsed := now.Sub(q.since).Abs(); elapsed >= ratePeriod {
		q.rate = float64(max(q.served, minLimit)) / elapsed.Seconds() // Even a stalled server resumes.
		q.served, q.since = 0, now
	}

	delay := now.Sub(q.first().arrived)
	if q.rate > 0 {
		delay = max(delay, time.Duration(float64(q.cost)/q.rate*float64(time.Second)))
	}
	return delay
}

type waiter struct {
	cost     int
	arrived  time.Time
	admitted host.Event

	queue   *queue // nil once the waiter has a slot
	element *list.Element
	period  uint64        // of its slot
	woken   time.Time     // when it got the slot
	behind  time.Duration // the expected wait of a request that arrived then
}

// NewGate returns an open gate. It starts a goroutine only while requests wait.
func NewGate(h host.Host) *Gate {
	return &Gate{h: h, limit: minLimit, queues: map[queueKey]*queue{}}
}

// Slot is the admission of one request. The zero Slot belongs to no gate.
type Slot struct {
	Delay time.Duration // how long the request waited, or the user's next one will if that is longer

	gate   *Gate
	period uint64
}

// Enter blocks until r may run. The caller must then release the slot. Enter returns ctx.Err() if
// ctx ends first, and ResourceExhausted with a RetryAfter if the user's queue is too long.
func (g *Gate) Enter(ctx context.Context, r Request) (Slot, error) {
	now := g.h.Now()
	g.mu.Lock()
	g.advanceLocked(now)
	limit := g.limit
	if buggifySlots.Taken(g.h) {
		limit = 1
	}
	if g.waiting == 0 && g.heldLocked() < limit {
		defer g.mu.Unlock()
		return Slot{gate: g, period: g.takeLocked()}, nil
	}

	w, err := g.enqueueLocked(r, now)
	g.mu.Unlock()
	if err != nil {
		return Slot{}, err
	}

	probeQueued.Reached(g.h)
	if err := w.admitted.Wait(ctx); err != nil {
		g.abandon(w)
		return Slot{}, err
	}

	// Go runs a woken goroutine next. Yield, so that the measurement sees the whole run queue, and
	// work that bypasses the gate goes first.
	runtime.Gosched()
	now = g.h.Now()
	g.adapt(now.Sub(w.woken))
	return Slot{Delay: max(now.Sub(w.arrived), w.behind, 0), gate: g, period: w.period}, nil
}

// Release returns the slot. It must be called once.
func (s Slot) Release() {
	g := s.gate
	if g == nil {
		return
	}

	g.mu.Lock()
	if g.period-s.period < 2 { // An older slot has expired.
		g.held[s.period%2]--
	}
	if g.waiting == 0 && g.limit > minLimit+2*g.heldLocked() {
		g.limit-- // A limit that is far from binding would admit too much of the next burst.
	}
	g.admitAndUnlock()
}

func (g *Gate) heldLocked() int { return g.held[0] + g.held[1] }

// takeLocked takes a slot and returns its period.
func (g *Gate) takeLocked() uint64 {
	g.held[g.period%2]++
	return g.period
}

// advanceLocked starts a new period if it is time, which expires the slots of the one before last.
func (g *Gate) advanceLocked(now time.Time) {
	if now.Sub(g.periodBegan).Abs() >= slotPeriod {
		g.period++
		g.periodBegan = now
		g.held[g.period%2] = 0
	}
}

// adapt adjusts the limit, given how long an admitted request waited for a core. While cores are
// free, the limit doubles with each round of requests.
func (g *Gate) adapt(delay time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if delay < targetDelay {
		g.limit = min(g.limit+1, maxLimit)
	} else {
		g.limit = max(g.limit-2, minLimit)
	}
}

// enqueueLocked adds r to its queue, or refuses it.
func (g *Gate) enqueueLocked(r Request, now time.Time) (*waiter, error) {
	key := queueKey{user: r.User}
	if r.Background {
		key = queueKey{background: true}
	}

	q := g.queues[key]
	tooLong := q != nil && (g.queuedCost >= maxQueuedCost || q.expectedDelay(now) > MaxDelay)
	if tooLong || g.queuedCost >= 2*maxQueuedCost {
		g.refused++
		err := dfs.Errorf(dfs.ResourceExhausted, "admit request", "",
			"the server is overloaded, with %d requests waiting: send fewer, or give it more cores", g.waiting)
		err.RetryAfter = MaxDelay / 2
		return nil, err
	}

	if q == nil {
		q = &queue{key: key, finish: g.virtualTime + key.weigh(r.Cost), since: now}
		g.queues[key] = q
		heap.Push(&g.order, q)
	}

	w := &waiter{cost: max(r.Cost, 1), arrived: now, admitted: g.h.NewEvent(), queue: q}
	w.element = q.waiters.PushBack(w)
	g.waiting++
	g.queuedCost += w.cost
	q.cost += w.cost
	if !g.expiring {
		g.expiring = true
		g.h.Go("expire-slots", g.expireSlots)
	}
	return w, nil
}

// weigh returns the virtual time that a request of the given cost takes.
func (k queueKey) weigh(cost int) int64 {
	if k.background {
		return backgroundWeight * int64(max(cost, 1))
	}
	return int64(max(cost, 1))
}

func (q *queue) first() *waiter { return q.waiters.Front().Value.(*waiter) }

// dequeueLocked removes w from its queue, and drops the queue if it is then empty.
func (g *Gate) dequeueLocked(w *waiter) {
	q := w.queue
	w.queue = nil
	q.waiters.Remove(w.element)
	g.waiting--
	g.queuedCost -= w.cost
	q.cost -= w.cost
	if q.waiters.Len() == 0 {
		heap.Remove(&g.order, q.index)
		delete(g.queues, q.key)
	}
}

// abandon withdraws a waiter whose context has ended.
func (g *Gate) abandon(w *waiter) {
	g.mu.Lock()
	if w.queue != nil {
		g.dequeueLocked(w)
		g.mu.Unlock()
		return
	}
	g.mu.Unlock()
	Slot{gate: g, period: w.period}.Release() // It was admitted at the same moment.
}

// admitAndUnlock gives the free slots to waiters, and unlocks g.mu.
func (g *Gate) admitAndUnlock() {
	var admitted []*waiter
	for g.waiting > 0 && g.heldLocked() < g.limit {
		q := g.order[0]
		w := q.first()
		g.virtualTime = q.finish
		q.served += w.cost
		w.behind = q.expectedDelay(g.h.Now())
		g.dequeueLocked(w)
		if q.waiters.Len() > 0 {
			q.finish += q.key.weigh(q.first().cost)
			heap.Fix(&g.order, q.index)
		}

		w.period = g.takeLocked()
		w.woken = g.h.Now()
		admitted = append(admitted, w)
	}
	g.mu.Unlock()

	for _, w := range admitted {
		w.admitted.Set()
	}
}

// expireSlots keeps the queues moving while all slots belong to requests that hang. It returns once
// no request waits.
func (g *Gate) expireSlots() {
	for waiting := true; waiting; {
		_ = g.h.Sleep(context.Background(), slotPeriod) // The context never ends.
		g.mu.Lock()
		g.advanceLocked(g.h.Now())
		waiting = g.waiting > 0
		g.expiring = waiting
		g.admitAndUnlock()
	}
}

// Stats returns the state of the gate. It takes time in proportion to the number of waiting users.
func (g *Gate) Stats() Stats {
	now := g.h.Now()
	g.mu.Lock()
	defer g.mu.Unlock()

	s := Stats{Waiting: g.waiting, Refused: g.refused}
	for _, q := range g.order {
		s.Delay = max(s.Delay, now.Sub(q.first().arrived))
	}
	return s
}

// Problems describes the overload of the server, if requests wait for longer than overloadedDelay.
func (g *Gate) Problems() []string {
	s := g.Stats()
	if s.Delay < overloadedDelay {
		return nil
	}
	return []string{fmt.Sprintf("it is overloaded, with %d requests waiting for up to %v: reduce the load, or "+
		"give it more cores", s.Waiting, s.Delay.Round(time.Second))}
}

// queueHeap implements heap.Interface, with the queue that is due next first.
type queueHeap []*queue

func (h queueHeap) Len() int           { return len(h) }
func (h queueHeap) Less(i, j int) bool { return h[i].finish < h[j].finish }

func (h queueHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *queueHeap) Push(x any) {
	q := x.(*queue)
	q.index = len(*h)
	*h = append(*h, q)
}

func (h *queueHeap) Pop() any {
	last := len(*h) - 1
	q := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return q
}
