package flow

import (
	"math"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
)

// MaxDelay caps the delays that a Limiter reports, which are unbounded at very low rates.
const MaxDelay = 24 * time.Hour

// Limiter is a token bucket whose balance may become negative. That lets a request of any size
// proceed, while later requests wait until the balance is back at zero. Setting the clock back
// neither adds nor removes tokens. A Limiter never blocks, and is safe for concurrent use.
type Limiter struct {
	h host.Host

	mu       sync.Mutex
	rate     float64 // tokens per second
	burst    float64
	balance  float64
	refilled time.Time
}

// NewLimiter returns a full bucket that holds burst tokens and gains perSecond tokens a second.
func NewLimiter(h host.Host, perSecond, burst float64) *Limiter {
	return &Limiter{h: h, rate: perSecond, burst: burst, balance: burst, refilled: h.Now()}
}

// lock locks l.mu and adds the tokens earned since the last call.
func (l *Limiter) lock() {
	l.mu.Lock()
	now := l.h.Now()
	l.credit(l.rate * max(now.Sub(l.refilled).Seconds(), 0))
	l.refilled = now
}

func (l *Limiter) credit(n float64) { l.balance = max(l.balance, min(l.balance+n, l.burst)) }

func (l *Limiter) delay() time.Duration {
	if l.balance >= 0 {
		return 0
	}
	return time.Duration(math.Round(min(-l.balance/l.rate, MaxDelay.Seconds()) * float64(time.Second)))
}

// SetRate changes the rate and the burst from now on. It keeps the balance.
func (l *Limiter) SetRate(perSecond, burst float64) {
	l.lock()
	defer l.mu.Unlock()
	l.rate, l.burst = perSecond, burst
}

// Allow takes n tokens if the bucket holds that many, and reports whether it did.
func (l *Limiter) Allow(n float64) bool {
	l.lock()
	defer l.mu.Unlock()
	if l.balance < n {
		return false
	}
	l.balance -= n
	return true
}

// Delay returns the time until a negative balance is back at zero, or 0 if it is not negative.
func (l *Limiter) Delay() time.Duration {
	l.lock()
	defer l.mu.Unlock()
	return l.delay()
}

// Reserve takes n tokens. It returns how long the caller must wait before it proceeds, which is the
// time until the previous balance would be back at zero. If that exceeds maxWait, it takes nothing
// and returns false.
func (l *Limiter) Reserve(n float64, maxWait time.Duration) (wait time.Duration, ok bool) {
	l.lock()
	defer l.mu.Unlock()
	wait = l.delay()
	if wait > maxWait {
		return 0, false
	}
	l.balance -= n
	return wait, true
}

// Charge takes n tokens regardless of the balance.
func (l *Limiter) Charge(n float64) {
	l.lock()
	defer l.mu.Unlock()
	l.balance -= n
}

// Refund returns n unused tokens, up to the burst.
func (l *Limiter) Refund(n float64) {
	l.lock()
	defer l.mu.Unlock()
	l.credit(n)
}
