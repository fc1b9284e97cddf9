package raftjournal

import (
	"sync"

	"github.com/hashicorp/raft"
)

// logCache keeps the newest log entries in memory. Unlike raft.LogCache, it is bounded in bytes.
// Its entries have consecutive indexes and always match the log.
type logCache struct {
	limit int

	mu    sync.RWMutex
	logs  []*raft.Log // in ascending index order
	bytes int
}

// get copies the entry at index into log, and reports whether it was cached.
func (c *logCache) get(index uint64, log *raft.Log) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(c.logs) == 0 || index < c.logs[0].Index || index > c.logs[len(c.logs)-1].Index {
		return false
	}
	// The entry's data is shared; Raft never modifies it.
	*log = *c.logs[index-c.logs[0].Index]
	return true
}

// add caches entries that were appended to the log, and evicts the oldest beyond the limit. If logs
// does not follow the cached entries, the cache is cleared first.
func (c *logCache) add(logs []*raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if n := len(c.logs); n > 0 && c.logs[n-1].Index+1 != logs[0].Index {
		c.reset()
	}

	c.logs = append(c.logs, logs...)
	for _, l := range logs {
		c.bytes += logBytes(l)
	}

	drop := 0
	for ; c.bytes > c.limit && drop < len(c.logs); drop++ {
		c.bytes -= logBytes(c.logs[drop])
	}

	clear(c.logs[:drop]) // Let the evicted entries be garbage collected.
	c.logs = c.logs[drop:]
}

// invalidate drops the entries from min to max, by clearing the whole cache if it has any of them.
func (c *logCache) invalidate(min, max uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.logs) == 0 || max < c.logs[0].Index || min > c.logs[len(c.logs)-1].Index {
		return
	}
	c.reset() // Truncations are rare.
}

// reset clears the cache. c.mu must be held.
func (c *logCache) reset() { c.logs, c.bytes = nil, 0 }

// logBytes returns the approximate memory footprint of an entry.
func logBytes(l *raft.Log) int { return len(l.Data) + len(l.Extensions) + 128 }
