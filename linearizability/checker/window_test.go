package checker

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
)

// registers generates a linearizable history of overlapping operations on several keys.
func registers(rng *rand.Rand, keys, ops int) *history.History {
	h := &history.History{Header: history.Header{Masters: 3, Clients: 4}}
	now := make([]int64, keys)
	values := make([]string, keys)
	for i := range ops {
		k := rng.IntN(keys)
		now[k] += 100
		o := &history.Op{
			Subject: fmt.Sprintf("key-%d", k), Client: i % 4, Call: now[k] - rng.Int64N(90),
			Return: now[k] + rng.Int64N(90), Result: history.OK,
		}
		if rng.IntN(3) == 0 {
			o.Kind = history.Set
			o.Path = "v"
			o.Value = fmt.Sprint(i)
			values[k] = "v=" + o.Value
		} else {
			o.Kind, o.Found = history.Get, values[k]
		}
		h.Ops = append(h.Ops, o)
	}
	return h
}

// TestCorruptedRead checks that a single wrong read is attributed to the right key and minimized to
// that read and its concurrent writes.
func TestCorruptedRead(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 3))
		h := registers(rng, 4, 600)
		if r := Check(h, Config{}); r.Verdict != Linearizable {
			t.Fatalf("seed %d: verdict for a correct history is %s: %v", seed, r.Verdict, r.Illegal)
		}

		at := rng.IntN(len(h.Ops))
		for !h.Ops[at].IsRead() {
			at = (at + 1) % len(h.Ops)
		}

		corrupted := h.Ops[at]
		corrupted.Found = "v=never"
		r := Check(h, Config{Jobs: 1 + int(seed%3)})
		if r.Verdict != Violation || len(r.Illegal) != 1 || r.Illegal[0] != corrupted.Subject ||
			len(r.Violations) != 1 {
			t.Errorf("seed %d: %s of %v, want one of %s", seed, r.Verdict, r.Illegal, corrupted.Subject)
			continue
		}

		if w := r.Violations[0]; w.Last != corrupted.String() || w.End != corrupted.Return ||
			w.Begin != corrupted.Call || w.Operations > 4 {
			t.Errorf("seed %d: %+v, want only %s and concurrent writes", seed, w, corrupted)
		}
	}
}

// TestManyViolations checks that the report lists every key whose history is not linearizable, but
// minimizes only the first few.
func TestManyViolations(t *testing.T) {
	h := registers(rand.New(rand.NewPCG(1, 3)), 9, 300)
	seen := map[string]bool{}
	for _, o := range h.Ops {
		if o.IsRead() && !seen[o.Subject] {
			seen[o.Subject], o.Found = true, "v=never"
		}
	}

	if r := Check(h, Config{}); len(r.Illegal) != 9 || len(r.Violations) != maxWindows ||
		r.Violations[0].Subject != "key-0" {
		t.Errorf("%v, %d minimized", r.Illegal, len(r.Violations))
	}
}

// TestTimelineIsBounded checks that a long timeline keeps its last lines, omits faults outside the
// window, and returns write errors.
func TestTimelineIsBounded(t *testing.T) {
	w := &Window{Subject: "key-1", Begin: 1000, End: 2000, Last: "the last"}
	for i := range int64(maxLines + 50) {
		w.ops = append(w.ops, &history.Op{
			Kind: history.Set, Path: "v", Value: fmt.Sprint(i), Call: 1000 + i, Return: 1000 + i, Result: history.OK,
		})
	}

	faults := []*history.Fault{
		{Fault: "kill", Node: "m1", Begin: 10, End: 20}, {Fault: "pause", Node: "m2", Begin: 900, End: 1990},
		{Fault: "mute", Node: "m3", Begin: 3000, End: 4000},
	}
	var text bytes.Buffer
	if err := w.Timeline(&text, faults, 0); err != nil {
		t.Fatal(err)
	}

	got := text.String()
	for part, want := range map[string]bool{
		"(51 earlier lines omitted)": true, "/v = 50:": true, fmt.Sprintf("/v = %d:", maxLines+49): true,
		"/v = 49:": false, "kill m1": false, "mute m3": false, "the last": true,
	} {
		if strings.Contains(got, part) != want {
			t.Errorf("contains %q: %v, want %v\n%.600s", part, !want, want, got)
		}
	}

	text.Reset()
	w.ops = w.ops[:3]
	if err := w.Timeline(&text, faults, time.Nanosecond); err != nil ||
		!strings.Contains(text.String(), "NEMESIS    pause m2") || strings.Contains(text.String(), "omitted") {
		t.Errorf("%v:\n%s", err, text.String())
	}

	for free := range 3 {
		if err := w.Timeline(&failingWriter{free: free}, faults, 0); !errors.Is(err, errFull) {
			t.Errorf("a full disk after %d writes: %v", free, err)
		}
	}
}

var errFull = errors.New("no space left")

// failingWriter fails after a given number of writes.
type failingWriter struct{ free int }

func (f *failingWriter) Write(p []byte) (int, error) {
	f.free--
	if f.free < 0 {
		return 0, errFull
	}
	return len(p), nil
}
