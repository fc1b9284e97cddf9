package nemesis

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestApplyLoss checks that data is lost at the configured rate, in a pattern that depends on the
// seed. Lost data must either arrive late, or arrive truncated and break its connection.
func TestApplyLoss(t *testing.T) { testenv.Virtual(t, testApplyLoss) }

func testApplyLoss(t *testing.T) {
	lost := func(seed uint64) (which []int) {
		n := NewNetwork(nil)
		n.Lose("", 0.1, seed)

		sent, broken := chunk{[]byte("entry"), time.Now()}, 0
		for i := range 3000 {
			c, breaks := n.applyLoss([2]string{"a", "b"}, sent)
			if breaks == (len(c.data) == len(sent.data)) {
				t.Fatalf("%q arrived, connection broken: %t", c.data, breaks)
			}
			if breaks {
				broken++
			}
			if breaks || c.at.Sub(sent.at) == retransmitDelay {
				which = append(which, i)
			}
		}

		if len(which) < 240 || len(which) > 360 || broken < 60 || broken > 140 || n.Lost() != int64(len(which)) {
			t.Errorf("%d lost, %d counted, %d broke the connection", len(which), n.Lost(), broken)
		}
		return which
	}
	if !slices.Equal(lost(1), lost(1)) || slices.Equal(lost(1), lost(2)) {
		t.Error("losses are not determined by the seed")
	}
}

// TestLossLeavesNoGap checks that a connection is closed if it loses bytes, and that a healed
// network loses none.
func TestLossLeavesNoGap(t *testing.T) { testenv.Virtual(t, testLossLeavesNoGap) }

func testLossLeavesNoGap(t *testing.T) {
	n, c, r := echo(t)
	n.Lose("", 1, 1)
	n.Heal()
	if !ping(t, c, r, longWait) || n.Lost() != 0 {
		t.Fatal("a healed network lost data")
	}

	n.Lose("", 1, 1)
	for attempts := 0; ping(t, c, r, longWait); attempts++ {
		if attempts == 20 {
			t.Fatal("the connection survived 100% loss")
		}
	}

	if _, err := io.ReadAll(r); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a line was lost but the connection stayed open")
	}
}
