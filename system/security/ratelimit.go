package security

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	maxLimitedUsers = 50_000 // beyond this, all users start again with a full allowance
	maxRateDelay    = time.Second
)

// RateLimit limits the operations per second of each user. It is safe for concurrent use.
type RateLimit struct {
	h         host.Host
	perSecond float64

	mu    sync.Mutex
	users map[string]*flow.Limiter
}

// NewRateLimit returns a RateLimit. If perSecond is 0, it limits nothing.
func NewRateLimit(h host.Host, perSecond int) *RateLimit {
	return &RateLimit{h: h, perSecond: float64(perSecond), users: map[string]*flow.Limiter{}}
}

// Wait delays n operations that p sends as user until they are within the user's rate. If that
// would take longer than a second, it returns ResourceExhausted. Admins, workers and masters are
// not limited.
func (r *RateLimit) Wait(ctx context.Context, p *Principal, user string, n int) error {
	if r.perSecond == 0 || n == 0 || p.Has(Admin|Worker|Master) {
		return nil
	}

	r.mu.Lock()
	limiter := r.users[user]
	if limiter == nil {
		if len(r.users) >= maxLimitedUsers {
			clear(r.users)
		}
		limiter = flow.NewLimiter(r.h, r.perSecond, r.perSecond)
		r.users[user] = limiter
	}
	r.mu.Unlock()

	delay, ok := limiter.Reserve(float64(n), maxRateDelay)
	if !ok {
		return dfs.Errorf(dfs.ResourceExhausted, "admit request", "",
			"user %q has exceeded %.0f operations per second: slow down, or raise security.rate", user, r.perSecond)
	} else if delay == 0 {
		return nil
	}
	return r.h.Sleep(ctx, delay)
}
