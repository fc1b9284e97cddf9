package trace

import (
	"cmp"
	"slices"
	"time"
)

// Kind classifies an event, and determines its row in a viewer.
type Kind uint8

// Event kinds.
const (
	Operation  Kind = iota // a workload operation
	Call                   // the client side of an RPC
	Serve                  // the server side of an RPC
	Fault                  // an injected fault
	Process                // a crash, restart, pause or resume
	Machine                // a change to a node's disk, NIC or connectivity
	Leadership             // an election or a change of leader
	Violation              // a violation reported by an oracle
	Log                    // a warning or error logged by production code
)

// RunNode is the node name of events that belong to the whole run, such as faults and violations.
const RunNode = "run"

// Event is one recorded event.
type Event struct {
	At      time.Duration // start time
	Took    time.Duration // duration of a span
	Span    bool
	Open    bool // the span was still in progress when the run ended
	Kind    Kind
	Node    string
	Peer    string // the other side of an RPC
	Row     string // the service name, for Serve
	What    string
	Outcome string // empty on success
	Flow    uint64 // links the two sides of an RPC; 0 if none
	seq     uint64 // sequence number of the start
	ended   uint64 // sequence number of a span's end
}

// End returns the event's end time.
func (e *Event) End() time.Duration { return e.At + e.Took }

// DefaultKeep is the default number of events that a Recorder keeps. Each takes about 250 bytes.
const DefaultKeep = 1_000_000

// Recorder collects events. Its methods do nothing on a nil receiver. It needs no lock, because the
// simulator runs one goroutine at a time.
//
// A long run has tens of millions of events, and the last ones before a violation matter most, so
// the recorder keeps only the latest in a ring buffer. Events that the filter rejects never enter
// the buffer, so with a narrow filter the buffer covers a longer period.
type Recorder struct {
	filter  Filter
	keep    int
	kept    []Event // ring buffer
	oldest  int
	dropped int
	seq     uint64
	open    []*Span
	users   map[string]*Span // the current operation of each client node
}

// New returns a recorder that keeps the last keep events that pass f. Zero selects DefaultKeep.
func New(keep int, f Filter) *Recorder {
	if keep <= 0 {
		keep = DefaultKeep
	}
	return &Recorder{filter: f, keep: keep, users: map[string]*Span{}}
}

// Span is an event in progress. A nil Span is valid and records nothing.
type Span struct {
	r     *Recorder
	e     Event
	index int // index in r.open
	ended bool
}

// Begin starts a span. An Operation span also becomes its node's current operation.
func (r *Recorder) Begin(e Event) *Span {
	if r == nil {
		return nil
	}

	r.seq++
	e.seq, e.Span = r.seq, true
	s := &Span{r: r, e: e, index: len(r.open)}
	r.open = append(r.open, s)
	if e.Kind == Operation {
		r.users[e.Node] = s
	}
	return s
}

// End ends the span; an empty outcome means success. It is idempotent, because both an RPC's
// completion and a crash may end it.
func (s *Span) End(at time.Duration, outcome string) {
	if s == nil || s.ended {
		return
	}

	r := s.r
	s.ended = true
	last := r.open[len(r.open)-1]
	r.open[s.index], last.index = last, s.index
	r.open = r.open[:len(r.open)-1]
	if r.users[s.e.Node] == s {
		delete(r.users, s.e.Node)
	}

	r.seq++
	s.e.Took = at - s.e.At
	s.e.Outcome = outcome
	s.e.ended = r.seq
	r.add(s.e)
}

// Annotate appends text to the span's description.
func (s *Span) Annotate(what string) {
	if s != nil && what != "" {
		s.e.What += " " + what
	}
}

// Instant records an event without a duration.
func (r *Recorder) Instant(e Event) {
	if r == nil {
		return
	}
	r.seq++
	e.seq = r.seq
	r.add(e)
}

// endNodeSpans ends all open spans of a crashed node, in the order in which they began.
func (r *Recorder) endNodeSpans(node string, at time.Duration) {
	all := slices.DeleteFunc(slices.Clone(r.open), func(s *Span) bool { return s.e.Node != node })
	slices.SortFunc(all, func(a, b *Span) int { return cmp.Compare(a.e.seq, b.e.seq) })
	for _, s := range all {
		s.End(at, "its process died")
	}
}

// add stores an event if it passes the filter.
func (r *Recorder) add(e Event) {
	if !r.filter.passes(&e) {
		return
	}
	if len(r.kept) < r.keep {
		r.kept = append(r.kept, e)
		return
	}
	r.kept[r.oldest] = e
	r.oldest = (r.oldest + 1) % r.keep
	r.dropped++
}

// Record holds recorded events in order of their start times.
type Record struct {
	Events  []Event
	Dropped int // number of older events that were dropped
	End     time.Duration
}

// Record returns the events so far, with unfinished spans marked Open and cut off at end. It does
// not modify the recorder.
func (r *Recorder) Record(end time.Duration) Record {
	if r == nil {
		return Record{End: end}
	}

	all := slices.Clone(r.kept)
	for _, s := range r.open {
		e := s.e
		e.Open = true
		e.Took = max(end-e.At, 0)
		e.Outcome = "has not ended"
		if r.filter.passes(&e) {
			all = append(all, e)
		}
	}

	slices.SortFunc(all, func(a, b Event) int {
		return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.seq, b.seq))
	})
	return Record{Events: all, Dropped: r.dropped, End: end}
}
