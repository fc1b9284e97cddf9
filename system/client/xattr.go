package client

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// XattrMode controls whether SetXattr may create or replace an attribute.
type XattrMode int

// The modes, as in setxattr(2).
const (
	XattrAny     XattrMode = iota
	XattrCreate            // fail if the attribute exists
	XattrReplace           // fail if it does not
)

// Xattr returns the value of an extended attribute, or NotFound.
func (c *Client) Xattr(ctx context.Context, name, attr string) ([]byte, error) {
	all, err := c.Xattrs(ctx, name)
	if err != nil {
		return nil, err
	}
	value, ok := all[attr]
	if !ok {
		return nil, dfs.Errorf(dfs.NotFound, "get xattr of", name, "there is no attribute %q", attr)
	}
	return value, nil
}

// Xattrs returns all extended attributes of the named file, which the caller must not modify. It
// requires read permission.
func (c *Client) Xattrs(ctx context.Context, name string) (map[string][]byte, error) {
	status, err := c.Stat(ctx, name)
	if err != nil {
		return nil, err
	}
	if status.Unreadable {
		return nil, dfs.Errorf(dfs.PermissionDenied, "get xattrs of", name,
			"read permission is required (mode %04o, owner %s:%s)",
			status.Mode, status.Owner, status.Group)
	}
	return status.Xattr, nil
}

// SetXattr sets an extended attribute. It returns AlreadyExists or NotFound if mode forbids the
// change.
func (c *Client) SetXattr(ctx context.Context, name, attr string, value []byte, mode XattrMode) error {
	return c.setXattr(ctx, "set xattr of", &pb.SetXattr{
		Path: name, Name: attr, Value: value, Create: mode == XattrCreate, Replace: mode == XattrReplace,
	})
}

// RemoveXattr removes an extended attribute, or returns NotFound.
func (c *Client) RemoveXattr(ctx context.Context, name, attr string) error {
	return c.setXattr(ctx, "remove xattr of", &pb.SetXattr{Path: name, Name: attr, Remove: true})
}

func (c *Client) setXattr(ctx context.Context, op string, set *pb.SetXattr) error {
	_, err := c.p.View.Mutate(ctx, op, set.Path,
		&pb.Operation{Kind: &pb.Operation_SetXattr{SetXattr: set}}, session.Batched)
	return err
}
