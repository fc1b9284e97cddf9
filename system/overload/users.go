package overload

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/host"
)

// WithinShare reports whether a user may hold own units of a table that has space for limit, if all
// users together then hold total. A user gets three quarters of what the others leave, rounded up.
func WithinShare(own, total, limit int) bool {
	available := limit - (total - own)
	return own <= available-available/4
}

// NestedBulkhead divides a pool among users, and each user's share among keys, such as under
// stores. A user cannot exhaust the pool with many keys, and a key that hangs leaves space for the
// same user's other keys. It is safe for concurrent use.
type NestedBulkhead[K comparable] struct {
	h      host.Host
	perKey int64
	users  *Bulkhead[string]

	mu     sync.Mutex
	shares map[string]*userShare[K] // the users with requests
}

type userShare[K comparable] struct {
	keys     *Bulkhead[K]
	requests int // running or waiting
}

// NewNestedBulkhead returns a pool of which one user can hold perKey for one key, and twice as much
// for all keys. All users together hold at most four times as much.
func NewNestedBulkhead[K comparable](h host.Host, perKey int64) *NestedBulkhead[K] {
	return &NestedBulkhead[K]{
		h: h, perKey: perKey, users: NewBulkhead[string](h, 2*perKey), shares: map[string]*userShare[K]{},
	}
}

// Acquire is like Bulkhead.Acquire, and returns the function that releases the weight.
func (b *NestedBulkhead[K]) Acquire(ctx context.Context, user string, key K, weight int64) (release func(), err error) {
	weight = min(weight, b.perKey)
	keys := b.join(user)
	if err := keys.Acquire(ctx, key, weight); err != nil {
		b.leave(user)
		return nil, err
	}

	if err := b.users.Acquire(ctx, user, weight); err != nil {
		keys.Release(key, weight)
		b.leave(user)
		return nil, err
	}

	return func() {
		b.users.Release(user, weight)
		keys.Release(key, weight)
		b.leave(user)
	}, nil
}

// Held returns the weight that all users hold.
func (b *NestedBulkhead[K]) Held() int64 { return b.users.Held() }

// join returns a user's pool, which lasts until each call has been undone by leave.
func (b *NestedBulkhead[K]) join(user string) *Bulkhead[K] {
	b.mu.Lock()
	defer b.mu.Unlock()

	share := b.shares[user]
	if share == nil {
		share = &userShare[K]{keys: NewBulkhead[K](b.h, b.perKey)}
		b.shares[user] = share
	}

	share.requests++
	return share.keys
}

func (b *NestedBulkhead[K]) leave(user string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	share := b.shares[user]
	share.requests--
	if share.requests == 0 {
		delete(b.shares, user)
	}
}

// Counts holds how much of a table each user has. It has no entry for a user who has nothing.
type Counts map[string]int

// Add changes the count of a user.
func (c Counts) Add(user string, delta int) {
	c[user] += delta
	if c[user] == 0 {
		delete(c, user)
	}
}
