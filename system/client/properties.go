package client

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Properties returns the content headers, user metadata, tags, storage class and encryption of the
// version that s describes. It needs read permission, and returns Stale if that version is gone.
//
// The first call for an object reads them from its under store, and the namespace then keeps them.
// While the store is unreachable, that call returns only what the namespace knows.
func (c *Client) Properties(ctx context.Context, s *dfs.FileStatus) (dfs.Properties, error) {
	if known := s.KnownProperties(); !known.InStore && !s.Unreadable {
		return known, nil
	}
	return c.loadProperties(ctx, s, false)
}

// CurrentProperties is like Properties, but always asks the under store, and fails if that is
// unreachable. It adds nothing to the namespace. Use it for the source of a copy.
func (c *Client) CurrentProperties(ctx context.Context, s *dfs.FileStatus) (dfs.Properties, error) {
	if s.ObjectStore == "" || s.Type != dfs.TypeFile {
		return c.Properties(ctx, s)
	}
	return c.loadProperties(ctx, s, true)
}

func (c *Client) loadProperties(ctx context.Context, s *dfs.FileStatus, current bool) (dfs.Properties, error) {
	load := &pb.LoadProperties{Path: string(s.Path), Inode: uint64(s.ID), Version: s.Version, Current: current}
	result, err := c.p.View.Mutate(ctx, "read the properties of", load.Path,
		&pb.Operation{Kind: &pb.Operation_LoadProperties{LoadProperties: load}}, session.Batched)
	if err != nil {
		return dfs.Properties{}, err
	}
	return dfs.DecodeProperties(result.Properties)
}

// SetTags replaces the tags of the named file or directory, also in the under store if that has
// tags. It needs write permission.
func (c *Client) SetTags(ctx context.Context, name string, tags map[string]string) error {
	_, err := c.p.View.Mutate(ctx, "set tags of", name,
		&pb.Operation{Kind: &pb.Operation_SetTags{SetTags: &pb.SetTags{Path: name, Tags: tags}}}, session.Batched)
	return err
}
