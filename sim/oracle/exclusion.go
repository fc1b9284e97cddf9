package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// MutualExclusion checks that two clients never consider themselves holders of conflicting locks at
// the same time. A disconnected client may lose its lock, but must report it as lost before another
// client acquires it.
type MutualExclusion struct {
	Log  *Log
	held []*HeldLock // at most one per client
}

// HeldLock is a lock that was granted to a client.
type HeldLock struct {
	Client int
	Path   dfs.Path
	Lock   dfs.Lock
	Lost   func() bool // reports whether the client now considers the lock lost
}

// Granted checks and records a lock at the moment the client receives it. The caller must call
// release before unlocking.
func (o *MutualExclusion) Granted(h *HeldLock) (release func()) {
	for _, other := range o.held {
		if other.Path == h.Path && other.Lock.Excludes(h.Lock) && !other.Lost() && !h.Lost() {
			o.Log.Report("exclusion", "client %d has locked %s (%+v) while client %d holds %+v",
				h.Client, h.Path, h.Lock, other.Client, other.Lock)
		}
	}
	o.held = append(o.held, h)
	return func() { o.held = slices.DeleteFunc(o.held, func(x *HeldLock) bool { return x == h }) }
}

// Oldest returns the client that has held its lock longest.
func (o *MutualExclusion) Oldest() (client int, ok bool) {
	if len(o.held) == 0 {
		return 0, false
	}
	return o.held[0].Client, true
}
