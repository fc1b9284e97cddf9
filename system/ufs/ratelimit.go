package ufs

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// rateLimit applies one of Throttle's limits.
type rateLimit struct {
	h       host.Host
	bucket  *flow.Limiter // nil means unlimited
	maxWait time.Duration
}

const burst = time.Second

// newRateLimit returns a limit with its full burst available. A rate of zero or less is unlimited.
func newRateLimit(h host.Host, perSecond float64, maxWait time.Duration) *rateLimit {
	l := &rateLimit{h: h, maxWait: maxWait}
	if perSecond > 0 {
		l.bucket = flow.NewLimiter(h, perSecond, perSecond*burst.Seconds())
	}
	return l
}

// take blocks until n units may be used. If the wait would exceed maxWait, it returns
// ResourceExhausted and reserves nothing. If ctx ends during the wait, the units are not refunded.
func (l *rateLimit) take(ctx context.Context, op, path string, n float64) error {
	if n <= 0 {
		return nil
	}
	return l.wait(ctx, op, path, n)
}

// waitForDebt blocks until the rate limit has caught up with all units used so far. It consumes no
// units itself.
func (l *rateLimit) waitForDebt(ctx context.Context, op, path string) error {
	return l.wait(ctx, op, path, 0)
}

func (l *rateLimit) wait(ctx context.Context, op, path string, n float64) error {
	if l.bucket == nil {
		return nil
	}

	wait, ok := l.bucket.Reserve(n, l.maxWait)
	if !ok {
		return dfs.Errorf(dfs.ResourceExhausted, op, path, "the under-store mount's rate limit would delay this "+
			"request by more than %v: raise the limit or reduce the load", l.maxWait)
	}
	if wait == 0 {
		return nil
	}
	return dfs.Wrap(l.h.Sleep(ctx, wait), op, path)
}

// charge counts n units that were already used against the limit, without blocking. Later callers
// are delayed accordingly.
func (l *rateLimit) charge(n float64) {
	if l.bucket != nil && n > 0 {
		l.bucket.Charge(n)
	}
}
