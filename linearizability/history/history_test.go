package history

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// example is a small valid history.
const example = `{"version":1,"seed":7,"masters":3,"clients":12}
{"kind":"mkdir","client":2,"subject":"tree-4","path":"a/b","call":1200345,"return":1900100,"result":"ok"}
{"kind":"stat","client":3,"subject":"tree-4","path":"a","call":1300000,"return":1400000,"result":"ok","found":"a:d755"}
{"fault":"pause","node":"m2","begin":1250000,"end":2250000}
{"end":3}
`

// TestRoundTrip checks that reading and rewriting a history reproduces it exactly.
func TestRoundTrip(t *testing.T) {
	h, err := Read(strings.NewReader(example))
	if err != nil {
		t.Fatal(err)
	}
	if len(h.Ops) != 2 || len(h.Faults) != 1 || h.Seed != 7 || h.Ops[1].Found != "a:d755" ||
		h.Faults[0].End != 2250000 {
		t.Fatalf("%+v", h)
	}

	var out bytes.Buffer
	w := NewWriter(&out, h.Header)
	w.Op(h.Ops[0])
	w.Op(h.Ops[1])
	w.Fault(h.Faults[0])
	if err := w.Close(); err != nil || out.String() != example {
		t.Errorf("%v, written:\n%s", err, out.String())
	}
}

// TestReadIsStrict checks that every format error is rejected with its line number.
func TestReadIsStrict(t *testing.T) {
	change := func(from, to string) string { return strings.Replace(example, from, to, 1) }
	for name, c := range map[string]struct{ text, want string }{
		"nothing": {"", "last line is missing"},
		"no end":  {change(`{"end":3}`+"\n", ""), "last line is missing"},
		"missing line": {
			change(`{"fault":"pause","node":"m2","begin":1250000,"end":2250000}`+"\n", ""),
			"line 4: the trailer does not match",
		},
		"data after trailer": {example + "{}\n", "line 6: unexpected data"},
		"another version":    {change(`"version":1`, `"version":2`), "line 1: format version 2"},
		"unknown field":      {change(`"path":"a/b"`, `"pfad":"a/b"`), "line 2: json: unknown field"},
		"two values":         {change(`"result":"ok"}`, `"result":"ok"} {}`), "line 2: unexpected data"},
		"no such op": {
			change(`"kind":"mkdir"`, `"kind":"set"`), `line 2: subject "tree-4" has no operation "set"`,
		},
		"invalid result":     {change(`"result":"ok"`, `"result":"unavailable"`), "line 2: result"},
		"return before call": {change(`"return":1900100`, `"return":5`), "line 2: the operation returned at 5"},
		"no token":           {change(`"kind":"mkdir"`, `"kind":"create"`), "line 2: create has token 0"},
		"end before begin":   {change(`"end":2250000`, `"end":1`), "line 4: the fault ended at 1"},
	} {
		if _, err := Read(strings.NewReader(c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// FuzzRead checks that Read never panics and that any accepted history round-trips.
func FuzzRead(f *testing.F) {
	f.Add([]byte(example))
	f.Add([]byte("{}\n{\"end\":0}\n"))

	f.Fuzz(func(t *testing.T, text []byte) {
		h, err := Read(bytes.NewReader(text))
		if err != nil {
			return
		}

		var out bytes.Buffer
		w := NewWriter(&out, h.Header)
		for _, o := range h.Ops {
			w.Op(o)
		}

		for _, f := range h.Faults {
			w.Fault(f)
		}

		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if again, err := Read(&out); err != nil || !reflect.DeepEqual(h, again) {
			t.Errorf("%v:\n%+v\n%+v", err, h, again)
		}
	})
}

// TestResultOf checks that an error is recorded by its kind only if it guarantees that the
// operation had no effect, and otherwise as Unknown.
func TestResultOf(t *testing.T) {
	for want, err := range map[string]error{
		OK: nil, "not found": dfs.Errorf(dfs.NotFound, "stat", "/a", ""),
		"not empty": dfs.Wrap(dfs.Errorf(dfs.NotEmpty, "", "", ""), "remove", "/a"),
	} {
		if got := ResultOf(err); got != want {
			t.Errorf("%v: %q, want %q", err, got, want)
		}
	}

	for _, err := range []error{
		context.DeadlineExceeded, context.Canceled, errors.New("x"), dfs.Errorf(dfs.Unavailable, "", "", ""),
		dfs.Errorf(dfs.SessionExpired, "", "", ""),
	} {
		if got := ResultOf(err); got != Unknown {
			t.Errorf("%v: %q, want unknown", err, got)
		}
	}
}

// fullDisk is a writer that fails once it has accepted free bytes.
type fullDisk struct{ free int }

func (d *fullDisk) Write(p []byte) (int, error) {
	if len(p) > d.free {
		return 0, errors.New("no space left")
	}
	d.free -= len(p)
	return len(p), nil
}

// TestFullDisk checks that Close reports an earlier write error, even if space became available
// since.
func TestFullDisk(t *testing.T) {
	disk := &fullDisk{}
	w := NewWriter(disk, Header{})
	op := &Op{Kind: Stat, Subject: "tree-1", Result: OK, Found: strings.Repeat("x", 1000)}
	for range 2000 { // enough to overflow the buffer
		w.Op(op)
	}

	disk.free = 1 << 30
	w.Op(op)
	if err := w.Close(); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("%v", err)
	}
}

// TestManyWriters checks that concurrent writes produce intact lines, in order per client.
func TestManyWriters(t *testing.T) {
	const clients, each = 8, 200
	var out bytes.Buffer
	w := NewWriter(&out, Header{Clients: clients})
	var all sync.WaitGroup
	for c := range clients {
		all.Go(func() {
			for i := range each {
				w.Op(&Op{Kind: Get, Client: c, Subject: "key-1", Call: int64(i), Return: int64(i), Result: Unknown})
			}
			w.Fault(&Fault{Fault: "kill", Node: "m1"})
		})
	}

	all.Wait()
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	h, err := Read(&out)
	if err != nil || len(h.Ops) != clients*each || len(h.Faults) != clients {
		t.Fatalf("%v: %+v", err, h)
	}

	next := make([]int64, clients)
	for _, o := range h.Ops {
		if o.Call != next[o.Client] {
			t.Fatalf("client %d: operation %d comes after %d", o.Client, o.Call, next[o.Client]-1)
		}
		next[o.Client]++
	}
}

// TestTruncation checks that a history truncated at any byte is rejected.
func TestTruncation(t *testing.T) {
	for n := range len(example) - 1 {
		if h, err := Read(strings.NewReader(example[:n])); err == nil {
			t.Errorf("%d of %d bytes parsed as a history of %d operations", n, len(example), len(h.Ops))
		}
	}
}

// TestLineTooLong checks that a line longer than maxLineBytes is an error.
func TestLineTooLong(t *testing.T) {
	long := strings.Replace(example, `"found":"a:d755"`, `"found":"`+strings.Repeat("x", maxLineBytes)+`"`, 1)
	if _, err := Read(strings.NewReader(long)); !errors.Is(err, bufio.ErrTooLong) {
		t.Errorf("%v", err)
	}
}

// TestStrings checks how operations and faults are formatted.
func TestStrings(t *testing.T) {
	for want, s := range map[string]interface{ String() string }{
		"mkdir /a/b: ok":                    &Op{Kind: Mkdir, Path: "a/b", Result: OK},
		"stat /a: ok [a:d755]":              &Op{Kind: Stat, Path: "a", Result: OK, Found: "a:d755"},
		"stat /a: not found":                &Op{Kind: Stat, Path: "a", Result: "not found"},
		"list /: ok []":                     &Op{Kind: List, Result: OK},
		"rename /a to /b only new: unknown": &Op{Kind: Rename, Path: "a", To: "b", Only: OnlyNew, Result: Unknown},
		"set /k = v only old: ok":           &Op{Kind: Set, Path: "k", Value: "v", Only: OnlyOld, Result: OK},
		"chmod /a 755: ok":                  &Op{Kind: Chmod, Path: "a", Mode: 0o755, Result: OK},
		"complete / #17: stale":             &Op{Kind: Complete, Token: 17, Result: "stale"},
		"pause m2":                          &Fault{Fault: "pause", Node: "m2"},
		"transfer m1 failed: no candidate":  &Fault{Fault: "transfer", Node: "m1", Error: "no candidate"},
	} {
		if got := s.String(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
