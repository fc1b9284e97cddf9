package dfs

// LockEnd is the largest lock offset. A lock that ends there extends to the end of the file,
// however it grows.
const LockEnd = 1<<63 - 1

// Lock is a flock(2) or fcntl(2) lock. The two kinds never conflict with each other.
type Lock struct {
	Flock      bool   // a whole-file flock lock rather than an fcntl range lock
	Exclusive  bool   // otherwise shared
	Owner      uint64 // unique within a session; locks of one owner never conflict
	PID        uint32 // the holder's process ID, for display only
	Start, End uint64 // the byte range, with both ends inclusive
}

// Excludes reports whether l conflicts with o, which has a different owner.
func (l Lock) Excludes(o Lock) bool {
	return l.Flock == o.Flock && (l.Exclusive || o.Exclusive) && l.Start <= o.End && o.Start <= l.End
}

// ExcludesRemote is like Excludes for a lock of another client. Exclusive locks of different
// clients conflict even if their ranges are disjoint, because each client publishes a whole
// version and would overwrite the other's changes.
func (l Lock) ExcludesRemote(o Lock) bool {
	return l.Excludes(o) || (l.Flock == o.Flock && l.Exclusive && o.Exclusive)
}

// HeldLock is a lock and its holder.
type HeldLock struct {
	Lock
	Session SessionID
	Client  string // the name of the holder's client
	// Delegated means that the master lets this client grant the file's locks locally. Lock is then
	// unset.
	Delegated bool
}
