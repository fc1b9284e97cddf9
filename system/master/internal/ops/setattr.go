package ops

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// setAttribute changes the attributes of a file or tree.
func setAttribute(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetAttribute,
) (*proto.Result, error) {
	// A policy pins files one by one, which could overflow the command queues of all workers.
	if (op.Pinned != nil || setsReplication(op)) && c.Blocks.Workers.AnyBacklogged() {
		if err := c.mayBlock(); err != nil {
			return nil, err
		}
		if err := c.Blocks.AwaitBacklog(ctx); err != nil {
			return nil, dfs.Wrap(err, "wait for workers to apply earlier changes to", string(p))
		}
	}

	if !op.Recursive && c.Stores.OutsideMounts(p) {
		return c.reply(ctx, op.Path)(c.Evaluator.SetAttribute(ctx, r, p, op, nil))
	}
	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return setAttributeThrough(ctx, c, r, p, op)
}

// setsReplication reports whether op sets a replication bound, which can cause a broadcast.
func setsReplication(op *proto.SetAttribute) bool {
	return op.ReplicationMin != nil || op.ReplicationMax != nil
}

// setAttributeThrough changes p and, if op.Recursive is set, its descendants. The count is the
// number of paths changed; paths removed during the walk are skipped. A large tree takes several
// requests, which the result's cursor links.
//
// p is changed last, and only that mutation carries the client's sequence number. A retry after a
// failure therefore repeats the request's part of the walk, which is harmless.
func setAttributeThrough(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetAttribute,
) (*proto.Result, error) {
	t := &treeChange{c: c, r: r, op: op, until: c.stepEnd(ctx), began: c.Host.Now()}
	if op.Recursive {
		t.r.Sequence, t.r.Session = 0, 0
		if err := t.run(ctx, p); errors.Is(err, errEnough) {
			return &proto.Result{FilesAffected: t.count, Cursor: []byte(t.last)}, nil
		} else if err != nil {
			return nil, err
		}
	}

	res, err := setOne(ctx, c, r, p, op)
	if err == nil {
		res.FilesAffected = t.count + 1
	}
	return res, err
}

// changeStep is the number of inodes that a recursive change proposes before it waits for them.
var changeStep = host.NewLimit("ops.changeStep", 256, 1)

// treeChange is one request's part of a recursive SetAttribute.
type treeChange struct {
	c            *call
	r            namespace.Request
	op           *proto.SetAttribute
	began, until time.Time

	count   int64
	last    dfs.Path
	pending bool // some changes may not be applied yet
}

// run changes the descendants of root after the cursor. It returns errEnough if its time is up. It
// syncs directories with the under store as needed, so that it misses no file.
func (t *treeChange) run(ctx context.Context, root dfs.Path) error {
	if _, err := t.c.Authorize(&t.r, 0, "set attribute", root); err != nil {
		return err
	}

	err := t.c.WalkPart(ctx, root, leadership.Walk{After: dfs.Path(t.op.Cursor)},
		func(p dfs.Path, n *inodestore.Inode) error {
			if t.count > 0 && t.c.Host.Now().After(t.until) {
				return errEnough
			}

			if n.IsDir() && n.Owner != t.r.Identity.User { // An error would reveal the names in it.
				if err := namespace.CheckAccess(&t.r, n, namespace.PermRead, "set attribute", p); err != nil {
					return err
				}
			}

			if n.IsDir() {
				if err := t.syncListing(ctx, p); err != nil {
					return err
				}
			}

			if p == root {
				return nil
			}

			err := t.change(ctx, p, n)
			t.last = p
			if dfs.IsKind(err, dfs.NotFound) {
				return nil
			}

			t.count++
			if err == nil && t.count%int64(changeStep.On(t.c.Host)) == 0 {
				err = t.wait(ctx)
				t.c.Pause(t.began)
				t.began = t.c.Host.Now()
			}
			return err
		})
	return cmp.Or(t.wait(ctx), err)
}

// syncListing syncs the directory p if a listing of it would.
func (t *treeChange) syncListing(ctx context.Context, p dfs.Path) error {
	want := t.c.neededSync(t.c.SystemRequest(), p, freshness{children: true})
	if want == nil {
		return nil
	}

	if err := t.wait(ctx); err != nil {
		return err
	}
	_, err := t.c.sync(ctx, want)
	return err
}

// change changes one inode. If only the namespace changes, it does not wait for the journal.
func (t *treeChange) change(ctx context.Context, p dfs.Path, n *inodestore.Inode) error {
	c, op := t.c, t.op
	changesPin := op.Pinned != nil && *op.Pinned != n.Pinned
	if (changesPin || setsReplication(op)) && !n.IsDir() {
		if err := c.Blocks.AwaitBacklog(ctx); err != nil {
			return dfs.Wrap(err, "wait for workers to apply earlier changes to", string(p))
		}
	}

	at, err := c.Stores.Locate(ctx, p)
	inStore := op.Mode != nil || op.Owner != nil || op.Group != nil
	if op.ModTime == nil && (!inStore || (err == nil && (at.Store == nil || !ufs.Supports[ufs.AttrSetter](at.Store)))) {
		r := t.r
		r.More = 1
		_, err := c.Evaluator.SetAttribute(ctx, r, p, op, nil)
		t.pending = true
		return err
	}

	_, err = setOne(ctx, c, t.r, p, op)
	return err
}

// wait waits until the proposed changes are applied, and no client has the old attributes cached.
func (t *treeChange) wait(ctx context.Context) error {
	if !t.pending {
		return nil
	}
	t.pending = false
	return t.c.Evaluator.AwaitApplied(ctx)
}

// syncBeforeSetAttribute syncs a persisted entry before its attributes are changed in the under
// store. Without the sync, setting the modification time could hide that another program has
// changed the content, and the permission check could use an outdated owner or mode.
func syncBeforeSetAttribute(ctx context.Context, c *call, p dfs.Path, op *proto.SetAttribute) error {
	n, _, _, err := c.State.Peek(p)
	mount, _ := c.State.Mounts().Resolve(p)
	if err != nil || n == nil || mount == nil || n.Persist != dfs.Persisted {
		return nil // The evaluation reports any error.
	}
	if (op.ModTime != nil && !n.IsDir() && !c.written.has(n, c.Host.Now())) ||
		(mount.POSIX && !mount.ReadOnly && (op.Mode != nil || op.Owner != nil || op.Group != nil)) {
		return c.Stores.Syncer.SyncNow(ctx, p, false)
	}
	return nil
}

// setOne changes the attributes of one path. Each path is locked separately, so a recursive change
// is not atomic and does not block other clients for long.
//
// The mode, owner, group and time are changed in the under store first, if the store supports them.
// Pins and replication bounds exist only in the namespace.
func setOne(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetAttribute,
) (*proto.Result, error) {
	if err := syncBeforeSetAttribute(ctx, c, p, op); err != nil {
		return nil, err
	}

	return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		n, err := c.Evaluator.CheckSetAttribute(r, p, op)
		if err != nil {
			return nil, err
		}

		if n.Persist == dfs.Persisted && (op.Mode != nil || op.Owner != nil || op.Group != nil || op.ModTime != nil) {
			stored, err := setInStore(ctx, c, p, n, op, namespace.StoreMode(n, namespace.ModeAfter(&r, n, op)))

			// A new modification time changes the fingerprint, but not the content.
			r.Stored = stored
			if stored != nil && op.ModTime != nil && stored.Fingerprint != n.Fingerprint &&
				stored.Size == n.Length && stored.ModTime.Equal(*timeOf(op.ModTime)) {
				err = c.Evaluator.SetPersisted(ctx, r.Lock, p, n.ID, n.Version,
					ufs.Entry{Fingerprint: stored.Fingerprint})
			}

			if err != nil {
				return nil, err
			}
		}
		return c.reply(ctx, string(p))(c.Evaluator.SetAttribute(ctx, r, p, op, nil))
	}, p)
}

// setInStore applies the mode, owner, group and time of op to n's entry in the under store. The
// argument after is the mode that n will have. It returns the store's updated entry. It returns nil
// if that entry cannot be read, or if nothing was changed because the store is read-only, keeps no
// attributes or has lost the entry.
func setInStore(
	ctx context.Context, c *call, p dfs.Path, n *inodestore.Inode, op *proto.SetAttribute, after uint32,
) (*ufs.Entry, error) {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil || at.Mount.ReadOnly {
		return nil, err
	}

	setter, ok := ufs.As[ufs.AttrSetter](at.Store)
	if !ok {
		return nil, nil
	}

	var mode *uint32
	owner, group := op.Owner, op.Group

	// A chown normally clears the set-ID bits, but the driver skips a chown that changes nothing.
	// So also set the mode explicitly if those bits change.
	if op.Mode != nil || (n.Mode^after)&(understore.ModeSetUID|understore.ModeSetGID) != 0 {
		stored := namespace.StoredAttributes(n)
		if stored.Owner != n.Owner {
			after = ufs.WithServerAccess(after, n.IsDir())
		}

		mode = &after
		trueOwner, trueGroup := understore.SetIDPrincipals(n, after, stored)
		owner, group = cmp.Or(owner, trueOwner), cmp.Or(group, trueGroup)
	}

	err = setter.SetAttr(ctx, at.Rel, mode, owner, group, timeOf(op.ModTime))

	// Only a file's owner in the store may set its time. The namespace then keeps it, as for a
	// bucket.
	timeRefused := mode == nil && owner == nil && group == nil && dfs.IsKind(err, dfs.PermissionDenied)
	if timeRefused || dfs.IsKind(err, dfs.UnsupportedFeature) || dfs.IsKind(err, dfs.NotFound) {
		return nil, nil
	} else if err != nil {
		return nil, dfs.Wrap(err, "set attribute in the under store", string(p))
	}

	if now, err := at.Store.Stat(ctx, at.Rel); err == nil {
		return &now, nil
	}
	return nil, nil
}

// timeOf converts optional Unix nanoseconds to a time.
func timeOf(ns *int64) *time.Time {
	if ns == nil {
		return nil
	}
	t := time.Unix(0, *ns)
	return &t
}
