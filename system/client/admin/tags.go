package admin

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// SetTags replaces the tags of the file or directory at path, also in the under store if that has
// tags. It needs write permission.
func (c *Client) SetTags(ctx context.Context, path dfs.Path, tags map[string]string) error {
	set := &pb.SetTags{Path: string(path), Tags: tags}
	_, err := c.view.Mutate(ctx, "set tags of", set.Path,
		&pb.Operation{Kind: &pb.Operation_SetTags{SetTags: set}}, session.Batched)
	return err
}
