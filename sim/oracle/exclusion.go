package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// MutualExclusion checks that two clients never consider themselves holders of conflicting locks at
// the same time. A disconnected client may lose its lock, but must report it as lost before another
// client acquires it, and must not reclaim it afterwards.
type MutualExclusion struct {
	Log  *Log
	held []*HeldLock // at most one per client
}

// HeldLock is a lock that was granted to a client.
type HeldLock struct {
	Client int
	Path   dfs.Path
	Lock   dfs.Lock
	Lost   func() bool // reports whether the client now considers the lock lost or expired

	overriddenBy *HeldLock // a conflicting lock that was granted while this one was lost
}

// Granted checks and records a lock at the moment the client receives it. The caller must call
// release before unlocking.
func (o *MutualExclusion) Granted(h *HeldLock) (release func()) {
	for _, other := range o.held {
		switch {
		case other.Path != h.Path || !other.Lock.Excludes(h.Lock) || h.Lost():
		case other.Lost():
			other.overriddenBy = h
		default:
			o.Log.Report("exclusion", "client %d has locked %s (%+v) while client %d holds %+v",
				h.Client, h.Path, h.Lock, other.Client, other.Lock)
		}
	}

	o.held = append(o.held, h)
	return func() {
		if by := h.overriddenBy; by != nil && !h.Lost() {
			o.Log.Report("exclusion", "client %d has reclaimed its lock of %s (%+v) after client %d held %+v",
				h.Client, h.Path, h.Lock, by.Client, by.Lock)
		}
		o.held = slices.DeleteFunc(o.held, func(x *HeldLock) bool { return x == h })
	}
}

// Oldest returns the client that has held its lock longest.
func (o *MutualExclusion) Oldest() (client int, ok bool) {
	if len(o.held) == 0 {
		return 0, false
	}
	return o.held[0].Client, true
}
