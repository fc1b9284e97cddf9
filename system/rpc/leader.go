package rpc

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// MaxMasters limits the length of a MasterList.
const MaxMasters = 16

// LeaderFinder tracks which masters exist, and which is probably the leader. Callers send their
// requests to the address that Leader returns, and report failures with Failed. After a failover,
// all callers then benefit as soon as one has found the new leader. It is safe for concurrent use.
//
// It knows the configured addresses, which it never forgets, the leader's latest list of the
// masters, and the latest leader that a master has named. Those come only from servers that the
// transport has accepted as masters, and the transport checks every new address before it sends
// credentials there.
type LeaderFinder struct {
	configured []string
	version    atomic.Uint64 // of the MasterList that learned came from

	mu        sync.Mutex
	learned   []string
	addresses []string // all that are known; replaced, never modified
	leader    int      // index of the presumed leader
	// cursor is the position of the round-robin search through addresses. Following a leader hint
	// does not move it, so the search still reaches every master even if one keeps naming a dead
	// leader.
	cursor int
}

// NewLeaderFinder returns a LeaderFinder that starts at the first of addresses, which must not be
// empty.
func NewLeaderFinder(addresses []string) *LeaderFinder {
	configured := slices.Clone(addresses)
	return &LeaderFinder{configured: configured, addresses: configured}
}

// Version returns the version of the last list that Learn received, or 0.
func (f *LeaderFinder) Version() uint64 { return f.version.Load() }

// Learn replaces the learned addresses by list, which the leader at the address via has sent. It
// does nothing if list is nil. The leader is remembered as via, because its own address may be
// another name for that, or may not be reachable from here.
func (f *LeaderFinder) Learn(via string, list *pb.MasterList) {
	addresses := list.GetAddresses()
	if len(addresses) == 0 {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.version.Store(list.Version)
	f.learned = append([]string{via}, addresses[1:min(len(addresses), MaxMasters)]...)
	f.setLeaderLocked(f.addresses[f.leader])
}

// Remember sets the learned addresses to those that Masters returned in an earlier process.
func (f *LeaderFinder) Remember(addresses []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.learned = slices.Clone(addresses)
	f.setLeaderLocked(f.addresses[f.leader])
}

// setLeaderLocked makes leader the presumed leader, and forgets any other address that is neither
// configured nor learned.
func (f *LeaderFinder) setLeaderLocked(leader string) {
	all := slices.Clone(f.configured)
	for _, address := range append(slices.Clone(f.learned), leader) {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}

	f.addresses = all
	f.leader = slices.Index(all, leader)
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
		f.setLeaderLocked(hint)
		return
	}

	f.cursor = (f.cursor + 1) % len(f.addresses)
	if f.cursor == f.leader {
		f.cursor = (f.cursor + 1) % len(f.addresses)
	}
	f.leader = f.cursor
}

// LeaderHint returns the leader's address if err names it, and "" otherwise.
func LeaderHint(err error) string {
	if e, ok := errors.AsType[*dfs.Error](err); ok {
		return e.Leader
	}
	return ""
}
