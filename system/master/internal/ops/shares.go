package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// listShares implements proto.ListShares.
func listShares(v *view, _ *proto.ListShares) (*proto.Result, error) {
	res := &proto.Result{}
	dirs, err := namespace.Shares(v.reader)
	if err != nil || len(dirs) == 0 {
		return res, err
	}

	usage := v.leader.Blocks.ShareUsage(dirs)
	for _, d := range dirs {
		if _, err := v.usage(d.Path); dfs.IsKind(err, dfs.PermissionDenied) {
			continue
		} else if err != nil {
			return nil, err
		}

		res.Shares = append(res.Shares, &proto.Share{
			Path: string(d.Path), GuaranteedPercent: namespace.Percent(d.Guaranteed),
			MaxPercent: namespace.Percent(d.Max), Usage: usage[d.ID],
		})
	}

	res.Shares = append(res.Shares, &proto.Share{Usage: usage[0]})
	return res, nil
}

// setShare changes the cache share of a directory.
func setShare(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetShare,
) (*proto.Result, error) {
	return c.reply(ctx, op.Path)(c.Evaluator.SetShare(ctx, r, p, op))
}
