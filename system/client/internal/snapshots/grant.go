package snapshots

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
)

// A grant outlasts its lease only if the client has asked to confirm it during that lease, and no
// master has answered since. An idle client therefore keeps confirming, or drops the grant.
// Otherwise a short outage could bring back a snapshot that was removed long before.
const (
	// confirmationLead is how long before the end of a lease its confirmation starts. It outlasts a
	// failover.
	confirmationLead = 3 * time.Second
	// maxIdle is how long a grant is kept after its last use.
	maxIdle = 15 * time.Minute
)

var probeUnconfirmed = host.NewProbe("a dataset snapshot is read while no master answers")

type grantKey struct {
	identity string
	root     dfs.Path
}

// grant is the masters' latest answer for one identity and snapshot. Resolver.mu guards it.
type grant struct {
	key        grantKey
	reader     *snapshot.Reader
	requested  time.Time
	used       time.Time
	unanswered bool // a confirmation started during the lease, and has had no answer
}

func (g *grant) leaseLeft(now time.Time) time.Duration {
	return time.Duration(g.reader.Grant.LeaseNs) - now.Sub(g.requested).Abs()
}

// remaining returns how much longer g may be used, unless a master answers. Its token can expire
// up to ten minutes earlier, and workers then refuse it.
func (g *grant) remaining(now time.Time) time.Duration {
	left := g.leaseLeft(now)
	if left <= 0 && g.unanswered {
		left = security.ReadTokenLifetime - now.Sub(g.requested).Abs()
	}
	return max(left, 0)
}

// askMaster sends op to a master. If the result is a grant, it keeps that and returns its Reader.
func (r *Resolver) askMaster(
	ctx context.Context, view *session.View, op *pb.Operation, route session.Route,
) (*pb.Result, *snapshot.Reader, error) {
	requested := r.conn.Host.Now()
	result, err := view.ReadAtMaster(ctx, op, route)
	if err != nil || result.SnapshotGrant == nil {
		return result, nil, err
	}

	reader, err := snapshot.NewReader(result.SnapshotGrant, r.chunks.load)
	if err != nil {
		return nil, nil, err
	}

	key := grantKey{view.IdentityKey(), snapshot.Root(reader.Grant.Snapshot)}
	r.mu.Lock()
	defer r.mu.Unlock()

	g := r.grants.Get(key)
	if g == nil {
		g = &grant{key: key, used: requested}
		r.conn.Host.Go("confirm-grant", func() { r.maintain(view, g) })
	}

	overtaken := requested.Before(g.requested) && !r.conn.Host.Now().Before(g.requested)
	if overtaken { // A later request has been answered, and the clock was not set back.
		return result, reader, nil
	}

	g.reader = reader
	g.requested = requested
	g.unanswered = false
	r.grants.Put(key, g)
	r.latest.Put(idOf(reader), reader)
	return result, reader, nil
}

// held returns the grant that view has for path, or nil.
func (r *Resolver) held(view *session.View, path dfs.Path) *grant {
	for root := range snapshot.PossibleRoots(path) {
		key := grantKey{view.IdentityKey(), root}
		r.mu.Lock()
		g := r.grants.Get(key)
		r.mu.Unlock()

		if g != nil {
			return g
		}
	}
	return nil
}

// Covers implements session.Snapshots.
func (r *Resolver) Covers(view *session.View, path dfs.Path) bool {
	if path.Name() == snapshot.DirName || path.Parent().Name() == snapshot.DirName {
		return true
	}
	return r.held(view, path) != nil
}

// usable returns the Reader with which view may read path, or nil if it must ask a master.
func (r *Resolver) usable(view *session.View, path dfs.Path) *snapshot.Reader {
	g := r.held(view, path)
	if g == nil {
		return nil
	}

	now := r.conn.Host.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	g.used = now
	if g.remaining(now) == 0 {
		return nil
	}
	if g.leaseLeft(now) <= 0 {
		probeUnconfirmed.Reached(r.conn.Host)
	}
	return g.reader
}

// Remaining returns how long view may use the grant behind s without a master's answer.
func (r *Resolver) Remaining(view *session.View, s *dfs.FileStatus) time.Duration {
	g := r.held(view, s.Path)
	r.mu.Lock()
	defer r.mu.Unlock()

	if g == nil || idOf(g.reader) != s.Snapshot.ID {
		return 0
	}
	return g.remaining(r.conn.Host.Now())
}

// maintain confirms g before each of its leases ends. It drops g when that is refused, expired or
// idle.
func (r *Resolver) maintain(view *session.View, g *grant) {
	for {
		pause, wanted := r.nextConfirmation(g)
		if !wanted {
			break
		}

		var err error
		if pause > 0 {
			err = r.conn.Host.Sleep(r.conn.Context, pause)
		} else {
			err = r.confirm(view, g.key.root)
		}
		if err != nil {
			break
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.grants.Get(g.key) == g {
		r.grants.Delete(g.key)
	}
}

// nextConfirmation returns the time until g needs a confirmation. If that is not positive, the
// caller must start one, and g is marked unanswered. wanted is false if g is evicted, expired or
// idle.
func (r *Resolver) nextConfirmation(g *grant) (pause time.Duration, wanted bool) {
	now := r.conn.Host.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.grants.Get(g.key) != g || g.remaining(now) == 0 || now.Sub(g.used).Abs() > maxIdle {
		return 0, false
	}

	pause = g.leaseLeft(now) - confirmationLead
	g.unanswered = pause <= 0
	return pause, true
}

// confirm asks for the grant of root, for up to the time of a lease. It returns an error only if a
// master has refused, or the client is closed.
func (r *Resolver) confirm(view *session.View, root dfs.Path) error {
	ctx, cancel := r.conn.Host.WithTimeout(r.conn.Context, snapshot.Lease)
	defer cancel()

	reader, err := r.Open(ctx, view, root)
	switch {
	case session.Retryable(err):
		retry := r.conn.NewEndlessRetrier()
		return retry.WaitForMaster(r.conn.Context, err)
	case err == nil && snapshot.Root(reader.Grant.Snapshot) != root:
		return dfs.Errorf(dfs.Stale, "confirm grant", string(root), "the path now leads to another dataset snapshot")
	}
	return err
}
