package client

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Properties returns the content headers, user metadata, tags, storage class and encryption of the
// version that s describes. It needs read permission, and returns Stale if that version is gone.
//
// The first call for an object reads them from its under store, and the namespace then keeps them.
// While the store is unreachable, that call returns only what the namespace knows.
//
// With WithSyncInterval(0), it always asks the under store, fails if that is unreachable, and adds
// nothing to the namespace. Use that for the source of a copy. Other intervals have no effect.
func (c *Client) Properties(ctx context.Context, s *dfs.FileStatus, opts ...SyncOption) (dfs.Properties, error) {
	interval := option.Apply(options{}, opts).SyncInterval
	current := interval != nil && *interval == 0 && s.HasStoredProperties()
	if known := s.KnownProperties(); !current && !known.InStore && !s.Unreadable {
		return known, nil
	}

	load := &pb.LoadProperties{Path: string(s.Path), Inode: uint64(s.ID), Version: s.Version, Current: current}
	result, err := c.p.View.Mutate(ctx, "read the properties of", load.Path,
		&pb.Operation{Kind: &pb.Operation_LoadProperties{LoadProperties: load}}, session.Batched)
	if err != nil {
		return dfs.Properties{}, err
	}
	return dfs.DecodeProperties(result.Properties)
}
