package nemesis

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestCutsPreserveData checks that all bytes arrive exactly once and in order while links are
// repeatedly cut, delayed and healed.
func TestCutsPreserveData(t *testing.T) { testenv.Virtual(t, testCutsPreserveData) }

func testCutsPreserveData(t *testing.T) {
	n, c, _ := echo(t)
	const total = 4 << 20
	rnd := rand.New(rand.NewPCG(1, 4))
	sent := make([]byte, total)
	for i := range sent {
		sent[i] = byte(rnd.Uint32())
	}

	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}

			direction := [][2]string{{"a", "b"}, {"b", "a"}}[i%2]
			if i%3 == 0 {
				n.Cut(direction[0], direction[1])
			} else {
				n.Delay(direction[0], direction[1], time.Duration(i%3)*time.Millisecond)
			}

			time.Sleep(time.Millisecond)
			n.Heal()
		}
	}()

	go func() {
		for rest := sent; len(rest) > 0; {
			k, err := c.Write(rest[:min(len(rest), 100_000)])
			if err != nil {
				return // the reader reports the failure
			}
			rest = rest[k:]
		}
	}()

	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
	got := make([]byte, total)
	if k, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("%d bytes of %d came back, equal %t: %v", k, total, bytes.Equal(got, sent), err)
	}

	close(stop)
	<-stopped
}

// TestCloseWhileCut checks that Close does not block on a cut link.
func TestCloseWhileCut(t *testing.T) { testenv.Virtual(t, testCloseWhileCut) }

func testCloseWhileCut(t *testing.T) {
	n, c, _ := echo(t)
	n.Cut("a", "b")
	if _, err := c.Write([]byte("held for ever\n")); err != nil {
		t.Fatal(err)
	}

	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()

	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("Close did not return")
	}

	if _, err := n.Front("late", "127.0.0.1:1"); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Front after Close: %v", err)
	}
}

// TestRetry checks that retry repeats a failing attempt until it succeeds, and passes it a context
// that has not expired.
func TestRetry(t *testing.T) {
	attempts := 0
	err := (&Nemesis{}).retry("add m1", func(ctx context.Context) error {
		attempts++
		if attempts < 3 {
			return errors.New("no leader")
		}
		return ctx.Err()
	})
	if err != nil || attempts != 3 {
		t.Errorf("%d attempts: %v", attempts, err)
	}
}

// TestScheduleSubset checks that a restricted schedule has exactly the chosen kinds, each once in
// the first round, and that the error for an unknown kind lists the valid ones.
func TestScheduleSubset(t *testing.T) {
	for seed := range uint64(20) {
		s, err := NewSchedule(seed, 3, Pause, Wipe, Slow)
		if err != nil {
			t.Fatal(err)
		}

		seen := map[string]int{}
		for i := range 30 {
			step := s.Next()
			seen[step.Fault]++
			if step.Node < 0 || step.Node > 2 || step.After <= 0 || step.Duration <= 0 || step.Delay <= 0 {
				t.Errorf("%+v", step)
			}
			if i == 2 && len(seen) != 3 {
				t.Errorf("seed %d: the first round has %v", seed, seen)
			}
		}

		if len(seen) != 3 || seen[Pause]+seen[Wipe]+seen[Slow] != 30 {
			t.Errorf("seed %d: %v", seed, seen)
		}
	}

	if _, err := NewSchedule(1, 3, "meteor"); err == nil || !strings.Contains(err.Error(), Replace) {
		t.Errorf("%v", err)
	}
}
