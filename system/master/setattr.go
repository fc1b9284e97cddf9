package master

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// setAttributeThrough changes p and, if op.Recursive is set, its descendants. The count is the
// number of paths changed; paths removed during the walk are skipped.
//
// p is changed last, and only that mutation carries the client's sequence number. A retry after a
// failure therefore repeats the whole walk, which is harmless.
func (l *leadership) setAttribute(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.SetAttribute) (*proto.Result, error) {
	if err := l.know(ctx, p); err != nil {
		return nil, err
	}
	count := int64(0)
	if op.Recursive {
		below := r
		below.Sequence, below.Session = 0, 0
		err := l.walk(ctx, p, func(at dfs.Path, n walked) error {
			if at == p {
				return nil
			}
			if op.Pinned != nil && !n.IsDir() {
				if err := l.awaitHolders(ctx, n); err != nil {
					return dfs.Wrap(err, "wait for workers to pin or unpin", string(at))
				}
			}
			_, err := l.setOne(ctx, below, at, op)
			if dfs.IsKind(err, dfs.NotFound) {
				return nil
			}
			count++
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	res, err := l.setOne(ctx, r, p, op)
	if err == nil {
		res.Count = count + 1
	}
	return res, err
}

// setOne changes the attributes of one path. Each path is locked separately, so a recursive change
// is not atomic and does not block other clients for long.
func (l *leadership) setOne(ctx context.Context, r namespace.Request, name dfs.Path, op *proto.SetAttribute) (*proto.Result, error) {
	find := l.wherever
	if r.File != 0 { // The caller has resolved the primary link and retries itself.
		find = func(_ context.Context, f func() (*proto.Result, error)) (*proto.Result, error) { return f() }
	}
	return find(ctx, func() (*proto.Result, error) {
		r, p := r, name
		if r.File == 0 {
			p, r.File = l.m.machine.PrimaryPath(&r, name)
		}
		if err := l.seeChanges(ctx, p, op); err != nil {
			return nil, err
		}
		return l.setItself(ctx, r, p, op)
	})
}

// syncBeforeSetAttribute syncs a persisted entry before its attributes change in the under store.
// Setting a time would hide another program's change of the content, and the permission check must
// apply to the entry that the store has now.
func (l *leadership) seeChanges(ctx context.Context, p dfs.Path, op *proto.SetAttribute) error {
	n, _, _, err := l.m.machine.Peek(p)
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if err != nil || n == nil || mount == nil || n.Persist != dfs.Persisted {
		return nil // The evaluation reports any error.
	}
	if op.ModTime != nil && !n.IsDir() || mount.POSIX && !mount.ReadOnly && (op.Mode != nil || op.Owner != nil || op.Group != nil) {
		return l.sync.Fresh(ctx, p, false)
	}
	return nil
}

// setPrimary changes the attributes at the primary link p, first in the under store if that keeps
// them. Pins, TTLs and replication bounds exist only in the namespace.
func (l *leadership) setItself(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.SetAttribute) (*proto.Result, error) {
	return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		n, err := l.e.CheckSetAttribute(r, p, op)
		if err != nil {
			return nil, err
		}
		if n.Persist == dfs.Persisted && (op.Mode != nil || op.Owner != nil || op.Group != nil || op.ModTime != nil) {
			stored, err := l.setInStore(ctx, p, n, op, dfs.ACLIn(n.Xattr, dfs.ACLXattr).Plain(namespace.ModeAfter(&r, n, op)))
			// A new modification time changes the fingerprint, but not the content.
			if r.Stored = stored; stored != nil && op.ModTime != nil && stored.Fingerprint != n.Fingerprint &&
				stored.Size == n.Length && stored.ModTime.Equal(*timeOf(op.ModTime)) {
				err = l.e.SetPersisted(ctx, r.Lock, p, n.ID, n.Version, ufs.Entry{Fingerprint: stored.Fingerprint})
			}
			if err != nil {
				return nil, err
			}
		}
		return l.finish(ctx, string(p))(l.e.SetAttribute(ctx, r, p, op, l.attributesChanged(op)))
	}, p)
}

// setInStore applies the mode, owner, group and time of op to n's entry in the under store. after is
// the mode that n will have. It returns the entry afterwards, or nil if that is unknown or the store
// was not changed because it is read-only, keeps no attributes or has lost the entry.
func (l *leadership) setInStore(ctx context.Context, p dfs.Path, n *inodestore.Inode, op *proto.SetAttribute, after uint32) (*ufs.Entry, error) {
	at, err := l.placeOf(ctx, p)
	if err != nil || at.store == nil || at.mount.ReadOnly {
		return nil, err
	}
	setter, ok := ufs.As[ufs.AttrSetter](at.store)
	if !ok {
		return nil, nil
	}
	var mode *uint32
	owner, group := op.Owner, op.Group
	// The driver skips a chown that changes nothing, so the set-ID bits must be cleared explicitly.
	if op.Mode != nil || (n.Mode^after)&(modeSetUID|modeSetGID) != 0 {
		mode = &after
		trueOwner, trueGroup := setIDPrincipals(n, after, namespace.StoredAttributes(n))
		owner, group = cmp.Or(owner, trueOwner), cmp.Or(group, trueGroup)
	}
	err = setter.SetAttr(ctx, at.rel, mode, owner, group, timeOf(op.ModTime))
	if dfs.IsKind(err, dfs.UnsupportedFeature) || dfs.IsKind(err, dfs.NotFound) {
		return nil, nil
	} else if err != nil {
		return nil, dfs.Wrap(err, "set attribute in the under store", string(p))
	}
	if now, err := at.store.Stat(ctx, at.rel); err == nil {
		return &now, nil
	}
	return nil, nil
}
