package client

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// A follower that is gone, or far behind, costs reads followerTimeout at most. The leader has them all for followerRest then, and the
// next follower after that.
const (
	followerTimeout = 500 * time.Millisecond
	followerRest    = 2 * time.Second
)

// follower is the master that this client's reads are for, one that probably does not lead; nil when they are for the leader. Each client
// stays with one, so that its reads share batches, and clients choose at random.
// It counts from the probable leader, so that a client whose follower is elected goes on to another once it has heard of that. Until then
// the leader answers these reads as any others.
func (m *masters) follower() *master {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := len(m.addresses)
	if rested := m.h.Now().Sub(m.followerFailed); n < 2 || rested >= 0 && rested < followerRest {
		return nil
	}
	if m.followerTurn == 0 {
		m.followerTurn = 1 + m.h.Rand().IntN(n-1)
	}
	found, _ := m.reach(m.addresses[(m.current+1+m.followerTurn%(n-1))%n]) // the way to the leader tells why there is none
	return found
}

// leaveFollower notes that the follower failed a read that began at a time. Reads that fail together count once.
// Else an even number of them would come round to the same one of two followers.
func (m *masters) leaveFollower(begun time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A failure that lies in the future was noted before the clock was set back, and is not this one.
	if now := m.h.Now(); m.followerFailed.Before(begun) || m.followerFailed.After(now) {
		m.followerFailed = now
		m.followerTurn++
	}
}

// readAtFollower asks a follower once. Unless it is answered, the read is the leader's.
// Only errors that are about the path count as answers. Any other may be this master's own, such as a disk that cannot be read, or a
// build that does not answer as a follower, and the leader may do better.
func (c *Client) readAtFollower(ctx context.Context, operation *pb.Operation, way route) (result *pb.Result, answered bool, err error) {
	m, begun := c.core.masters.follower(), c.core.h.Now()
	if m == nil {
		return nil, false, nil
	}
	bounded, cancel := c.core.h.WithTimeout(ctx, followerTimeout)
	defer cancel()
	result, err = m.do(bounded, c.anyMaster, operation, way, int64(followerTimeout))
	switch kind := dfs.KindOf(err); {
	case err == nil, kind == dfs.NotFound, kind == dfs.NotDirectory, kind == dfs.PermissionDenied:
		return result, true, err
	case result == nil && ctx.Err() == nil: // with a result it is this read that is the leader's, and not all
		c.core.masters.leaveFollower(begun)
	}
	return nil, false, nil
}
