package checker

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// treeHistory generates a linearizable history of overlapping operations on a directory tree, with
// correct journal positions. For each step, it draws random operations and results until the model
// accepts one.
func treeHistory(rng *rand.Rand, n int) (ops []*history.Op) {
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	paths := []string{"a", "b", "a/a", "b/a"}
	m := model.Of("tree-1")
	for state := m.Init(); len(ops) < n; {
		at := int64(100 + 10*len(ops))
		o := &history.Op{
			Subject: "tree-1", Call: at - rng.Int64N(25), Return: at + rng.Int64N(25), Position: uint64(at),
			Kind: pick(history.Mkdir, history.Create, history.Rename, history.Remove, history.Stat),
			Path: pick(paths...), To: pick(paths...), Token: len(ops) + 1,
			Result: pick(history.OK, history.OK, history.OK, "not found", "already exists", "not empty"),
			Found:  pick("a:d755", "b:d755", "a:w644", "b:w644"),
		}

		if ok, after := m.Step(state, o, nil); ok {
			ops, state = append(ops, o), after
		}
	}
	return ops
}

// TestWitnessAcceptsCorrectTrees checks that the replay in journal order verifies correct histories
// of a directory tree, even if one mutation lacks its journal position or its result. Trees need
// their own test, because the replay compares tree states by pointer and key states by value.
func TestWitnessAcceptsCorrectTrees(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		ops := treeHistory(rng, 20)
		switch o := ops[rng.IntN(len(ops))]; seed % 3 {
		case 1:
			o.Position = 0
		case 2:
			unknown(o)
		}

		if !witnessed("tree-1", ops) {
			t.Fatalf("seed %d was not verified: %v", seed, ops)
		}
	}
}

// TestWitnessRejectsCorruptedTrees corrupts one operation of a correct history but keeps its
// journal position. It checks that the replay in journal order rejects the result whenever
// Porcupine does.
func TestWitnessRejectsCorruptedTrees(t *testing.T) {
	for name, corrupt := range map[string]func(*history.Op){
		"applied before its call":   func(o *history.Op) { o.Call, o.Return = o.Call+80, o.Return+80 },
		"applied after its return":  func(o *history.Op) { o.Call, o.Return = o.Call-70, o.Return-70 },
		"failed but applied":        func(o *history.Op) { o.Result = "not found" },
		"succeeded but not applied": func(o *history.Op) { o.Result = history.OK },
		"applied to another path":   func(o *history.Op) { o.Path = "c" },
	} {
		illegal := 0
		for seed := range uint64(150) {
			rng := rand.New(rand.NewPCG(seed, 6))
			ops := treeHistory(rng, 14)
			corrupt(ops[rng.IntN(len(ops))])
			if decide("tree-1", ops, forever, 0) == porcupine.Ok {
				continue
			}
			illegal++
			if witnessed("tree-1", ops) {
				t.Fatalf("%s, seed %d: the witness accepted %v", name, seed, ops)
			}
		}

		if illegal < 10 {
			t.Errorf("%s: only %d were illegal", name, illegal)
		}
	}
}

// TestWitnessGivesUp checks that the replay in journal order stops at its step limit, instead of
// trying all 30! orders of 30 concurrent mutations that have no journal positions.
func TestWitnessGivesUp(t *testing.T) {
	ops := []*history.Op{get("never written", 3, 4)}
	for i := range 30 {
		ops = append(ops, set(fmt.Sprint(i), 1, 2, 0))
	}
	if witnessed("key-1", ops) {
		t.Error("the witness accepted a read of a value that was never written")
	}
}
