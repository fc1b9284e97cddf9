package verdict

import (
	"cmp"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// stepsPerOperation bounds the witness's work on a subject. One that needs more is better off with Porcupine, which remembers where it
// has been.
const stepsPerOperation = 50

// witness replays a subject in the order that the journal had, which spares the search for one.
//
// Changes are taken by their positions. Reads and refusals need none: they change nothing, so the first moment at which real time
// allows one and the model agrees with it is as good as any later. What is left to try out is the place of the few changes that have no
// position: those that were repeated, had no answer, or came through the command line.
//
// INV-1: an operation is taken only after all that returned before its call, and only when the model gives its answer. So a replay that
// reaches the end is a linearization, whatever the positions were: they come from the system under test, and are not believed.
//
// INV-2: a replay that fails says nothing. Only Porcupine finds violations.
type witness struct {
	model porcupine.Model
	steps int // of the model, that are left
}

// witnessed tells whether the journal's order shows a subject to be linearizable.
// Reads without an answer are left out, since they neither show nor change anything. ops keeps its order, for Porcupine.
func witnessed(subject string, ops []*history.Op) bool {
	ops = slices.DeleteFunc(slices.Clone(ops), func(o *history.Op) bool { return o.Reads() && !answered(o) })
	slices.SortStableFunc(ops, func(a, b *history.Op) int { return cmp.Compare(a.Call, b.Call) })
	w := &witness{model: model.Of(subject), steps: stepsPerOperation * len(ops)}
	return w.replay(w.model.Init(), nil, ops)
}

func answered(o *history.Op) bool { return o.Answer != history.Unknown }

// changes tells whether an operation may have had an effect.
func changes(o *history.Op) bool { return !o.Reads() && (o.Answer == history.OK || !answered(o)) }

// replay goes on from a state. open are the operations that real time allows next, and its own to change; later are the others, by their calls.
// It is a search in depth, one level for each change. With all positions known and right there is about one candidate at each level, and the
// work grows with the number of operations times that of clients.
func (w *witness) replay(state any, open, later []*history.Op) bool {
	open, later = w.observe(state, open, later)
	if !slices.ContainsFunc(open, answered) { // then nothing is later, and what is open never happened
		return true
	}
	for _, o := range candidates(open) {
		if w.steps <= 0 {
			return false
		}
		ok, after := w.step(state, o)
		if !ok || !answered(o) && after == state { // a lost change that does nothing here is kept for where it does
			continue
		}
		if w.replay(after, slices.DeleteFunc(slices.Clone(open), func(other *history.Op) bool { return other == o }), later) {
			return true
		}
	}
	return false
}

// step is the model's, counted.
func (w *witness) step(state any, o *history.Op) (ok bool, after any) {
	w.steps--
	return w.model.Step(state, o, nil)
}

// observe takes the reads and refusals that a state explains, and opens what was called before the first return of those that are left.
func (w *witness) observe(state any, open, later []*history.Op) (stillOpen, stillLater []*history.Op) {
	firstReturn := int64(math.MaxInt64)
	taken := func(o *history.Op) bool {
		if !changes(o) {
			if ok, after := w.step(state, o); ok && after == state {
				return true
			}
		}
		if answered(o) { // one without an answer may take effect at any later time
			firstReturn = min(firstReturn, o.Return)
		}
		return false
	}
	open = slices.DeleteFunc(open, taken)
	for ; len(later) > 0 && later[0].Call <= firstReturn; later = later[1:] { // INV-1
		if !taken(later[0]) {
			open = append(open, later[0])
		}
	}
	return open, later
}

// candidates are the changes that may be next, the likeliest first: those at the lowest position (one that had no effect shares it with
// the next), those without a position, and those without an answer.
func candidates(open []*history.Op) []*history.Op {
	var first, unplaced, lost []*history.Op
	for _, o := range open {
		switch {
		case !changes(o):
		case !answered(o):
			lost = append(lost, o)
		case o.Position == 0:
			unplaced = append(unplaced, o)
		case len(first) == 0 || o.Position < first[0].Position:
			first = append(first[:0], o)
		case o.Position == first[0].Position:
			first = append(first, o)
		}
	}
	return slices.Concat(first, unplaced, lost)
}
