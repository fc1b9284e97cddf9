package nemesis

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"
	"time"
)

// TestFates: about the share is lost, by the seed; each of these is late and whole, or cut short with its connection.
func TestFates(t *testing.T) {
	lost := func(seed uint64) (which []int) {
		n := NewNetwork(nil)
		n.Lose(0.1, seed)
		sent, broken := chunk{[]byte("entry"), time.Now()}, 0
		for i := range 3000 {
			c, breaks := n.fate(sent)
			if breaks == (len(c.data) == len(sent.data)) {
				t.Fatalf("%q arrives, and the connection breaks: %t", c.data, breaks)
			}
			if breaks {
				broken++
			}
			if breaks || c.at.Sub(sent.at) == resendAfter {
				which = append(which, i)
			}
		}
		if len(which) < 240 || len(which) > 360 || broken < 60 || broken > 140 || n.Lost() != int64(len(which)) {
			t.Errorf("%d lost, %d counted, %d with their connection", len(which), n.Lost(), broken)
		}
		return which
	}
	if !slices.Equal(lost(1), lost(1)) || slices.Equal(lost(1), lost(2)) {
		t.Error("what is lost does not follow from the seed")
	}
}

// TestLossLeavesNoHole: a connection that has lost bytes ends, and a healed network loses none.
func TestLossLeavesNoHole(t *testing.T) {
	n, c, r := echo(t)
	n.Lose(1, 1)
	if n.Heal(); !say(t, c, r, soon) || n.Lost() != 0 {
		t.Fatal("a healed network loses")
	}
	n.Lose(1, 1)
	for tries := 0; say(t, c, r, soon); tries++ {
		if tries == 20 {
			t.Fatal("everything is lost, and the connection holds")
		}
	}
	if _, err := io.ReadAll(r); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a line is missing, and the connection goes on")
	}
}
