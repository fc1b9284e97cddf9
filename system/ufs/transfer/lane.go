package transfer

import (
	"container/list"
	"context"
	"io"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/host"
)

var probeQueued = host.NewProbe("a transfer waits for a stream")

// Lane is one direction of a Scheduler. It is safe for concurrent use.
type Lane struct {
	h         host.Host
	scheduler *Scheduler
	// countsAtEnd is set if a transfer counts as work only when it has ended. Sockets and proxies take
	// megabytes of an upload at once, whatever the link's rate.
	countsAtEnd bool

	mu      sync.Mutex // is taken about once for each reportBytes of each stream
	width   width
	running int // the streams of tasks
	urgent  int // the streams of Begin
	waiting int
	large   int           // the whole units in the buffers of the waiting tasks
	flows   map[any]*flow // those with unfinished tasks
	turns   list.List     // of *flow; those with waiting tasks, in the order in which they are served
}

// Task is a transfer that can wait.
type Task struct {
	// Flow is any comparable value. The tasks of one flow begin in order, and flows take turns. Each
	// flow gets at least one stream within the budget, so that requests that hang do not stop others.
	Flow any
	// BufferBytes is the memory that the transfer holds while it runs.
	BufferBytes int64
	// Reserved is set if the data is in the memory of a Reservation.
	Reserved bool
	// Run makes the transfer. It is always called, and must return soon if that is no longer wanted.
	Run func(*Stream)
}

func (t Task) units() int { return int(t.BufferBytes / unitBytes) }

type flow struct {
	key     any
	tasks   []Task
	turn    *list.Element // in Lane.turns; nil unless it has tasks
	running int
}

func newLane(s *Scheduler) *Lane {
	return &Lane{h: s.budget.h, scheduler: s, width: newWidth(), flows: map[any]*flow{}}
}

// Stats describes the state of a Lane.
type Stats struct {
	Streams int // in progress
	Waiting int
	Width   int // the number of streams from which tasks wait
}

// Add adds the counts of another lane.
func (s *Stats) Add(other Stats) {
	s.Streams += other.Streams
	s.Waiting += other.Waiting
	s.Width += other.Width
}

// Stats returns the current state.
func (l *Lane) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Stats{Streams: l.running + l.urgent, Waiting: l.waiting, Width: l.width.limit}
}

// Submit runs t in another goroutine when its turn has come. It does not block, so the caller must
// bound the tasks that it has waiting.
func (l *Lane) Submit(t Task) {
	if t.Reserved {
		l.scheduler.sending.Add(1)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.account(progress{})
	f := l.flows[t.Flow]
	if f == nil {
		f = &flow{key: t.Flow}
		l.flows[t.Flow] = f
	}

	f.tasks = append(f.tasks, t)
	l.waiting++
	l.large += t.units()
	if f.turn == nil {
		f.turn = l.turns.PushBack(f)
	}
	if f.running == 0 {
		l.start(f)
	}

	l.dispatch()
	if l.waiting > 0 {
		probeQueued.Reached(l.h)
	}
}

// allowed returns the number of tasks that may run. l.mu must be held.
func (l *Lane) allowed() int { return max(l.width.limit-l.urgent, minWidth, len(l.flows)) }

// account tells l.width about the time since the last call. It must be called before each change of
// the counts. l.mu must be held.
func (l *Lane) account(p progress) {
	o := observation{
		streams: l.running + l.urgent, progress: p, backlog: l.waiting > 0, excess: l.running > l.allowed(),
	}
	if l.large == 0 {
		o.misses = l.urgent
	}
	l.width.observe(l.h.Now(), o)
}

// next returns the flow whose task may begin, or nil. l.mu must be held.
func (l *Lane) next() *flow {
	if l.waiting == 0 || l.running >= l.allowed() {
		return nil
	}
	return l.turns.Front().Value.(*flow)
}

// take removes the first task of f, and counts it as running. l.mu must be held.
func (l *Lane) take(f *flow) (t Task) {
	t, f.tasks[0] = f.tasks[0], Task{}
	f.tasks = f.tasks[1:]
	if len(f.tasks) > 0 {
		l.turns.MoveToBack(f.turn)
	} else {
		l.turns.Remove(f.turn)
		f.turn = nil
	}

	l.waiting--
	l.large -= t.units()
	l.running++
	f.running++
	return t
}

// start runs the first task of f. l.mu must be held.
func (l *Lane) start(f *flow) {
	t := l.take(f)
	l.h.Go("transfer", func() { l.work(f, t) })
}

// dispatch starts the tasks that may begin. l.mu must be held.
func (l *Lane) dispatch() {
	for f := l.next(); f != nil; f = l.next() {
		l.start(f)
	}
}

// work runs t and then further tasks, which saves growing a new stack for each.
func (l *Lane) work(f *flow, t Task) {
	pool := l.scheduler.budget.queued
	for f != nil {
		s := &Stream{lane: l, weight: pool.weight(t.BufferBytes), buffered: t.Reserved}
		_ = pool.Acquire(context.Background(), l.scheduler, s.weight) // Requests that hang fail in the end.
		t.Run(s)
		pool.Release(l.scheduler, s.weight)
		if t.Reserved {
			l.scheduler.sending.Add(-1)
		}

		f, t = l.finish(f, s)
	}
}

// finish ends a task of f, and returns the next one for its goroutine, unless the flow is nil.
func (l *Lane) finish(f *flow, s *Stream) (next *flow, t Task) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.account(s.lastProgress())
	l.running--
	f.running--
	if f.running == 0 && len(f.tasks) == 0 {
		delete(l.flows, f.key)
	}

	next = l.next()
	if f.running == 0 && len(f.tasks) > 0 {
		next = f
	}
	if next != nil {
		t = l.take(next)
	}

	l.dispatch()
	return next, t
}

// Begin returns a stream for a transfer that a program is waiting for. It waits only for the budget,
// of which tasks cannot use this part. The caller must call End.
func (l *Lane) Begin(ctx context.Context) (*Stream, error) {
	pool := l.scheduler.budget.urgent
	s := &Stream{lane: l, weight: pool.weight(0)}
	if err := pool.Acquire(ctx, l.scheduler, s.weight); err != nil {
		return nil, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.account(progress{})
	l.urgent++
	return s, nil
}

// Refused records that the store has throttled or failed a request.
func (l *Lane) Refused() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.width.refused(l.running + l.urgent)
}

// Stream is one transfer in progress.
type Stream struct {
	lane     *Lane
	weight   int64
	buffered bool
	bytes    atomic.Int64
}

const reportBytes = 128 << 10

// Moved records that bytes have been transferred. Any goroutine may call it, and s may be nil.
func (s *Stream) Moved(bytes int) {
	if s == nil {
		return
	}

	total := s.bytes.Add(int64(bytes))
	reports := total/reportBytes - (total-int64(bytes))/reportBytes
	if reports == 0 || s.buffered { // More of those would take memory, so only results may widen.
		return
	}

	l := s.lane
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.countsAtEnd {
		l.account(progress{unconfirmed: reports * reportBytes})
	} else {
		l.account(progressOf(reports * reportBytes))
	}
	l.dispatch()
}

// Count returns a reader that passes what it reads from r to Moved.
func (s *Stream) Count(r io.Reader) io.Reader { return countedReader{r, s} }

type countedReader struct {
	r io.Reader
	s *Stream
}

func (c countedReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.s.Moved(n)
	return n, err
}

// lastProgress returns what is left to report at the end. A small transfer counts as a whole unit,
// because it is limited by the store's latency.
func (s *Stream) lastProgress() progress {
	switch bytes := s.bytes.Load(); {
	case bytes == 0:
		return progress{}
	case s.lane.countsAtEnd:
		return progress{work: max(bytes, unitBytes), units: 1}
	default:
		return progressOf(bytes%reportBytes + max(unitBytes-bytes, 0))
	}
}

// End ends a stream from Begin.
func (s *Stream) End() {
	l := s.lane
	l.scheduler.budget.urgent.Release(l.scheduler, s.weight)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.account(s.lastProgress())
	l.urgent--
	l.dispatch()
}
