package ufs

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
)

// Uploader is implemented by stores whose uploads in parts any process can continue. A write with
// CreateOptions.Completion completes one. Nothing sweeps these uploads, so their owner must abort
// them. Find it with As.
type Uploader interface {
	// BeginUpload returns the ID of a new upload to path, or UnsupportedFeature.
	BeginUpload(ctx context.Context, path string, p dfs.Properties) (id string, err error)
	// PutPart writes a part, and returns its ETag. The store keeps the part only if r yields all of
	// its bytes. It returns NotFound if the store does not have the upload.
	PutPart(ctx context.Context, u Upload, part Part, r io.Reader) (etag string, err error)
	// CopyPart is like PutPart for an extent of the same store, which that copies by itself. It
	// returns UnsupportedFeature if it cannot.
	CopyPart(ctx context.Context, u Upload, number int, e Extent) (etag string, err error)
	// AbortUpload discards the parts. An upload that the store does not have is not an error.
	AbortUpload(ctx context.Context, u Upload) error
}

// ErrNoUploads returns the error of a store that is no Uploader, or cannot be one.
func ErrNoUploads(path string) error {
	return dfs.Errorf(dfs.UnsupportedFeature, "upload", path, "this under store cannot take a client's parts")
}

// Upload names an upload of an Uploader.
type Upload struct{ Path, ID string }

// Part is a part of an Upload.
type Part struct {
	Number int // from 1
	ETag   string
	Size   int64 // bytes
}

// Completion is the content of a write that completes an Upload. Writer.Abort leaves the upload as
// it is.
type Completion struct {
	ID    string
	Parts []Part
	// Overwrite makes the commit check its condition first, and then send none. Amazon refuses every
	// condition, and drops the parts, if the key has changed since the upload began. Without one it
	// may order the upload before that change, as it does for any client.
	Overwrite bool
}

// BeginUpload implements Uploader. A second attempt could leave an upload that nobody knows.
func (w *wrapper) BeginUpload(ctx context.Context, path string, p dfs.Properties) (string, error) {
	c := call{op: OpWrite, name: "begin an upload to", path: path, once: true}
	return ask(ctx, w, c, func(s Uploader) (string, error) { return s.BeginUpload(ctx, path, p) })
}

// PutPart implements Uploader. It is not repeated, because it consumes r.
func (w *wrapper) PutPart(ctx context.Context, u Upload, part Part, r io.Reader) (string, error) {
	c := call{op: OpWrite, name: "write a part of", path: u.Path, bytes: int(part.Size), once: true}
	return ask(ctx, w, c, func(s Uploader) (string, error) { return s.PutPart(ctx, u, part, r) })
}

// CopyPart implements Uploader.
func (w *wrapper) CopyPart(ctx context.Context, u Upload, number int, e Extent) (string, error) {
	c := call{op: OpWrite, name: "copy a part of", path: u.Path}
	return ask(ctx, w, c, func(s Uploader) (string, error) { return s.CopyPart(ctx, u, number, e) })
}

// AbortUpload implements Uploader.
func (w *wrapper) AbortUpload(ctx context.Context, u Upload) error {
	c := call{op: OpRemove, name: "abort the upload to", path: u.Path}
	return send(ctx, w, c, func(s Uploader) error { return s.AbortUpload(ctx, u) })
}
