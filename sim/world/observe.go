package world

import (
	"fmt"
	"strings"
	"time"
)

// Observer receives RPC steps and node events synchronously. It must not block, modify the
// simulation or retain messages.
type Observer interface {
	Call(CallStep)
	// Note reports an event on a node, such as a crash or an election.
	Note(node, kind, text string)
}

// Step is a stage of an RPC.
type Step uint8

// RPC steps. A client reports CallBegan and CallEnded unless it crashes. A server that receives the
// call reports CallArrived and CallAnswered unless it crashes. Each message is reported when it is
// sent and when it is received.
const (
	CallBegan Step = iota
	CallSent
	CallArrived
	CallReceived
	CallAnswered
	CallEnded
)

// CallStep describes one step of an RPC.
type CallStep struct {
	Step     Step
	ID       uint64 // unique in this world, starting at 1
	From, To string // the client and server nodes
	Method   string
	AtServer bool
	Since    time.Duration // for CallBegan, when the call started, before connecting
	Message  any           // for CallSent, CallReceived, and the CallEnded of a successful unary call
	Err      error         // for CallAnswered and CallEnded
}

// Observe sets the observer, or removes it if o is nil.
func (w *World) Observe(o Observer) { w.observer = o }

// Note passes an event to the observer, if there is one. kind is its category.
func (w *World) Note(node, kind, text string) {
	if w.observer != nil {
		w.observer.Note(node, kind, text)
	}
}

// observed reports a step of k to the observer.
func (k *call) observed(s CallStep) {
	o := k.x.client.w.observer
	if o == nil {
		return
	}
	s.ID = k.id
	s.From = k.x.client.name
	s.To = k.x.server.node.name
	s.Method = k.method
	o.Call(s)
}

// message reports a sent or received message to the observer, unless err is set.
func (k *call) message(step Step, atServer bool, m any, err error) {
	if err == nil {
		k.observed(CallStep{Step: step, AtServer: atServer, Message: m})
	}
}

// observeDialFailure reports the start and end of a call that could not connect.
func (c *conn) observeDialFailure(method string, since time.Duration, err error) {
	w := c.node.w
	if w.observer == nil {
		return
	}
	w.calls++
	s := CallStep{Step: CallBegan, ID: w.calls, From: c.node.name, To: hostOf(c.target), Method: method, Since: since}
	w.observer.Call(s)
	s.Step, s.Err = CallEnded, err
	w.observer.Call(s)
}

// maxNoted limits the node names per note and the notes per partition.
const maxNoted = 8

// notePartition reports a change in the connectivity between the nodes of a and b.
func (n *Net) notePartition(a, b []string, what string) {
	if n.w.observer == nil {
		return
	}

	others := strings.Join(b[:min(len(b), maxNoted)], ", ")
	if more := len(b) - maxNoted; more > 0 {
		others += fmt.Sprintf(" and %d more", more)
	}

	for i, node := range a {
		if more := len(a) - maxNoted; i == maxNoted-1 && more > 0 {
			n.w.Note(node, "network", fmt.Sprintf("%s %s, as are %d more nodes", what, others, more))
			return
		}
		n.w.Note(node, "network", what+" "+others)
	}
}

// text describes the faults for a timeline.
func (f DiskFaults) text() string {
	if f == (DiskFaults{}) {
		return "is healthy"
	}

	var words []string
	say := func(is bool, format string, args ...any) {
		if is {
			words = append(words, fmt.Sprintf(format, args...))
		}
	}

	say(f.Full, "is full")
	say(f.ReadErrors > 0, "fails %v of reads", f.ReadErrors)
	say(f.WriteErrors > 0, "fails %v of writes", f.WriteErrors)
	say(f.SyncErrors > 0, "fails %v of syncs", f.SyncErrors)
	say(f.SyncDrops, "drops unsynced data when a sync fails")
	say(f.Stalled, "is stalled")
	say(f.Slow > 1, "is slow by %v", f.Slow)
	say(f.RotReads > 0, "flips %v bits per MiB read", f.RotReads)
	say(f.RotWrites > 0, "flips %v bits per MiB written", f.RotWrites)
	say(f.RotMinBytes > 0, "counts smaller reads and writes as %v bytes", f.RotMinBytes)
	return strings.Join(words, ", ")
}
