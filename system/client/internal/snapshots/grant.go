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

// confirmationWait is how long a read waits for a master to confirm a grant whose lease has ended.
// It outlasts a failover. A confirmation starts this long before the end of the lease, so a steady
// reader does not wait even if the masters are down.
const confirmationWait = 3 * time.Second

var probeUnconfirmed = host.NewProbe("a dataset snapshot is read while no master answers")

type grantKey struct {
	identity string
	root     dfs.Path
}

// grant is one answer of a master.
type grant struct {
	key       grantKey
	reader    *snapshot.Reader
	requested time.Time

	// The confirmation, once it has begun. Resolver.mu guards both fields.
	confirming time.Time
	superseded host.Event // set when the grant has been replaced or dropped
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
	r.grants.Put(key, &grant{key: key, reader: reader, requested: requested})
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
func (r *Resolver) usable(ctx context.Context, view *session.View, path dfs.Path) (*snapshot.Reader, error) {
	g := r.held(view, path)
	if g == nil {
		return nil, nil
	}

	age := r.age(g)
	lease := time.Duration(g.reader.Grant.LeaseNs)
	if age < lease-confirmationWait {
		return g.reader, nil
	}
	if age >= security.ReadTokenLifetime {
		return nil, nil
	}

	superseded, lasted := r.startConfirmation(view, g)
	if age < lease {
		return g.reader, nil
	}

	if lasted < confirmationWait {
		bounded, cancel := r.conn.Host.WithTimeout(ctx, confirmationWait-lasted)
		defer cancel()
		_ = superseded.Wait(bounded) // The checks below cover the reasons for an error.
	}

	if !superseded.IsSet() {
		probeUnconfirmed.Reached(r.conn.Host)
		return g.reader, ctx.Err()
	}
	if next := r.held(view, path); next != nil && r.age(next) < lease {
		return next.reader, nil
	}
	return nil, nil
}

// Remaining returns how long view may use the grant behind s without a master's answer.
func (r *Resolver) Remaining(view *session.View, s *dfs.FileStatus) time.Duration {
	g := r.held(view, s.Path)
	if g == nil || idOf(g.reader) != s.Snapshot.ID {
		return 0
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	limit := time.Duration(g.reader.Grant.LeaseNs)
	if g.superseded != nil && r.conn.Host.Now().Sub(g.confirming) >= confirmationWait { // No master answers.
		limit = security.ReadTokenLifetime
	}
	return max(limit-r.age(g), 0)
}

func (r *Resolver) age(g *grant) time.Duration { return r.conn.Host.Now().Sub(g.requested).Abs() }

// startConfirmation starts to confirm g, unless that has begun. It returns g.superseded, and how
// long the confirmation has lasted.
func (r *Resolver) startConfirmation(view *session.View, g *grant) (host.Event, time.Duration) {
	h := r.conn.Host
	r.mu.Lock()
	defer r.mu.Unlock()

	if g.superseded == nil {
		g.superseded = h.NewEvent()
		g.confirming = h.Now()
		h.Go("confirm-grant", func() { r.confirm(view, g) })
	}
	return g.superseded, h.Now().Sub(g.confirming).Abs()
}

// confirm asks for g's snapshot until a master answers or g expires, and then drops g.
func (r *Resolver) confirm(view *session.View, g *grant) {
	defer g.superseded.Set()

	retry := r.conn.NewEndlessRetrier()
	for r.age(g) < security.ReadTokenLifetime && r.held(view, g.key.root) == g {
		ctx, cancel := r.conn.Host.WithTimeout(r.conn.Context, snapshot.Lease)
		_, err := r.Open(ctx, view, g.key.root)
		cancel()

		if !session.Retryable(err) || retry.WaitForMaster(r.conn.Context, err) != nil {
			break
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.grants.Get(g.key) == g {
		r.grants.Delete(g.key)
	}
}
