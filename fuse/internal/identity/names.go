// Package identity translates between the kernel's numeric user and group IDs and the names that
// the cluster uses, and selects the client through which a request acts. The cluster uses names
// because two machines may number the same user differently.
package identity

import (
	"math"
	"os/user"
	"strconv"
	"sync"
)

// OverflowID is the ID that Linux reports for owners that it cannot map.
const OverflowID = 65534

// maxCacheEntries bounds each cache in this package. A full cache is cleared, which is cheaper than
// maintaining LRU order on every request.
const maxCacheEntries = 4096

// Names maps user and group names to IDs and back. An unknown name maps to OverflowID. An ID
// without a name maps to its decimal digits, and back. Results are cached for the life of the
// mount, because a lookup may query a directory service.
type Names struct {
	mu            sync.Mutex
	uids, gids    map[string]uint32
	users, groups map[uint32]string

	lookupUser  func(name string) (*user.User, error)
	lookupGroup func(name string) (*user.Group, error)
	lookupUID   func(uid string) (*user.User, error)
	lookupGID   func(gid string) (*user.Group, error)
}

// NewNames returns a mapping that uses this machine's user database.
func NewNames() *Names {
	return &Names{
		uids: make(map[string]uint32), gids: make(map[string]uint32),
		users: make(map[uint32]string), groups: make(map[uint32]string),
		lookupUser: user.Lookup, lookupGroup: user.LookupGroup, lookupUID: user.LookupId, lookupGID: user.LookupGroupId,
	}
}

// UID returns the ID of a user.
func (m *Names) UID(name string) uint32 {
	return cached(&m.mu, m.uids, name, func() uint32 {
		if u, err := m.lookupUser(name); err == nil {
			return parseID(u.Uid)
		}
		return parseID(name)
	})
}

// GID returns the ID of a group.
func (m *Names) GID(name string) uint32 {
	return cached(&m.mu, m.gids, name, func() uint32 {
		if g, err := m.lookupGroup(name); err == nil {
			return parseID(g.Gid)
		}
		return parseID(name)
	})
}

// User returns the name of a user.
func (m *Names) User(uid uint32) string {
	return cached(&m.mu, m.users, uid, func() string {
		digits := strconv.FormatUint(uint64(uid), 10)
		if u, err := m.lookupUID(digits); err == nil {
			return u.Username
		}
		return digits
	})
}

// Group returns the name of a group.
func (m *Names) Group(gid uint32) string {
	return cached(&m.mu, m.groups, gid, func() string {
		digits := strconv.FormatUint(uint64(gid), 10)
		if g, err := m.lookupGID(digits); err == nil {
			return g.Name
		}
		return digits
	})
}

// parseID returns OverflowID for anything but a valid ID. The largest uint32 is invalid, because
// chown(2) uses it to mean "unchanged".
func parseID(digits string) uint32 {
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || n == math.MaxUint32 {
		return OverflowID
	}
	return uint32(n)
}

// cached returns cache[key], calling load without holding mu on a miss.
func cached[K comparable, V any](mu *sync.Mutex, cache map[K]V, key K, load func() V) V {
	mu.Lock()
	v, ok := cache[key]
	mu.Unlock()

	if ok {
		return v
	}

	v = load()
	mu.Lock()
	defer mu.Unlock()

	if len(cache) >= maxCacheEntries {
		clear(cache)
	}

	cache[key] = v
	return v
}
