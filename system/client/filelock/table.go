package filelock

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// heldLock is a granted lock.
type heldLock struct {
	dfs.Lock
	by *Handle
}

// lockTable holds this client's locks on one file. Locks of the same kind and owner never overlap.
// A table is immutable, because an update in flight may refer to it.
type lockTable []heldLock

// blocking returns a lock of another owner that conflicts with l, or nil.
func (t lockTable) blocking(l dfs.Lock) *heldLock {
	for i := range t {
		if t[i].Owner != l.Owner && t[i].Excludes(l) {
			return &t[i]
		}
	}
	return nil
}

// weakenedBy reports whether l would downgrade an exclusive lock of its owner.
func (t lockTable) weakenedBy(l dfs.Lock) bool {
	return !l.Exclusive && slices.ContainsFunc(t, func(h heldLock) bool {
		return h.Exclusive && h.Flock == l.Flock && h.Owner == l.Owner && h.Start <= l.End && l.Start <= h.End
	})
}

// without returns the table with l's range removed from the locks of its kind and owner.
func (t lockTable) without(l dfs.Lock) lockTable {
	remaining := make(lockTable, 0, len(t)+2)
	for _, h := range t {
		if h.Flock != l.Flock || h.Owner != l.Owner || h.Start > l.End || h.End < l.Start {
			remaining = append(remaining, h)
			continue
		}

		if h.Start < l.Start {
			before := h
			before.End = l.Start - 1
			remaining = append(remaining, before)
		}

		if h.End > l.End {
			h.Start = l.End + 1
			remaining = append(remaining, h)
		}
	}
	return remaining
}

// with returns the table with l added, replacing the owner's locks on that range and merging
// adjacent ones.
func (t lockTable) with(l heldLock) lockTable {
	remaining := t.without(l.Lock)
	remaining = slices.DeleteFunc(remaining, func(h heldLock) bool {
		if h.Flock != l.Flock || h.Owner != l.Owner || h.Exclusive != l.Exclusive || h.by != l.by || h.PID != l.PID {
			return false
		}

		switch {
		case h.End+1 == l.Start:
			l.Start = h.Start
		case l.End+1 == h.Start:
			l.End = h.End
		default:
			return false
		}
		return true
	})
	return append(remaining, l)
}
