package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Exclusion guards C1 for locks: no two clients believe at one moment to hold locks that exclude each other. A client that was out
// of touch may lose its lock to another one, but it must know so by then.
type Exclusion struct {
	Book *Book
	held []*Holding // at most one of each client
}

// Holding is a lock that a client was given.
type Holding struct {
	Client int
	Path   dfs.Path
	Lock   dfs.Lock
	Lost   func() bool // what its client would answer now
}

// Granted judges a lock in the moment in which its client hears of it. release is called before the client gives it back.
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
