// Package flow provides backoff, rate limiting and duplicate suppression on top of host.Host, so
// that they also work in virtual time. It also has a bounded map for the histories that such
// decisions need.
package flow

import (
	"context"
	"math"
	"time"

	"github.com/forebay/forebay/system/host"
)

// Backoff is a policy of exponentially growing delays between attempts.
type Backoff struct {
	// Base is the delay after the first attempt. It doubles with each further attempt.
	Base time.Duration
	// Max caps the delay. Zero means no cap.
	Max time.Duration
	// Jitter is the largest fraction, from 0 to 1, by which a delay is shortened at random. It
	// keeps callers that failed together from retrying together.
	Jitter float64
}

// Delay returns how long to wait after the given attempt, counted from 1.
func (b Backoff) Delay(h host.Host, attempt int) time.Duration {
	limit := b.Max
	if limit <= 0 {
		limit = math.MaxInt64 / 2
	}

	delay := limit
	if doublings := max(attempt-1, 0); b.Base <= limit>>doublings {
		delay = b.Base << doublings
	}
	if span := time.Duration(b.Jitter * float64(delay)); span > 0 {
		delay += time.Duration(h.Rand().Int64N(int64(span)+1)) - span
	}
	return delay
}

// Wait sleeps for Delay(h, attempt). It returns ctx.Err() if ctx ends first.
func (b Backoff) Wait(ctx context.Context, h host.Host, attempt int) error {
	return h.Sleep(ctx, b.Delay(h, attempt))
}
