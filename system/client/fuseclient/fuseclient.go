// Package fuseclient exposes the client features that only a FUSE mount needs: cache leases for the
// kernel's caches, passthrough backing files, and the inode-level results that the VFS expects.
package fuseclient

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/metacache"
	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
)

// Client extends a client.Client.
type Client struct {
	client *client.Client
	view   *session.View
	data   *blockio.Client
	cache  *metacache.Cache
}

// For returns the FUSE interface of c. It is cheap, and needs no closing.
func For(c *client.Client) *Client {
	p := parts.Of(c)
	return &Client{c, p.View, p.Data, p.Cache}
}

// LeaseRemaining returns the remaining time of the cache lease on status, which Stat returned for
// path. Until then, OnInvalidate reports any change to the file, so the kernel may cache status.
// Zero means that status must not be cached.
func (c *Client) LeaseRemaining(path dfs.Path, status *dfs.FileStatus) time.Duration {
	return c.cache.LeaseRemaining(c.view, path, status)
}

// GrantRemaining returns the time left on the grant behind status, an entry of a dataset
// snapshot, or 0. A master's refusal ends the grant sooner.
func (c *Client) GrantRemaining(status *dfs.FileStatus) time.Duration {
	return parts.Of(c.client).Snapshots.Remaining(c.view, status)
}

// OnInvalidate calls listener for each invalidated path until stop is called. below is set if
// everything under path is invalid too. When the client loses contact with the leader, it
// invalidates the whole root. listener must not block or call the client, because another client's
// mutation is waiting for the invalidation.
func (c *Client) OnInvalidate(listener func(path dfs.Path, below bool)) (stop func()) {
	return c.cache.OnInvalidate(listener)
}

// NoteReread tells a file's workers in the background that the kernel has served the file again, so
// that they keep it during a scan. It returns false if it ignores the file, as it does when too
// many are waiting.
func (c *Client) NoteReread(s *dfs.FileStatus) bool { return c.data.NoteReread(s) }

// NoteAccess records, without blocking, that a file was read from the kernel's cache, so that
// policies see it as in use.
func (c *Client) NoteAccess(s *dfs.FileStatus) { c.data.NoteAccess(s) }

// MaxLocalFiles is the number of files that ReadSmallFile looks up in one batch.
const MaxLocalFiles = blockio.MaxLocalFiles

// ReadSmallFile reads a whole small file into p, and reports whether it did. It uses a
// short-circuit read if it can, and otherwise, for the smallest files, a call that concurrent reads
// share. It returns false if the file does not fit, is not cached or fails verification, or if the
// client reads too few files for batches to be worthwhile. The caller then uses Open.
//
// When ReadSmallFile has to request the location of file from the worker, it includes the files
// that are likely to be read next, which it gets by calling upcoming. If upcoming is nil or returns
// none, it includes the files that follow file in the metadata cache.
func (c *Client) ReadSmallFile(
	ctx context.Context, file *dfs.FileStatus, p []byte, upcoming func() []*dfs.FileStatus,
) bool {
	return c.data.ReadSmallFile(ctx, file, p, upcoming)
}

// VerifiedSet records which chunks of a local cache file have passed checksum verification.
type VerifiedSet = blockio.VerifiedSet

// WithVerifiedSet makes a File record its short-circuit reads in set.
func WithVerifiedSet(set *VerifiedSet) client.ReadOption {
	return option.Func(func(o *blockio.Options) { o.Verified = set })
}

// HeldBy returns a VerifiedSet that records only the address of the worker that owns a cache file.
// A restarted FUSE mount uses it for the passthrough backing files of the previous mount process.
func HeldBy(address string) *VerifiedSet { return blockio.HeldBy(address) }

// AcquireBackingFile reports whether the fully verified cache file in set may be used for FUSE
// passthrough. The caller must hold an exclusive flock on the cache file for as long as the kernel
// reads from it. The lock keeps the worker from changing or evicting the file.
func (c *Client) AcquireBackingFile(ctx context.Context, status *dfs.FileStatus, set *VerifiedSet) bool {
	return c.data.AcquireBackingFile(ctx, status, set)
}

// AdoptBackingFile makes the worker give up a backing file that the caller is about to modify, and
// reports whether it did. A failure is harmless, because other readers verify checksums.
func (c *Client) AdoptBackingFile(ctx context.Context, status *dfs.FileStatus, set *VerifiedSet) bool {
	return c.data.AdoptBackingFile(ctx, status, set)
}

// CloseBackingFile makes the worker close its descriptor of a passthrough backing file. The worker
// reopens the file on demand.
func (c *Client) CloseBackingFile(ctx context.Context, status *dfs.FileStatus, set *VerifiedSet) {
	c.data.CloseBackingFile(ctx, status, set)
}
