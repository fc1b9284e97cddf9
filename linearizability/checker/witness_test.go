package checker

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

func set(value string, call, end int64, position uint64) *history.Op {
	return &history.Op{
		Kind: history.Set, Subject: "key-1", Path: "v", Value: value, Call: call, Return: end, Result: history.OK,
		Position: position,
	}
}

func get(value string, call, end int64) *history.Op {
	return &history.Op{
		Kind: history.Get, Subject: "key-1", Call: call, Return: end, Result: history.OK, Found: "v=" + value,
	}
}

func unknown(o *history.Op) *history.Op {
	o.Result, o.Position = history.Unknown, 0
	return o
}

// TestWitness checks which histories can be verified by replaying them in journal order, and that
// wrong or missing journal positions never change the verdict.
func TestWitness(t *testing.T) {
	type ops = []*history.Op
	for name, tt := range map[string]struct {
		ops       ops
		witnessed int
		verdict   string
	}{
		"by position, not by call": {ops{set("a", 1, 5, 2), set("b", 2, 6, 1), get("a", 7, 8)}, 1, Linearizable},
		"wrong positions":          {ops{set("a", 1, 5, 1), set("b", 2, 6, 2), get("a", 7, 8)}, 0, Linearizable},
		"one position for two":     {ops{set("a", 1, 5, 1), set("b", 2, 6, 1), get("a", 7, 8)}, 1, Linearizable},
		"one without a position":   {ops{set("a", 1, 5, 1), set("b", 2, 6, 0), get("a", 7, 8)}, 1, Linearizable},
		"a read between two": {
			ops{set("a", 1, 5, 1), set("b", 1, 5, 2), get("a", 5, 8), get("b", 6, 7)}, 1, Linearizable,
		},
		"unknown write, seen much later": {
			ops{unknown(set("a", 1, 2, 0)), set("b", 3, 4, 1), get("b", 5, 6), get("a", 7, 8)}, 1, Linearizable,
		},
		"unknown write, never seen": {
			ops{set("b", 1, 2, 1), unknown(set("a", 3, 4, 0)), unknown(get("", 3, 4)), get("b", 5, 6)}, 1, Linearizable,
		},
		"positions against real time": {ops{set("a", 1, 2, 2), set("b", 3, 4, 1), get("a", 5, 6)}, 0, Violation},
		"a stale read":                {ops{set("a", 1, 2, 1), set("b", 3, 4, 2), get("a", 5, 6)}, 0, Violation},
		"a read of the future":        {ops{get("a", 1, 2), set("a", 3, 4, 1)}, 0, Violation},
		"unknown write, applied twice": {
			ops{unknown(set("a", 1, 2, 0)), get("a", 3, 4), set("b", 5, 6, 1), get("a", 7, 8)}, 0, Violation,
		},
	} {
		if r := Check(&history.History{Ops: tt.ops}, Config{}); r.Verdict != tt.verdict || r.Witnessed != tt.witnessed {
			t.Errorf("%s: %s with %d witnessed, want %s with %d",
				name, r.Verdict, r.Witnessed, tt.verdict, tt.witnessed)
		}
	}
}

// TestWitnessAgreesWithPorcupine checks on random histories that the replay in journal order never
// accepts a history that Porcupine rejects.
func TestWitnessAgreesWithPorcupine(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 4))
	passed, illegal := 0, 0
	for range 5000 {
		var ops []*history.Op
		for range 6 {
			value := fmt.Sprint(rng.IntN(2))
			call := rng.Int64N(12)
			o := set(value, call, call+rng.Int64N(5), rng.Uint64N(4))
			switch rng.IntN(8) {
			case 0, 1, 2:
				o = get(value, o.Call, o.Return)
			case 3:
				o = unknown(o)
			case 4:
				o.Only = history.OnlyNew
				o.Result = []string{history.OK, "already exists"}[rng.IntN(2)]
			}
			ops = append(ops, o)
		}

		switch seen, legal := witnessed("key-1", ops), decide("key-1", ops, forever, 0) == porcupine.Ok; {
		case seen && !legal:
			t.Fatalf("the witness accepted %v", ops)
		case seen:
			passed++
		case !legal:
			illegal++
		}
	}

	if passed < 500 || illegal < 500 {
		t.Errorf("%d passed and %d were illegal: want at least 500 of each", passed, illegal)
	}
}

// TestWitnessOnLongHistory checks that the replay in journal order verifies 100,000 operations on
// one key, about sixteen of which overlap at any time, without falling back to Porcupine.
func TestWitnessOnLongHistory(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 4))
	h := &history.History{}
	for i := range int64(50_000) {
		at, value := 1000+10*i, fmt.Sprint(i)
		h.Ops = append(h.Ops, set(value, at-rng.Int64N(80), at+rng.Int64N(80), uint64(i+1)),
			get(value, at-rng.Int64N(80), at+rng.Int64N(80)))
	}
	if r := Check(h, Config{Timeout: time.Nanosecond}); r.Verdict != Linearizable || r.Witnessed != 1 {
		t.Errorf("%+v", r)
	}
}
