package fuse

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// texts are the records that a successor would find now, and then one who follows him after a change that has the number of the unfinished one.
func texts(t *testing.T, l *ledger) (all []string) {
	t.Helper()
	first := ledgerIn(slices.Clone(l.memory))
	_, err := first.recover()
	ok(t, err)
	first.begin()
	first.commit()
	next := ledgerIn(first.memory)
	found, err := next.recover()
	ok(t, err)
	for _, c := range found[ofNode] {
		var text string
		next.read(c).text(&text)
		all = append(all, text)
	}
	slices.Sort(all)
	return all
}

// TestLedgerChangesAreWhole: INV-7 and INV-8. A death after any step of a change leaves what was there before it, and thousands of changes take the
// room of the few records that last.
func TestLedgerChangesAreWhole(t *testing.T) {
	l, rng := ledgerIn(make([]byte, 32<<10)), rand.New(rand.NewPCG(1, 2))
	var cells [12]cell
	var model [12]string
	var want []string
	for change := range 2000 {
		l.begin()
		for range 1 + rng.IntN(3) {
			i := rng.IntN(len(cells))
			if model[i] = ""; rng.IntN(4) == 0 {
				l.end(&cells[i])
			} else {
				model[i] = strings.Repeat(string(rune('a'+change%26)), 1+rng.IntN(300))
				l.blank().text(&model[i])
				l.put(&cells[i], ofNode)
			}
			if got := texts(t, l); !slices.Equal(got, want) {
				t.Fatalf("within change %d: %q, want %q", change, got, want)
			}
		}
		l.commit()
		want = slices.DeleteFunc(slices.Sorted(slices.Values(model[:])), func(s string) bool { return s == "" })
	}
}

// TestLedgerRefused: nobody goes on with a ledger that lacks something or is not understood.
func TestLedgerRefused(t *testing.T) {
	add := func(l *ledger) (c cell) {
		l.begin()
		defer l.commit()
		l.blank()
		l.put(&c, ofKernel)
		return c
	}
	for name, spoil := range map[string]func(*ledger){
		"full": func(l *ledger) {
			told := 0
			l.full = func() { told++ }
			for range 100 {
				add(l)
			}
			if told != 1 {
				t.Errorf("that it is full was told %d times", told)
			}
		},
		"another release": func(l *ledger) { l.head.format.Add(1) },
		"no size":         func(l *ledger) { l.at(add(l)).sizeLog = 0 },
		"beyond its end":  func(l *ledger) { l.at(add(l)).sizeLog = 20 },
		"beyond its cell": func(l *ledger) { l.at(add(l)).length = 100 },
		"no such record":  func(l *ledger) { l.at(add(l)).kind = ofHandle },
	} {
		l := ledgerIn(make([]byte, 1<<10))
		spoil(l)
		f := unmounted(t, unconnected(t))
		f.keepIn(ledgerIn(l.memory))
		if _, err := f.restore(nil); !errors.Is(err, errLedger) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzRecords: no bytes make a reader of records panic.
func FuzzRecords(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, record []byte) {
		in := func() *fields { return &fields{reads: true, bytes: record} }
		(&nodeRecord{node: &node{}}).layout(in())
		(&contentRecord{content: &content{}}).layout(in())
		(&handle{}).layout(in())
		(&listing{}).layout(in())
		(&stagedFile{}).layout(in())
		(&greeting{}).layout(in())
	})
}

// TestLedgerCostsLookupsNoMemory: to write a node down makes no garbage.
func TestLedgerCostsLookupsNoMemory(t *testing.T) {
	f := noting(t, unconnected(t))
	look := func() { f.tree.look(rootNode, "name", 7, 0, false, false) }
	look()
	if n := testing.AllocsPerRun(100, look); n != 0 {
		t.Errorf("%v allocations for a look", n)
	}
}
