package raftjournal

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"
)

// internalEntries tracks which log entries are internal to Raft (no-ops, barriers and
// configurations), so that CommitIndex can skip them without reading the log.
//
// It covers the range [since, next). Within it, the indexes in the map are internal and all others
// are commands.
type internalEntries struct {
	mu      sync.Mutex
	since   uint64
	next    uint64
	indexes map[uint64]struct{}
}

// record notes an entry that was appended to the log.
func (o *internalEntries) record(l *raft.Log) {
	o.mu.Lock()
	defer o.mu.Unlock()

	// If l does not follow the previous entry, start a new range at l. This happens for the first
	// entry, and after a gap left by a snapshot.
	if l.Index != o.next {
		o.since, o.indexes = l.Index, make(map[uint64]struct{})
	}

	o.next = l.Index + 1
	if l.Type != raft.LogCommand {
		o.indexes[l.Index] = struct{}{}
	}
}

// truncateFrom notes that the entries from index onward were deleted.
func (o *internalEntries) truncateFrom(index uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if index >= o.next {
		return
	}

	o.next = max(index, o.since)
	for i := range o.indexes {
		if i >= index {
			delete(o.indexes, i)
		}
	}
}

// forget drops the indexes up to and including index, which the state machine has applied.
func (o *internalEntries) forget(index uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if index < o.since || index >= o.next {
		return
	}

	o.since = index + 1
	for i := range o.indexes {
		if i <= index {
			delete(o.indexes, i)
		}
	}
}

// lookup reports whether index is an internal entry, and whether it is in the covered range.
// Outside that range the caller must read the log.
func (o *internalEntries) lookup(index uint64) (own, seen bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, own = o.indexes[index]
	return own, index >= o.since && index < o.next
}

// count returns the number of tracked internal entries.
func (o *internalEntries) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.indexes)
}

// maxInternalEntries is the number of tracked entries above which applied ones are forgotten.
const maxInternalEntries = 256

// lastCommand returns the index of the last command at or below index, or applied if all such
// commands are applied. An unreadable entry counts as a command, which may delay a read but cannot
// make it stale.
func (s *logStore) lastCommand(index, applied uint64) uint64 {
	// Bound the memory used by s.internal. Doing so here is enough, because this function is called
	// often.
	if s.internal.count() > maxInternalEntries {
		s.internal.forget(applied)
	}

	for ; index > applied; index-- {
		own, seen := s.internal.lookup(index)
		if seen && own {
			continue
		}
		if seen {
			return index
		}

		var l raft.Log
		err := s.GetLog(index, &l)
		switch {
		case errors.Is(err, raft.ErrLogNotFound): // A snapshot covers the entry.
			return applied
		case err != nil || l.Type == raft.LogCommand:
			return index
		}
	}
	return applied
}
