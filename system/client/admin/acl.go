package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/dfs/acledit"
	pb "github.com/forebay/forebay/system/proto"
)

// EditACL applies an edit to the ACLs in the status s, and stores the results. As with setfacl(1),
// that overwrites any change since s was read.
func (c *Client) EditACL(ctx context.Context, s *dfs.FileStatus, edit acledit.Edit) error {
	changed, err := edit.Apply(s)
	if err != nil {
		return dfs.Wrap(err, "set ACL", string(s.Path))
	}

	for _, name := range slices.Sorted(maps.Keys(changed)) {
		acl := changed[name]
		op := &pb.SetXattr{Path: string(s.Path), Name: name, Value: []byte(acl.String()), Remove: acl == nil}
		_, err := c.view.Mutate(ctx, "set ACL", op.Path,
			&pb.Operation{Kind: &pb.Operation_SetXattr{SetXattr: op}}, session.Batched)
		if err != nil {
			return err
		}
	}
	return nil
}

// ResolveFor returns the status of the entry to which path leads, for a caller that will then use
// its real path. It returns PermissionDenied for a link that is not safe to follow for purpose.
func (c *Client) ResolveFor(ctx context.Context, path dfs.Path, purpose pb.Purpose) (*dfs.FileStatus, error) {
	return c.view.Follow(ctx, path, &session.StatOptions{Purpose: purpose})
}
