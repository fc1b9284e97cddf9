package auth

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/overload"
)

// Admit waits until a request of c may run, and returns the function that ends it. Each user has a
// share of the gateway, so slow requests delay only their own user. Admit returns ResourceExhausted
// if the wait takes longer than overload.MaxDelay.
func (a *Authenticator) Admit(ctx context.Context, c Caller) (done func(), err error) {
	user := c.Identity().User
	if !a.running.TryAcquire(user, 1) {
		ctx, cancel := context.WithTimeout(ctx, overload.MaxDelay)
		defer cancel()
		if a.running.Acquire(ctx, user, 1) != nil {
			return nil, dfs.Errorf(dfs.ResourceExhausted, "serve request", "",
				"the gateway is busy with other requests of %q: send fewer at a time", user)
		}
	}
	return func() { a.running.Release(user, 1) }, nil
}
