package checker

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// stepsPerOperation limits the replay in journal order to this many model steps per operation, on
// average. A history that needs more is better left to Porcupine, which memoizes states.
const stepsPerOperation = 50

// witness looks for a linearization of a history by following the order of the masters' journal,
// which avoids most of Porcupine's search.
//
// Mutations are applied in the order of their journal positions. Reads and failed mutations change
// nothing, so each is placed at the first point where real time allows it and the model agrees with
// its result. Only mutations without a position need a search: those that were retried, had no
// response, or came from the CLI.
//
// An operation is placed only after all operations that returned before its call, and only if the
// model accepts its result. A complete replay is therefore a valid linearization even if the system
// under test reported wrong positions. A failed replay proves nothing; only Porcupine reports
// violations.
type witness struct {
	model porcupine.Model
	steps int // remaining budget of model steps
}

// witnessed reports whether replaying the operations on a subject (a tree or a key) in journal
// order yields a valid linearization. It ignores reads without a response, and does not modify ops.
func witnessed(subject string, ops []*history.Op) bool {
	if strings.HasPrefix(subject, history.FilesPrefix) {
		return false // No single journal orders the writers of a store.
	}

	ops = slices.DeleteFunc(slices.Clone(ops), func(o *history.Op) bool { return o.IsRead() && !hasResult(o) })
	slices.SortStableFunc(ops, func(a, b *history.Op) int { return cmp.Compare(a.Call, b.Call) })
	w := &witness{model: model.Of(subject), steps: stepsPerOperation * len(ops)}
	return w.replay(w.model.Init(), nil, ops)
}

func hasResult(o *history.Op) bool { return o.Result != history.Unknown }

// mayMutate reports whether an operation may have had an effect.
func mayMutate(o *history.Op) bool { return !o.IsRead() && (o.Result == history.OK || !hasResult(o)) }

// replay continues a depth-first search for a linearization from state. open holds the operations
// that may come next without violating real-time order, and may be modified. later holds the other
// remaining operations, sorted by call time. If all journal positions are correct, the search
// rarely backtracks, and its cost is the number of operations times the number of clients.
func (w *witness) replay(state any, open, later []*history.Op) bool {
	open, later = w.observe(state, open, later)
	if !slices.ContainsFunc(open, hasResult) {
		// Only operations without a response remain, and they may never have taken effect.
		return true
	}

	for _, o := range candidates(open) {
		if w.steps <= 0 {
			return false
		}

		ok, after := w.step(state, o)
		if !ok || (!hasResult(o) && after == state) {
			// Skip a mutation that the model rejects. Also postpone one without a response if it
			// would have no effect here, because a later read may depend on it.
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

// step applies o to the model and decrements the remaining number of steps.
func (w *witness) step(state any, o *history.Op) (ok bool, after any) {
	w.steps--
	return w.model.Step(state, o, nil)
}

// observe linearizes, at the current state, every read and failed mutation whose result matches
// that state, and removes it from open. It also moves operations from later to open, as long as
// they were called before every remaining open operation returned.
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
	// An operation called after firstReturn cannot precede the one that returned then.
	for ; len(later) > 0 && later[0].Call <= firstReturn; later = later[1:] {
		if !taken(later[0]) {
			open = append(open, later[0])
		}
	}
	return open, later
}

// candidates returns the mutations in the slice open that may be linearized next, most likely
// first: those with the lowest journal position, then those without a position, then those without
// a response. Several mutations can have the lowest position, because a mutation that had no effect
// gets the same position as the next mutation.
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
