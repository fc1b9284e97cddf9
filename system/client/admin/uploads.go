package admin

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Uploads passes uploads in parts on to under stores, for the gateways. It needs their role, and
// checks no permission on any path.
type Uploads struct{ data *blockio.Client }

// Uploads returns the interface for uploads in parts.
func (c *Client) Uploads() Uploads { return Uploads{c.data} }

// Begin starts an upload to the under store's path of target, which is the status of a write. It
// returns UnsupportedFeature if the store cannot take the parts.
func (u Uploads) Begin(ctx context.Context, target *dfs.FileStatus, p dfs.Properties) (*pb.StoreUpload, error) {
	return u.data.BeginUpload(ctx,
		&pb.BeginUploadRequest{MountId: uint64(target.MountID), UfsPath: target.UfsPath, Properties: p.Encode()})
}

// PutPart writes a part. If r fails, even at its end, it returns that error unchanged, and the store
// keeps any earlier part of that number.
func (u Uploads) PutPart(ctx context.Context, h *pb.PartHeader, r io.Reader) (*pb.UploadedPart, error) {
	return u.data.PutPart(ctx, h, r)
}

// CopyPart has the store copy s into a part. It returns UnsupportedFeature if the store cannot.
func (u Uploads) CopyPart(
	ctx context.Context, upload *pb.StoreUpload, number int32, s client.Source,
) (*pb.UploadedPart, error) {
	return u.data.CopyPart(ctx, upload, number, blockio.Source(s))
}

// Abort discards the parts of an upload.
func (u Uploads) Abort(ctx context.Context, upload *pb.StoreUpload) error {
	return u.data.AbortUpload(ctx, upload)
}

// WithCompletion makes a write-through complete an upload. It takes no data, and is not cached.
func WithCompletion(c *pb.UploadCompletion) client.CreateOption {
	return option.Func(func(o *blockio.Options) { o.Completion, o.WriteType = c, dfs.WriteThrough })
}
