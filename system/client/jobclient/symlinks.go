package jobclient

import (
	"context"
	"path"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// CheckReplace returns InvalidArgument if a symbolic link leads to the entry at target.
// Replacing that with the link would destroy the data.
func (c *Client) CheckReplace(ctx context.Context, link *dfs.FileStatus, target dfs.Path) error {
	replaced, err := c.client.Stat(ctx, string(target))
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	} else if err != nil {
		return err
	}

	next := link.Symlink() // It may be another link, which Resolve would pass.
	if !path.IsAbs(next) {
		next = path.Join(string(link.Path.Parent()), next)
	}

	content, err := c.client.Resolve(ctx, string(link.Path))
	if path.Clean(next) == string(replaced.Path) || (err == nil && content.Path == replaced.Path) {
		return dfs.Errorf(dfs.InvalidArgument, "copy or move", string(link.Path),
			"it is a link to %s, which it would replace: remove the link, or choose another target", target)
	}

	broken := []dfs.Kind{dfs.NotFound, dfs.NotDirectory, dfs.InvalidArgument, dfs.NameTooLong, dfs.PermissionDenied}
	if slices.Contains(broken, dfs.KindOf(err)) {
		return nil
	}
	return err
}
