package checker

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
)

// registerHistory returns a history of n writes to one register, each followed by two reads. The
// argument stale selects one write, counting from 1. After that write, the second read wrongly
// returns the previous value. If stale is 0, the history is correct.
func registerHistory(n, stale int) *history.History {
	h := &history.History{Header: history.Header{Seed: 1, Masters: 3, Clients: 2}}
	for i := 1; i <= n; i++ {
		at := int64(i) * 1000
		found := fmt.Sprintf("v=%d", i)
		if i == stale {
			found = fmt.Sprintf("v=%d", i-1)
		}

		h.Ops = append(h.Ops,
			&history.Op{
				Kind: history.Set, Subject: "key-1", Path: "v", Value: fmt.Sprint(i), Call: at, Return: at + 100,
				Result: history.OK,
			},
			&history.Op{
				Kind: history.Get, Client: 1, Subject: "key-1", Call: at + 200, Return: at + 300, Result: history.OK,
				Found: fmt.Sprintf("v=%d", i),
			},
			&history.Op{
				Kind: history.Get, Client: 1, Subject: "key-1", Call: at + 400, Return: at + 500,
				Result: history.OK, Found: found,
			})
	}

	h.Faults = []*history.Fault{
		{Fault: "pause", Node: "m2", Begin: int64(stale)*1000 + 150, End: int64(stale)*1000 + 450},
	}
	return h
}

// TestLinearizable checks the verdict and counts for a correct history, and that an empty history
// is undecided.
func TestLinearizable(t *testing.T) {
	h := registerHistory(500, 0)
	h.Ops = append(h.Ops,
		&history.Op{Kind: history.Mkdir, Subject: "tree-1", Path: "a", Call: 1, Return: 2, Result: history.Unknown},
		&history.Op{Kind: history.Stat, Subject: "tree-1", Path: "b", Call: 1, Return: 2, Result: "not found"},
		&history.Op{Kind: history.List, Subject: "tree-1", Call: 1, Return: 2, Result: history.OK},
		&history.Op{Kind: history.Mkdir, Subject: "tree-1", Path: "c", Call: 3, Return: 4, Result: history.OK})

	r := Check(h, Config{})
	if r.Verdict != Linearizable || r.Operations != (Count{2, 1504, 1502, 1, 1}) ||
		r.Trees != (Count{1, 4, 2, 1, 1}) || r.Keys.All != 1500 || r.Faults["pause"].Injected != 1 {
		t.Errorf("%+v", r)
	}

	if r := Check(&history.History{}, Config{}); r.Verdict != Undecided {
		t.Errorf("verdict for an empty history is %s", r.Verdict)
	}
}

// TestWindow checks that a stale read among 1,500 operations is minimized and shown with its
// concurrent fault.
func TestWindow(t *testing.T) {
	h := registerHistory(500, 300)
	r := Check(h, Config{})
	if r.Verdict != Violation || len(r.Violations) != 1 {
		t.Fatalf("%+v", r)
	}

	w := r.Violations[0]
	if w.Begin != 300_400 || w.End != 300_500 || w.Operations > 2 || !strings.Contains(w.Last, "[v=299]") {
		t.Errorf("%+v", w)
	}

	var text, page bytes.Buffer
	if err := w.Timeline(&text, h.Faults, time.Microsecond); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"key-1: no order explains", "NEMESIS    pause m2", "set /v = 300: ok", "get /: ok [v=299]",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the timeline lacks %q:\n%s", want, text.String())
		}
	}

	if err := w.Visualize(&page, h.Faults, time.Minute); err != nil || !strings.Contains(page.String(), "pause m2") ||
		!strings.Contains(page.String(), "<html") {
		t.Errorf("visualization: %v, %d bytes", err, page.Len())
	}
}

// TestUndecided checks that a timeout does not count as a pass.
func TestUndecided(t *testing.T) {
	h := &history.History{}
	// The search must try every order of these concurrent writes, and none explains the read.
	for i := range 40 {
		h.Ops = append(h.Ops,
			&history.Op{
				Kind: history.Set, Subject: "key-1", Path: fmt.Sprint(i), Value: "1", Call: 1, Return: 2,
				Result: history.Unknown,
			})
	}

	h.Ops = append(h.Ops,
		&history.Op{Kind: history.Get, Subject: "key-1", Call: 3, Return: 4, Result: history.OK, Found: "x=1"})
	if r := Check(h, Config{Timeout: 20 * time.Millisecond}); r.Verdict != Undecided || len(r.Undecided) != 1 {
		t.Errorf("%+v", r)
	}
}
