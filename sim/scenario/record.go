package scenario

import (
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/trace"
)

// recordTo sends the run's RPCs, process events and violations to a recorder. A nil recorder
// disables tracing; the methods of nil recorders and spans do nothing.
func (r *run) recordTo(to *trace.Recorder) {
	if to == nil {
		return
	}
	r.record = to
	to.Observe(r.w)
	r.book.Heard = func(v oracle.Violation) {
		to.Instant(trace.Event{At: v.At, Kind: trace.Violation, Node: trace.RunNode, What: v.Oracle + ": " + v.What})
	}
}

// traceOperation starts a trace span for an operation.
func (u *user) operation(name string) *trace.Span {
	return u.r.record.Begin(trace.Event{At: u.r.w.Sched.Elapsed(), Kind: trace.Operation, Node: u.node.Name(), What: name})
}

// errorText returns the message of err, or "" if it is nil.
func outcomeOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// traceFault starts a trace span for a fault and returns a function that ends it.
func (r *run) told(f Fault) (ended func()) {
	what := f.Kind
	if f.Zone != "" {
		what += " " + f.Zone
	}
	span := r.record.Begin(trace.Event{At: r.w.Sched.Elapsed(), Kind: trace.Fault, Node: trace.RunNode, What: what})
	return func() { span.End(r.w.Sched.Elapsed(), "") }
}
