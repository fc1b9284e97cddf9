package dfs

import (
	"cmp"
)

// MaxCarriedBytes limits the existing data that a worker copies within its cache for one write. It
// bounds the cache space that a client can fill with a short message. A CACHE_THROUGH write that
// keeps more of the previous version, or has more zeros, is not cached at all, so that a short
// append to a huge file does not transfer that file.
const MaxCarriedBytes = 64 << 20

// Limits on the fields of requests that the masters store. Larger values are refused.
const (
	MaxUserBytes          = 256       // the name of a user or group
	MaxGroupsBytes        = 128 << 10 // all groups of a user, with a separator after each
	MaxPreparedWriteBytes = 4 << 10   // the description of a prepared write
	MaxWorkerNameBytes    = 512       // a worker's ID or address
	MaxMountBytes         = 256 << 10 // an under-store mount with its URI and options
)

// CheckSize returns InvalidArgument if the named field of a request has more than limit bytes.
func CheckSize(field string, bytes, limit int) error {
	if bytes <= limit {
		return nil
	}
	return Errorf(InvalidArgument, "check request", "", "%s has %d bytes, the limit is %d: shorten it",
		field, bytes, limit)
}

// Check returns InvalidArgument if the identity exceeds MaxUserBytes or MaxGroupsBytes.
func (id Identity) Check() error {
	var longest, total int
	for _, group := range id.Groups {
		longest = max(longest, len(group))
		total += len(group) + 1
	}

	return cmp.Or(
		CheckSize("the user's name", len(id.User), MaxUserBytes),
		CheckSize("the scope's path", len(id.Scope.Path), MaxPathBytes),
		CheckSize("a group's name", longest, MaxUserBytes),
		CheckSize("the list of groups", total, MaxGroupsBytes))
}
