package ufs

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
)

// inVirtualTime runs main on a virtual host.
func inVirtualTime(t *testing.T, main func(v *hosttest.Virtual)) {
	t.Helper()
	v := hosttest.NewVirtual(1)
	if err := v.Run(func() { main(v) }); err != nil {
		t.Error(err)
	}
}

// TestRateLimitBounds checks that the limiter never grants more than the rate allows, plus a burst
// and one call, and that the delay imposed on later callers stays bounded.
func TestRateLimitBounds(t *testing.T) {
	const rate, maxWait, largest = 100, 2 * time.Second, 50
	for seed := range uint64(20) {
		inVirtualTime(t, func(v *hosttest.Virtual) {
			r := rand.New(rand.NewPCG(seed, 1))
			p := newRateLimit(v, rate, maxWait)
			began := v.Now()
			granted := 0.0
			refused := 0
			for range 300 {
				_ = v.Sleep(context.Background(), time.Duration(r.Int64N(int64(400*time.Millisecond))))
				n := float64(1 + r.IntN(largest))
				switch err := p.take(context.Background(), "read", "o", n); {
				case dfs.IsKind(err, dfs.ResourceExhausted):
					refused++
					continue
				case err != nil:
					t.Error(err)
				}

				granted += n
				if bound := rate*(v.Now().Sub(began)+burst).Seconds() + largest; granted > bound {
					t.Errorf("seed %d: %v units after %v, at most %v", seed, granted, v.Now().Sub(began), bound)
					return
				}
				if ahead := p.bucket.Delay(); ahead > maxWait+largest*time.Second/rate {
					t.Errorf("seed %d: %v ahead of the clock", seed, ahead)
					return
				}
			}

			if refused > 0 {
				t.Errorf("seed %d: a single sequential caller was rejected %d times", seed, refused)
			}
		})
	}
}

// TestRateLimitCharge checks that charged units delay the next caller, and that neither waitForDebt
// nor a rejected call adds to the delay.
func TestRateLimitCharge(t *testing.T) {
	inVirtualTime(t, func(v *hosttest.Virtual) {
		ctx := context.Background()
		p := newRateLimit(v, 10, 3*time.Second)

		waited := func(call func() error) time.Duration {
			began := v.Now()
			if err := call(); err != nil {
				t.Error(err)
			}
			return v.Now().Sub(began).Round(time.Millisecond)
		}

		turn := func() error { return p.waitForDebt(ctx, "open", "o") }
		p.charge(10) // exactly the burst
		if w := waited(turn); w != 0 {
			t.Errorf("within the burst: %v", w)
		}

		p.charge(20)
		p.charge(0)
		p.charge(-5)
		if w := waited(turn); w != 2*time.Second {
			t.Errorf("after two seconds' worth of units: %v", w)
		}
		if w := waited(turn); w != 0 {
			t.Errorf("waitForDebt added a debt of %v", w)
		}

		p.charge(31)
		for range 5 {
			if err := p.take(ctx, "read", "o", 1000); !dfs.IsKind(err, dfs.ResourceExhausted) {
				t.Errorf("3.1 seconds ahead: %v", err)
			}
		}

		_ = v.Sleep(ctx, 100*time.Millisecond)
		if w := waited(func() error { return p.take(ctx, "read", "o", 1) }); w != 3*time.Second {
			t.Errorf("after rejected calls: waited %v, want 3s", w)
		}
	})
}

// TestBudgetStaysInBounds checks that the retry budget stays within its bounds, and that retries
// are allowed exactly while more than half remains.
func TestBudgetStaysInBounds(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	s := &retry{o: RetryOptions{Budget: 6}, budget: 6}
	for range 20_000 {
		if r.IntN(12) > 0 {
			s.earn()
		} else if ok := s.spend(); ok != (s.budget > 3) {
			t.Fatalf("retried: %v, with %v of 6 left", ok, s.budget)
		}
		if s.budget < 0 || s.budget > 6 {
			t.Fatalf("the budget is %v", s.budget)
		}
	}

	for range 100 {
		s.spend()
	}

	if s.budget != 0 || s.spend() {
		t.Errorf("after a hundred failures %v is left", s.budget)
	}
}
