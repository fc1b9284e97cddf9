package world

import (
	"slices"
	"testing"
	"time"
)

// TestBetween checks that Net.between finds the sessions between two nodes whichever node is the
// client, and whether they were created before or after its index was built.
func TestBetween(t *testing.T) {
	w := New(1)
	defer w.Close()

	a := w.NewNode("a", NodeConfig{})
	b := w.NewNode("b", NodeConfig{})
	c := w.NewNode("c", NodeConfig{})

	want := func(open ...*session) {
		t.Helper()
		if got := w.Net.between("b", "a"); !slices.Equal(got, open) {
			t.Errorf("%v, want %v", got, open)
		}
	}

	early := w.Net.connect(a, &server{node: b})
	w.Net.connect(a, &server{node: c})
	w.Net.connect(a, &server{node: b}).close(w.Net)
	if w.Net.pairs != nil {
		t.Error("the index was built before it was needed")
	}

	want(early)
	late := w.Net.connect(b, &server{node: a})
	want(early, late)
	early.close(w.Net)
	want(late)
}

// TestPipeKeepsOrder checks that messages arrive in order despite jitter, including one sent as the
// queue drains.
func TestPipeKeepsOrder(t *testing.T) {
	w := New(1)
	defer w.Close()

	p := &pipe{net: w.Net, from: &nic{}, to: &nic{}}
	var got []int
	for i := range 20 {
		p.send(1, func() { got = append(got, i) })
	}

	p.send(1, func() {
		p.send(1, func() { got = append(got, 20) })
	})
	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}
	if len(got) != 21 || !slices.IsSorted(got) {
		t.Errorf("arrived: %v", got)
	}
	if p.first != nil || p.last != nil {
		t.Error("an idle pipe retains a message")
	}
}
