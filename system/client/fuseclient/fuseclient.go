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

// Lease returns the remaining time, up to limit, of the cache lease on status, which Stat or List
// has returned. Until then, OnInvalidate reports any change to the file, so the kernel may cache
// status. Lease also returns the cache's own copy of status. Both are zero if there is no lease.
func (c *Client) Lease(status *dfs.FileStatus, limit time.Duration) (dfs.CompactStatus, time.Duration) {
	return c.cache.Lease(c.view, status, limit)
}

// IsCurrent reports whether the metadata cache would answer StatCurrent for path.
func (c *Client) IsCurrent(path dfs.Path) bool { return c.cache.IsCurrent(c.view, path) }

// GrantRemaining returns the time left on the grant behind status, an entry of a dataset
// snapshot, or 0. A master's refusal ends the grant sooner.
func (c *Client) GrantRemaining(status *dfs.FileStatus) time.Duration {
	return parts.Of(c.client).Snapshots.Remaining(c.view, status)
}

// Entries is like client.Client.List with WithResumeAfter, for a caller that takes one entry at a
// time. next returns nil at the end. It needs no closing. The listings of one thread may be a walk.
func (c *Client) Entries(
	ctx context.Context, dir dfs.Path, after string, thread uint32,
) (next func() (*dfs.FileStatus, error)) {
	o := blockio.Options{StartAfter: after, Resumed: true, Walker: thread}
	var page []*dfs.FileStatus
	more := true

	return func() (s *dfs.FileStatus, err error) {
		for len(page) == 0 && more {
			page, after, err = c.data.ListPage(ctx, dir, after, &o)
			if err != nil {
				return nil, err
			}
			more = after != ""
		}

		if len(page) > 0 {
			s, page = page[0], page[1:]
		}
		return s, nil
	}
}

// Scope is what an invalidation of a path covers.
type Scope = metacache.Scope

// The scopes of an invalidation.
const (
	Entry    = metacache.Entry    // the path itself
	Children = metacache.Children // the entries of a directory
	Tree     = metacache.Tree     // the path and all of its descendants
)

// OnInvalidate calls listener for each invalidation until stop is called. When the client loses
// contact with the leader, it invalidates the root's tree. listener must not block or call the
// client, because another client's mutation is waiting for the invalidation.
func (c *Client) OnInvalidate(listener func(dfs.Path, Scope)) (stop func()) {
	return c.cache.OnInvalidate(listener)
}

// NoteReread tells a file's workers in the background that the kernel has served the file again, so
// that they keep it during a scan. It returns false if it ignores the file, as it does when too
// many are waiting.
func (c *Client) NoteReread(s *dfs.FileStatus) bool { return c.data.NoteReread(s) }

// NoteAccess records, without blocking, that a file was read from the kernel's cache, so that
// policies see it as in use.
func (c *Client) NoteAccess(s *dfs.FileStatus) { c.data.NoteAccess(s) }

// ReadSmallFile fills p from the given offset of a cached small file, and reports whether it did.
// It makes at most one call to a worker, which concurrent reads share. It returns false if the file
// is not small or not cached, or if a stream would be cheaper. The caller then uses Open, with
// ForKernel.
func (c *Client) ReadSmallFile(ctx context.Context, file *dfs.FileStatus, p []byte, offset int64) bool {
	return c.data.ReadSmallFile(ctx, file, p, offset)
}

// ForKernel marks a File whose reads may be page faults. It also keeps the File from repeating what
// ReadSmallFile has just tried.
func ForKernel() client.ReadOption {
	return option.Func(func(o *blockio.Options) { o.ForKernel = true })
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
