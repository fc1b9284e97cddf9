package auth

import (
	"context"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/connlimit"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
)

// admission divides a gateway among its users, and each user's share among the buckets. A bucket,
// which is a top-level directory, stands for its under store: finding the store would take an RPC.
type admission struct {
	perBucket int64
	users     *overload.Bulkhead[string]

	mu     sync.Mutex
	shares map[string]*userShare // the users with requests
}

type userShare struct {
	buckets  *overload.Bulkhead[string]
	requests int // running or waiting
}

func newAdmission(perBucket int64) *admission {
	return &admission{
		perBucket: perBucket, users: overload.NewBulkhead[string](&host.Real{}, 2*perBucket),
		shares: map[string]*userShare{},
	}
}

// Admit waits until a request of c may run, and returns the function that ends it. path is what
// the request is for, and may be empty or invalid. Slow requests delay only those of the same user
// and bucket. Admit returns ResourceExhausted if the wait takes longer than overload.MaxDelay.
func (a *Authenticator) Admit(ctx context.Context, c Caller, path string) (done func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, overload.MaxDelay)
	defer cancel()

	user := c.Identity().User
	bucket, _, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	done, err = a.admission.acquire(ctx, user, strings.Clone(bucket)) // The HTTP server may reuse path's memory.
	if err != nil {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "serve request", "",
			"the gateway is busy with other requests of %q: send fewer at a time", user)
	}

	connlimit.MarkBusy(ctx)
	return done, nil
}

func (a *admission) acquire(ctx context.Context, user, bucket string) (release func(), err error) {
	buckets := a.join(user)
	if err := buckets.Acquire(ctx, bucket, 1); err != nil {
		a.leave(user)
		return nil, err
	}

	releaseBucket := func() {
		buckets.Release(bucket, 1)
		a.leave(user)
	}
	if err := a.users.Acquire(ctx, user, 1); err != nil {
		releaseBucket()
		return nil, err
	}

	return func() {
		a.users.Release(user, 1)
		releaseBucket()
	}, nil
}

// join returns a user's pool, which lasts until each call has been undone by leave.
func (a *admission) join(user string) *overload.Bulkhead[string] {
	a.mu.Lock()
	defer a.mu.Unlock()

	share := a.shares[user]
	if share == nil {
		share = &userShare{buckets: overload.NewBulkhead[string](&host.Real{}, a.perBucket)}
		a.shares[user] = share
	}

	share.requests++
	return share.buckets
}

func (a *admission) leave(user string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	share := a.shares[user]
	share.requests--
	if share.requests == 0 {
		delete(a.shares, user)
	}
}
