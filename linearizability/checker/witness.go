package checker

import (
	"cmp"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// stepsPerOperation limits the witness's work. A subject that needs more is better left to
// Porcupine, which memoizes states.
const stepsPerOperation = 50

// witness tries to linearize a subject in journal order, which avoids most of the search.
//
// Mutations are applied in order of position. Reads and definite errors change nothing, so each is
// placed at the first point where real time allows it and the model agrees. Only mutations without
// a position need a search: those that were retried, had no response, or came from the CLI.
//
// An operation is placed only after all operations that returned before its call, and only if the
// model accepts its result. A complete replay is therefore a valid linearization even if the system
// under test reported wrong positions. A failed replay proves nothing; only Porcupine reports
// violations.
type witness struct {
	model porcupine.Model
	steps int // remaining budget of model steps
}

// witnessed reports whether the journal's order shows that a subject is linearizable. It ignores
// reads without a response, and does not modify ops.
func witnessed(subject string, ops []*history.Op) bool {
	ops = slices.DeleteFunc(slices.Clone(ops), func(o *history.Op) bool { return o.IsRead() && !hasResult(o) })
	slices.SortStableFunc(ops, func(a, b *history.Op) int { return cmp.Compare(a.Call, b.Call) })
	w := &witness{model: model.Of(subject), steps: stepsPerOperation * len(ops)}
	return w.replay(w.model.Init(), nil, ops)
}

func hasResult(o *history.Op) bool { return o.Result != history.Unknown }

// mayMutate reports whether an operation may have had an effect.
func mayMutate(o *history.Op) bool { return !o.IsRead() && (o.Result == history.OK || !hasResult(o)) }

// replay continues a depth-first search from state. open holds the operations that real time allows
// next, and may be modified. later holds the rest, sorted by call time. If all positions are
// correct there is about one candidate per level, and the work is proportional to operations times
// clients.
func (w *witness) replay(state any, open, later []*history.Op) bool {
	open, later = w.observe(state, open, later)
	if !slices.ContainsFunc(open, hasResult) {
		// Only unknown operations remain, and they may never have happened.
		return true
	}
	for _, o := range candidates(open) {
		if w.steps <= 0 {
			return false
		}
		ok, after := w.step(state, o)
		if !ok || !hasResult(o) && after == state {
			// Save an unknown mutation for a state in which it has an effect.
			continue
		}
		if w.replay(after, slices.DeleteFunc(slices.Clone(open), func(other *history.Op) bool {
			return other == o
		}), later) {
			return true
		}
	}
	return false
}

// step applies one model step and charges it to the budget.
func (w *witness) step(state any, o *history.Op) (ok bool, after any) {
	w.steps--
	return w.model.Step(state, o, nil)
}

// observe consumes the reads and definite errors that state explains. It then moves to open the
// operations that were called before the earliest return among the rest.
func (w *witness) observe(state any, open, later []*history.Op) (stillOpen, stillLater []*history.Op) {
	firstReturn := int64(math.MaxInt64)
	taken := func(o *history.Op) bool {
		if !mayMutate(o) {
			if ok, after := w.step(state, o); ok && after == state {
				return true
			}
		}
		if hasResult(o) { // an unknown operation can take effect at any later time
			firstReturn = min(firstReturn, o.Return)
		}
		return false
	}
	open = slices.DeleteFunc(open, taken)
	for ; len(later) > 0 && later[0].Call <= firstReturn; later = later[1:] { // respects real-time order
		if !taken(later[0]) {
			open = append(open, later[0])
		}
	}
	return open, later
}

// candidates returns the mutations that may come next, most likely first: those with the lowest
// position, those without a position, and those without a response. A mutation that had no effect
// shares its position with the next one.
func candidates(open []*history.Op) []*history.Op {
	var first, unplaced, unknown []*history.Op
	for _, o := range open {
		switch {
		case !mayMutate(o):
		case !hasResult(o):
			unknown = append(unknown, o)
		case o.Position == 0:
			unplaced = append(unplaced, o)
		case len(first) == 0 || o.Position < first[0].Position:
			first = append(first[:0], o)
		case o.Position == first[0].Position:
			first = append(first, o)
		}
	}
	return slices.Concat(first, unplaced, unknown)
}
