package verdict

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// treeHistory is what overlapping clients see of a correct tree, with true positions. Answers are guessed until the model takes one.
func treeHistory(rng *rand.Rand, n int) (ops []*history.Op) {
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	paths, m := []string{"a", "b", "a/a", "b/a"}, model.Of("tree-1")
	for state := m.Init(); len(ops) < n; {
		at := int64(100 + 10*len(ops))
		o := &history.Op{
			Subject: "tree-1", Call: at - rng.Int64N(25), Return: at + rng.Int64N(25), Position: uint64(at),
			Do:   pick(history.Mkdir, history.Create, history.Rename, history.Remove, history.Stat),
			Path: pick(paths...), To: pick(paths...), Token: len(ops) + 1,
			Answer: pick(history.OK, history.OK, history.OK, "not found", "already exists", "not empty"),
			Found:  pick("a:d755", "b:d755", "a:w644", "b:w644"),
		}
		if ok, after := m.Step(state, o, nil); ok {
			ops, state = append(ops, o), after
		}
	}
	return ops
}

// TestWitnessSettlesTrueTrees: with true positions Porcupine is never needed, also when one change has lost its position or its answer.
// Trees are compared by address where keys are by value, so that the tests of keys say little of them.
func TestWitnessSettlesTrueTrees(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		ops := treeHistory(rng, 20)
		switch o := ops[rng.IntN(len(ops))]; seed % 3 {
		case 1:
			o.Position = 0
		case 2:
			lost(o)
		}
		if !witnessed("tree-1", ops) {
			t.Fatalf("seed %d is not settled: %v", seed, ops)
		}
	}
}

// TestWitnessOfSpoiledTrees: a history with one defect, whose positions still tell the order that would be right, passes only if
// Porcupine passes it (INV-1).
func TestWitnessOfSpoiledTrees(t *testing.T) {
	for name, spoil := range map[string]func(*history.Op){
		"done before it was asked": func(o *history.Op) { o.Call, o.Return = o.Call+80, o.Return+80 },
		"done after its answer":    func(o *history.Op) { o.Call, o.Return = o.Call-70, o.Return-70 },
		"refused, and done":        func(o *history.Op) { o.Answer = "not found" },
		"granted, and not done":    func(o *history.Op) { o.Answer = history.OK },
		"done elsewhere":           func(o *history.Op) { o.Path = "c" },
	} {
		illegal := 0
		for seed := range uint64(150) {
			rng := rand.New(rand.NewPCG(seed, 6))
			ops := treeHistory(rng, 14)
			spoil(ops[rng.IntN(len(ops))])
			if decide("tree-1", ops, forever, 0) == porcupine.Ok {
				continue
			}
			if illegal++; witnessed("tree-1", ops) {
				t.Fatalf("%s, seed %d: the witness passes %v", name, seed, ops)
			}
		}
		if illegal < 10 {
			t.Errorf("%s: only %d were illegal", name, illegal)
		}
	}
}

// TestWitnessGivesUp: it does not try all 30! orders of changes without positions, none of which explains the read.
func TestWitnessGivesUp(t *testing.T) {
	ops := []*history.Op{get("never written", 3, 4)}
	for i := range 30 {
		ops = append(ops, set(fmt.Sprint(i), 1, 2, 0))
	}
	if witnessed("key-1", ops) {
		t.Error("it has passed")
	}
}
