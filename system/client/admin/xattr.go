package admin

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// SetXattrOf sets an extended attribute of s. It returns Stale if another file has taken its path.
func (c *Client) SetXattrOf(ctx context.Context, s *dfs.FileStatus, name string, value []byte) error {
	return c.changeXattr(ctx, s, &pb.SetXattr{Name: name, Value: value})
}

// RemoveXattrOf is like SetXattrOf, but removes the attribute.
func (c *Client) RemoveXattrOf(ctx context.Context, s *dfs.FileStatus, name string) error {
	return c.changeXattr(ctx, s, &pb.SetXattr{Name: name, Remove: true})
}

func (c *Client) changeXattr(ctx context.Context, s *dfs.FileStatus, op *pb.SetXattr) error {
	op.Path, op.IfInode = string(s.Path), uint64(s.ID)
	_, err := c.view.Mutate(ctx, "set xattr of", op.Path,
		&pb.Operation{Kind: &pb.Operation_SetXattr{SetXattr: op}}, session.Batched)
	return err
}
