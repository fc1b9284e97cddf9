package rpc

import (
	"errors"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// maxHintedMasters limits how many new addresses a LeaderFinder learns from NotLeader errors.
const maxHintedMasters = 16

// LeaderFinder tracks which master is probably the leader. Callers send their requests to the
// address that Leader returns, and report failures with Failed. After a failover, all callers then
// benefit as soon as one has found the new leader. It is safe for concurrent use.
type LeaderFinder struct {
	mu        sync.Mutex
	addresses []string // only ever appended to
	limit     int      // the maximum length of addresses
	leader    int      // index of the presumed leader
	// cursor is the position of the round-robin search through addresses. Following a leader hint
	// does not move it, so the search still reaches every master even if one keeps naming a dead
	// leader.
	cursor int
}

// NewLeaderFinder returns a LeaderFinder that starts at the first of addresses, which must not be
// empty.
func NewLeaderFinder(addresses []string) *LeaderFinder {
	return &LeaderFinder{addresses: slices.Clone(addresses), limit: len(addresses) + maxHintedMasters}
}

// Leader returns the address of the presumed leader.
func (f *LeaderFinder) Leader() string {
	addresses, leader := f.Masters()
	return addresses[leader]
}

// Masters returns all known addresses, which the caller must not modify, and the index of the
// presumed leader.
func (f *LeaderFinder) Masters() (addresses []string, leader int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.addresses, f.leader
}

// Failed records that the master at address did not serve a request. If hint is not empty, it is
// the address of the new presumed leader, and need not be known yet. Otherwise the next master
// becomes the presumed leader. Failed does nothing unless address is the presumed leader, so
// concurrent failures at one master count once.
func (f *LeaderFinder) Failed(address, hint string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.addresses[f.leader] != address {
		return
	}

	if hint != "" && hint != address {
		if !slices.Contains(f.addresses, hint) && len(f.addresses) < f.limit {
			f.addresses = append(f.addresses, hint)
		}
		if i := slices.Index(f.addresses, hint); i >= 0 {
			f.leader = i
			return
		}
	}

	f.cursor = (f.cursor + 1) % len(f.addresses)
	if f.cursor == f.leader {
		f.cursor = (f.cursor + 1) % len(f.addresses)
	}
	f.leader = f.cursor
}

// LeaderHint returns the leader's address if err names it, and "" otherwise.
func LeaderHint(err error) string {
	var e *dfs.Error
	if errors.As(err, &e) {
		return e.Leader
	}
	return ""
}
