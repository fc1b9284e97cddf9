package flow

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
)

// TestBackoff checks that delays double up to the cap without overflowing, and that jitter covers
// its whole range.
func TestBackoff(t *testing.T) {
	h := hosttest.NewVirtual(1)
	b := Backoff{Base: 10, Max: 50}
	for attempt, want := range map[int]time.Duration{0: 10, 1: 10, 2: 20, 3: 40, 4: 50, 64: 50, 1000: 50} {
		if got := b.Delay(h, attempt); got != want {
			t.Errorf("attempt %d: %v, want %v", attempt, got, want)
		}
	}

	if got := (Backoff{Base: time.Second, Jitter: .5}).Delay(h, 1000); got < time.Hour {
		t.Errorf("without a cap: %v", got)
	}

	b.Jitter = .5
	lowest := time.Hour
	highest := time.Duration(0)
	for range 1000 {
		d := b.Delay(h, 3)
		lowest, highest = min(lowest, d), max(highest, d)
	}

	if lowest != 20 || highest != 40 {
		t.Errorf("delays from %v to %v, want 20ns to 40ns", lowest, highest)
	}
}

// manualClock is a host whose clock the test sets.
type manualClock struct {
	host.Host
	now time.Time
}

func (c *manualClock) Now() time.Time { return c.now }

// TestLimiterAllow checks the burst and the rate, also when the clock jumps.
func TestLimiterAllow(t *testing.T) {
	clock := &manualClock{now: time.Unix(1000, 0)}
	l := NewLimiter(clock, 200, 2000)
	for _, step := range []struct {
		pass time.Duration
		want int
	}{
		{0, 2000}, {time.Second, 200}, {100 * time.Millisecond, 20}, {-time.Hour, 0}, {2 * time.Second, 400},
		{24 * time.Hour, 2000}, {0, 0},
	} {
		clock.now = clock.now.Add(step.pass)
		got := 0
		for l.Allow(1) {
			got++
		}
		if got != step.want {
			t.Errorf("after %v: %d tokens, want %d", step.pass, got, step.want)
		}
	}
}

// TestLimiterDebt checks reservations, refunds and rate changes while the balance is negative.
func TestLimiterDebt(t *testing.T) {
	l := NewLimiter(&manualClock{}, 10, 10)
	want := func(when string, delay time.Duration) {
		t.Helper()
		if got := l.Delay(); got != delay {
			t.Errorf("%s: delay %v, want %v", when, got, delay)
		}
	}

	if wait, ok := l.Reserve(30, 0); wait != 0 || !ok {
		t.Errorf("a request larger than the burst: %v, %v", wait, ok)
	}
	if _, ok := l.Reserve(1, time.Second); ok {
		t.Error("a reservation beyond maxWait was granted")
	}

	want("after a rejected reservation", 2*time.Second)
	l.SetRate(5, 5)
	want("at half the rate", 4*time.Second)
	l.Refund(1000)
	l.Charge(10)
	want("after a refund beyond the burst", time.Second)

	for _, rate := range []float64{0, 1e-300} {
		l.SetRate(rate, rate)
		want("at a vanishing rate", MaxDelay)
	}
}

// TestSingleflight checks that concurrent callers share one call, that a waiter can give up, and
// that a later caller starts a new call.
func TestSingleflight(t *testing.T) {
	h := hosttest.NewVirtual(1)
	ctx := context.Background()
	s := NewSingleflight[string, int](h)
	calls := 0
	slow := func() (int, error) {
		calls++
		return calls, h.Sleep(ctx, time.Second)
	}
	err := h.Run(func() {
		for i := range 3 {
			h.Go("caller", func() {
				if got, shared, err := s.Do(ctx, "key", slow); got != 1 || shared != (i > 0) || err != nil {
					t.Errorf("caller %d: %d, shared %v, %v", i, got, shared, err)
				}
			})
		}

		_ = h.Sleep(ctx, time.Millisecond)
		short, cancel := h.WithTimeout(ctx, time.Millisecond)
		defer cancel()

		if _, shared, err := s.Do(short, "key", slow); shared || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a waiter with a short deadline: shared %v, %v", shared, err)
		}

		_ = h.Sleep(ctx, time.Minute)
		if got, shared, _ := s.Do(ctx, "key", slow); got != 2 || shared || s.Len() != 0 {
			t.Errorf("a later caller: %d, shared %v, %d calls left", got, shared, s.Len())
		}
	})
	if err != nil {
		t.Error(err)
	}
}
