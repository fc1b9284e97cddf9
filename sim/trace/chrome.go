package trace

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// This file writes the Trace Event Format, which Perfetto and chrome://tracing open. Nodes become
// processes, and rows of nonoverlapping spans become threads. Flow arrows link the two sides of an
// RPC.

// chromeEvent is one entry of traceEvents. Phase is X for a span, i for an instant, s and f for the
// start and end of an arrow, and M for metadata.
type chromeEvent struct {
	Name  string        `json:"name"`
	Cat   string        `json:"cat,omitempty"`
	Phase string        `json:"ph"`
	At    microseconds  `json:"ts"`
	Took  *microseconds `json:"dur,omitempty"`
	Pid   int           `json:"pid"`
	Tid   int           `json:"tid"`
	// Scope applies to instants: t for a thread, p for a process, or g for global.
	Scope string         `json:"s,omitempty"`
	ID    uint64         `json:"id,omitempty"` // ID of an arrow
	Bind  string         `json:"bp,omitempty"`
	Args  map[string]any `json:"args,omitempty"`
}

// microseconds is a duration that is encoded as fractional microseconds.
type microseconds time.Duration

// MarshalJSON implements json.Marshaler.
func (m microseconds) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, "%d.%03d", m/1000, m%1000), nil
}

// Chrome writes a record as a trace file. origin describes the run that produced the record. It is
// stored under the first key, "forebay", so that it can be read without parsing the rest of the
// file.
func Chrome(w io.Writer, r Record, origin any) error {
	b := bufio.NewWriter(w)
	head, err := json.Marshal(origin)
	if err != nil {
		return fmt.Errorf("trace's origin: %w", err)
	}

	fmt.Fprintf(b,
		"{\"forebay\": %s,\n\"displayTimeUnit\": \"ms\",\n\"otherData\": {\"droppedEvents\": %d},\n\"traceEvents\": [",
		head, r.Dropped)

	separator := "\n"
	for e := range chromeEvents(r) {
		text, err := json.Marshal(e)
		if err != nil {
			return fmt.Errorf("trace event: %w", err)
		}
		fmt.Fprintf(b, "%s%s", separator, text) // Flush reports any error
		separator = ",\n"
	}

	fmt.Fprint(b, "\n]}\n")
	return b.Flush()
}

// chromeEvents yields the process and thread names, and then the events in time order.
func chromeEvents(r Record) func(yield func(chromeEvent) bool) {
	return func(yield func(chromeEvent) bool) {
		l := layOut(r.Events)
		for _, e := range l.names {
			if !yield(e) {
				return
			}
		}

		serverSpans := served(r.Events)
		for i := range r.Events {
			for _, e := range l.events(&r.Events[i], l.at[i], serverSpans) {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// thread identifies a track in the viewer.
type thread struct{ pid, tid int }

// layout assigns events to threads.
type layout struct {
	at    []thread // indexed by event
	names []chromeEvent
}

// row is a group of related events on one node. It uses one thread (lane) per concurrent span.
type row struct {
	node, name string
	order      int
	lanes      []time.Duration // when each lane becomes free
}

// layOut assigns each event to a thread in the viewer. Events of one kind on one node form a row,
// which gets as many threads as it has concurrent spans, because viewers drop spans that partly
// overlap on one thread. Rows are sorted by node and then by kind.
func layOut(all []Event) layout {
	rows := map[[2]string]*row{}
	of := make([]*row, len(all))
	lane := make([]int, len(all))
	for i := range all {
		e := &all[i]
		name, order := rowOf(e)
		r := rows[[2]string{e.Node, name}]
		if r == nil {
			r = &row{node: e.Node, name: name, order: order}
			rows[[2]string{e.Node, name}] = r
		}
		of[i], lane[i] = r, r.assignLane(e)
	}

	sorted := make([]*row, 0, len(rows))
	for _, r := range rows { // sorted below
		sorted = append(sorted, r)
	}

	slices.SortFunc(sorted, func(a, b *row) int {
		return cmp.Or(compareNodes(a.node, b.node), cmp.Compare(a.order, b.order), strings.Compare(a.name, b.name))
	})
	return assignIDs(sorted, of, lane)
}

// assignIDs numbers the viewer's processes and threads from 1. Only nodes and rows that have events
// get a number, so the numbers differ between filters.
func assignIDs(rows []*row, of []*row, lane []int) layout {
	l := layout{at: make([]thread, len(of))}
	first := map[*row]thread{}
	pid, tid := 0, 0
	for i, r := range rows {
		if i == 0 || rows[i-1].node != r.node {
			pid, tid = pid+1, 0
			l.names = append(l.names, metadata("process_name", pid, 0, "name", r.node),
				metadata("process_sort_index", pid, 0, "sort_index", pid))
		}

		first[r] = thread{pid, tid + 1}
		for n := range max(len(r.lanes), 1) {
			tid++
			name := r.name
			if n > 0 {
				name = fmt.Sprint(name, " ", n+1)
			}
			l.names = append(l.names, metadata("thread_name", pid, tid, "name", name),
				metadata("thread_sort_index", pid, tid, "sort_index", tid))
		}
	}

	for i, r := range of {
		l.at[i] = thread{first[r].pid, first[r].tid + lane[i]}
	}
	return l
}

// metadata returns an event that names or orders a process or a thread.
func metadata(name string, pid, tid int, key string, value any) chromeEvent {
	return chromeEvent{Name: name, Phase: "M", Pid: pid, Tid: tid, Args: map[string]any{key: value}}
}

// assignLane returns the index of the row's first thread that is free when e starts. Events without
// a duration always go on thread 0. Events must be passed in order of their start times.
func (r *row) assignLane(e *Event) int {
	if !e.Span {
		return 0
	}

	i := slices.IndexFunc(r.lanes, func(until time.Duration) bool { return until <= e.At })
	if i < 0 {
		i, r.lanes = len(r.lanes), append(r.lanes, 0)
	}

	// Treat an empty span as one nanosecond long, so that another span at the same time gets a
	// different thread.
	r.lanes[i] = max(e.End(), e.At+1)
	return i
}

// rowOf returns the name of an event's row and its sort order within the node.
func rowOf(e *Event) (name string, order int) {
	switch e.Kind {
	case Operation:
		return "operations", 1
	case Call:
		return "calls", 2
	case Serve:
		return "serves " + e.Row, 3
	case Fault:
		return "faults", 1
	}
	return "events", 0
}

// categories maps each kind to its category in a trace file.
var categories = map[Kind]string{
	Operation: "operation", Call: "call", Serve: "serve", Fault: "fault", Process: "process", Machine: "machine",
	Leadership: "leadership", Violation: "violation", Log: "log",
}

// events converts an event to its trace entries. It adds an arrow endpoint only if both sides of
// the RPC were recorded.
func (l *layout) events(e *Event, at thread, serverSpans map[uint64]int) []chromeEvent {
	self := chromeEvent{
		Name: oneLine(e.Text()), Cat: categories[e.Kind], Phase: "i", At: microseconds(e.At), Pid: at.pid, Tid: at.tid,
	}
	if e.Outcome != "" {
		self.Args = map[string]any{"outcome": e.Outcome}
	}

	if !e.Span {
		self.Scope = "p"
		if e.Node == RunNode {
			self.Scope = "g"
		}
		return []chromeEvent{self}
	}

	took := microseconds(e.Took)
	self.Phase, self.Took = "X", &took
	if _, both := serverSpans[e.Flow]; !both {
		return []chromeEvent{self}
	}

	arrow := chromeEvent{Name: "call", Cat: "call", Phase: "s", At: self.At, Pid: at.pid, Tid: at.tid, ID: e.Flow}
	if e.Kind == Serve {
		arrow.Phase, arrow.Bind = "f", "e"
	}
	return []chromeEvent{self, arrow}
}

// compareNodes sorts RunNode first, and other names by prefix and then by number, so that c2
// precedes c10.
func compareNodes(a, b string) int {
	if a == b || a == RunNode || b == RunNode {
		return cmp.Compare(b2i(b == RunNode), b2i(a == RunNode))
	}
	one, other := strings.TrimRight(a, "0123456789"), strings.TrimRight(b, "0123456789")
	return cmp.Or(strings.Compare(one, other), cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}

// b2i returns 1 for true and 0 for false.
func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}
