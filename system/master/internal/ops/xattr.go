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
	return c.reply(ctx, op.Path)(c.Evaluator.SetXattr(ctx, r, p, op))
}
