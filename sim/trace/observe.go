package trace

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/proto"
)

// Observe makes r record the RPCs, process events and elections in w.
func (r *Recorder) Observe(w *world.World) {
	if r != nil {
		w.Observe(&observer{r: r, now: w.Sched.Elapsed, open: map[endpoint]*Span{}, flows: map[endpoint]uint64{}})
	}
}

// observer converts RPC steps to spans. It removes the entries of finished RPCs and crashed
// processes from its maps.
type observer struct {
	r     *Recorder
	now   func() time.Duration
	open  map[endpoint]*Span
	flows map[endpoint]uint64 // keyed by the client endpoint
	flow  uint64
}

// endpoint identifies one side of an RPC or of a batch within it. batch is 0 for the RPC itself.
type endpoint struct {
	call, batch uint64
	server      bool
}

// Note implements world.Observer.
func (o *observer) Note(node, kind, text string) {
	k := Machine
	switch kind {
	case "process":
		k = Process
	case "leadership":
		k = Leadership
	}

	o.r.Instant(Event{At: o.now(), Kind: k, Node: node, What: text})
	if k == Process && text == "crashes" {
		o.r.endNodeSpans(node, o.now())
		for e, s := range o.open { // Map iteration order does not affect the result.
			if s.ended {
				delete(o.open, e)
				delete(o.flows, e)
			}
		}
	}
}

// Call implements world.Observer.
func (o *observer) Call(s world.CallStep) {
	e := endpoint{call: s.ID, server: s.AtServer}
	switch s.Step {
	case world.CallBegan:
		o.begin(e, s, methodName(s.Method), s.Since)
	case world.CallArrived:
		o.begin(e, s, methodName(s.Method), o.now())
	case world.CallSent, world.CallReceived:
		o.message(e, s)
	case world.CallAnswered, world.CallEnded:
		outcome := callOutcome(s.Err)
		if results, ok := s.Message.(*proto.ResultBatch); ok && outcome == "" {
			outcome = resultOutcome(results)
		}
		o.finish(e, outcome)
		o.finishBatches(e, outcome)
	}
}

// message updates the spans for one message of an RPC. On the long-lived metadata stream, a request
// batch starts its own span, and the response with the same batch ID ends it. Any other request
// only adds a description to the RPC's span.
func (o *observer) message(e endpoint, s world.CallStep) {
	isRequest := (s.Step == world.CallSent) != s.AtServer // the message is a request
	switch m := s.Message.(type) {
	case *proto.OperationBatch:
		if !strings.HasSuffix(s.Method, "/Stream") {
			o.annotate(e, describeBatch(m))
			return
		}
		e.batch = m.BatchId
		o.begin(e, s, describeBatch(m), o.now())
		o.path(s, describeBatch(m))
	case *proto.ResultBatch:
		if strings.HasSuffix(s.Method, "/Stream") {
			e.batch = m.BatchId
			o.finish(e, resultOutcome(m))
		}
	default:
		if isRequest {
			o.annotate(e, describe(m))
		}
	}
}

// begin starts the span for the client or the server side of an RPC. The client side allocates the
// Event.Flow ID that links the two spans. The server side reuses that ID, unless the client's span
// has already ended.
func (o *observer) begin(e endpoint, s world.CallStep, what string, at time.Duration) {
	client := endpoint{call: e.call, batch: e.batch}
	event := Event{At: at, Kind: Call, Node: s.From, Peer: s.To, What: what}
	if e.server {
		event.Kind, event.Node, event.Peer, event.Row = Serve, s.To, s.From, serviceName(s.Method)
	} else {
		o.flow++
		o.flows[client] = o.flow
	}
	event.Flow = o.flows[client]
	o.open[e] = o.r.Begin(event)
}

// annotate adds a description, the argument what, to an RPC's span, unless the span already has
// one. On the client side, it also adds the request's path to the span of the current workload
// operation.
func (o *observer) annotate(e endpoint, what string) {
	s := o.open[e]
	if s == nil || what == "" || strings.Contains(s.e.What, " ") {
		return
	}
	s.Annotate(what)
	if !e.server {
		o.path(world.CallStep{From: s.e.Node}, what)
	}
}

// path finds the first file path in the argument what, which describes an RPC. It appends that path
// to the span of the client's current workload operation, unless the span already has a path.
func (o *observer) path(s world.CallStep, what string) {
	user := o.r.users[s.From]
	if user == nil || strings.Contains(user.e.What, " ") {
		return
	}
	for word := range strings.FieldsSeq(what) {
		if strings.HasPrefix(word, "/") {
			user.Annotate(strings.TrimSuffix(word, ","))
			return
		}
	}
}

// finish ends the span for one side of an RPC. On the client side, it also forgets the RPC's
// Event.Flow ID.
func (o *observer) finish(e endpoint, outcome string) {
	if s := o.open[e]; s != nil {
		s.End(o.now(), outcome)
		delete(o.open, e)
	}
	if !e.server {
		delete(o.flows, e)
	}
}

// finishBatches ends the batches that were still in flight when their stream ended.
func (o *observer) finishBatches(e endpoint, outcome string) {
	if outcome == "" {
		outcome = "the stream ended"
	}
	for _, s := range o.batchesOf(e) {
		o.finish(s, outcome)
	}
}

// batchesOf returns the open batches of a stream, sorted by ID.
func (o *observer) batchesOf(e endpoint) (all []endpoint) {
	for other := range o.open { // sorted below
		if other.call == e.call && other.server == e.server && other.batch != 0 {
			all = append(all, other)
		}
	}
	slices.SortFunc(all, func(a, b endpoint) int { return cmp.Compare(a.batch, b.batch) })
	return all
}

// callOutcome formats an RPC's status, or returns "" for success and io.EOF.
func callOutcome(err error) string {
	if err == nil || errors.Is(err, io.EOF) {
		return ""
	}
	s := status.Convert(err)
	return s.Code().String() + ": " + s.Message()
}
