package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// setXattr sets or removes an extended attribute. Attributes exist only in the namespace.
func setXattr(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetXattr,
) (*proto.Result, error) {
	if mount, _ := c.State.Mounts().Resolve(p); op.Name == dfs.ACLXattr && mount != nil && mount.POSIX {
		return setACLThrough(ctx, c, r, p, op)
	}
	return c.reply(ctx, op.Path)(c.Evaluator.SetXattr(ctx, r, p, op))
}

// setACLThrough first gives the under store's entry a mode that grants no more than the ACL, so
// that what the ACL denies cannot be had through the store.
func setACLThrough(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetXattr,
) (*proto.Result, error) {
	if err := c.mayBlock(); err != nil {
		return nil, err
	}

	chmod := &proto.SetAttribute{Mode: new(uint32), IfInode: op.IfInode} // setInStore gets the mode separately.
	if err := syncBeforeSetAttribute(ctx, c, p, chmod); err != nil {
		return nil, err
	}

	return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		n, err := c.Evaluator.CheckSetAttribute(r, p, chmod)
		if err != nil {
			return nil, err
		}

		mode, err := namespace.StoreModeAfterACL(&r, n, op, p)
		if err == nil && n.Persist == dfs.Persisted && mode != namespace.StoredAttributes(n).Mode {
			r.Stored, err = setInStore(ctx, c, p, n, chmod, mode)
		}
		if err != nil {
			return nil, err
		}
		return c.reply(ctx, op.Path)(c.Evaluator.SetXattr(ctx, r, p, op))
	}, p)
}
