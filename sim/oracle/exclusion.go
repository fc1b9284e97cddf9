package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// MutualExclusion checks that two clients never consider themselves holders of conflicting locks at
// the same time. A disconnected client may lose its lock, but must report it as lost before another
// client acquires it.
type Exclusion struct {
	Book *Book
	held []*Holding // at most one per client
}

// HeldLock is a lock that was granted to a client.
type Holding struct {
	Client int
	Path   dfs.Path
	Lock   dfs.Lock
	Lost   func() bool // reports whether the client now considers the lock lost
}

// Granted checks and records a lock at the moment the client receives it. The caller must call
// release before unlocking.
func (o *Exclusion) Granted(h *Holding) (release func()) {
	for _, other := range o.held {
		if other.Path == h.Path && other.Lock.Excludes(h.Lock) && !other.Lost() && !h.Lost() {
			o.Book.Violation("exclusion", "client %d has locked %s (%+v) while client %d holds %+v", h.Client, h.Path, h.Lock, other.Client, other.Lock)
		}
	}
	o.held = append(o.held, h)
	return func() { o.held = slices.DeleteFunc(o.held, func(x *Holding) bool { return x == h }) }
}

// Oldest returns the client that has held its lock longest.
func (o *Exclusion) Oldest() (client int, ok bool) {
	if len(o.held) == 0 {
		return 0, false
	}
	return o.held[0].Client, true
}
