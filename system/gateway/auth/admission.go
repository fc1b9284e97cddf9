package auth

import (
	"context"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/connlimit"
	"github.com/forebay/forebay/system/overload"
)

// Admit waits until a request of c may run, and returns the function that ends it. path is what
// the request is for, and may be empty or invalid. Slow requests delay only those of the same user
// and bucket. Admit returns ResourceExhausted if the wait takes longer than overload.MaxDelay.
func (a *Authenticator) Admit(ctx context.Context, c Caller, path string) (done func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, overload.MaxDelay)
	defer cancel()

	// A bucket, a top-level directory, stands for its store: finding that would take an RPC.
	user := c.Identity().User
	bucket, _, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	done, err = a.admission.Acquire(ctx, user, strings.Clone(bucket), 1) // The HTTP server may reuse path's memory.
	if err != nil {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "serve request", "",
			"the gateway is busy with other requests of %q: send fewer at a time", user)
	}

	connlimit.MarkBusy(ctx)
	return done, nil
}
