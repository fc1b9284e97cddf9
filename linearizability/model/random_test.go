package model

import (
	"math/rand/v2"
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

// referenceService is a correct service. It applies each operation atomically at some point between
// its call and its return.
type referenceService struct {
	subject string
	rng     *rand.Rand
	tree    *tree
	key     string
	tokens  []int
	seq     int
}

func (w *referenceService) next() *history.Op {
	w.seq++
	if w.subject == history.KeyPrefix {
		names, values := []string{"a", "b", "v"}, []string{"1", "2", "3"}
		o := &history.Op{Kind: keyOps[w.rng.IntN(len(keyOps))], Path: names[w.rng.IntN(3)]}
		if o.Kind == history.Set {
			o.Value = values[w.rng.IntN(3)]
			o.Only = []string{"", history.OnlyNew, history.OnlyOld}[w.rng.IntN(3)]
		}
		return o
	}

	if len(w.tokens) > 0 && w.rng.IntN(5) == 0 { // Complete or abandon a file that was created earlier.
		return &history.Op{
			Kind:  []string{history.Complete, history.Abandon}[w.rng.IntN(2)],
			Token: w.tokens[w.rng.IntN(len(w.tokens))],
		}
	}

	o := random(w.rng, w.seq)
	if o.Kind == history.Create {
		w.tokens = append(w.tokens, w.seq)
	}
	return o
}

var keyOps = []string{history.Get, history.Get, history.Set, history.Set, history.Unset}

// do applies an operation.
func (w *referenceService) do(o *history.Op) {
	if w.subject == history.KeyPrefix {
		o.Result, o.Found, w.key = stepKey(w.key, o)
		return
	}
	o.Result, o.Found, w.tree = w.tree.step(o)
	if o.Result == anyResult { // pick one of the allowed results
		o.Result = []string{history.OK, notFound, "stale"}[w.rng.IntN(3)]
	}
}

// run simulates concurrent clients. At each tick one operation is called, applied or returned. Some
// operations time out, and take effect before the timeout, after it, or never.
func (w *referenceService) run(clients, ticks int) (ops []*history.Op) {
	type call struct {
		o    *history.Op
		done bool
	}
	inFlight := make([]*call, clients)
	giveUp := func(i int, now int64) {
		lost := *inFlight[i].o
		lost.Return = now
		lost.Result = history.Unknown
		lost.Found = ""
		ops, inFlight[i] = append(ops, &lost), nil
	}

	var late []*history.Op // timed out but not yet applied
	for now := int64(1); now <= int64(ticks); now++ {
		if len(late) > 0 && w.rng.IntN(10) == 0 {
			delayed := *late[0]
			late = late[1:]
			w.do(&delayed)
		}

		i := w.rng.IntN(clients)
		switch c := inFlight[i]; {
		case c == nil:
			o := w.next()
			o.Client, o.Call = i, now
			inFlight[i] = &call{o: o}
		case w.rng.IntN(60) == 0: // time out
			if !c.done && w.rng.IntN(2) == 0 {
				late = append(late, c.o)
			}
			giveUp(i, now)
		case !c.done:
			w.do(c.o)
			c.done = true
		default:
			c.o.Return = now
			ops, inFlight[i] = append(ops, c.o), nil
		}
	}

	for i, c := range inFlight {
		if c != nil { // may already have been applied
			giveUp(i, int64(ticks))
		}
	}
	return ops
}

// TestCorrectServicesPass checks that random histories of a correct service, including unknown
// outcomes, are linearizable, and that corrupting any read makes them fail.
func TestCorrectServicesPass(t *testing.T) {
	for seed := range uint64(16) {
		w := &referenceService{
			subject: []string{history.TreePrefix, history.KeyPrefix}[seed%2],
			rng:     rand.New(rand.NewPCG(seed, 2)), tree: &tree{},
		}
		ops := w.run(4, 400)
		if !porcupine.CheckOperations(Of(w.subject), Operations(ops, 1<<40)) {
			t.Errorf("seed %d: the history of a correct service was rejected", seed)
			continue
		}

		for at := 0; at < len(ops); at += 1 + w.rng.IntN(60) { // corrupt one read at a time
			if o := ops[at]; o.IsRead() && o.Result == history.OK {
				correct := o.Found
				o.Found += " z=9"
				if porcupine.CheckOperations(Of(w.subject), Operations(ops, 1<<40)) {
					t.Errorf("seed %d: corrupted read %s was accepted; the correct value is [%s]", seed, o, correct)
				}
				o.Found = correct
			}
		}
	}
}
