// Package general implements the general profile: a read-write file system with close-to-open
// consistency. It translates FUSE requests into operations on the cluster and on package content.
//
// # Close-to-open consistency
//
// Every open checks the file's status with the client, and outside bulk work with the under store.
// If the path now holds another inode, the reply is ESTALE, and the kernel repeats the lookup
// without the application noticing. The same happens if the file has a version that the node cannot
// show; see package content.
//
// # Resent requests
//
// After a crash the kernel resends unanswered requests, which may have been executed. Most are
// idempotent. The others check whether their effect is already there; see resend.go.
package general

import (
	"context"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
)

// Config configures the general profile.
type Config struct {
	metadata.Config
	Staging      *staging.Dir
	BackingFiles content.BackingFiles // nil without passthrough
	Disconnected <-chan struct{}      // closed when the kernel ends the connection
	NoSymlinks   bool
	NoXattrs     bool
	ReadOnly     bool
	LocalLocks   bool                                                // the kernel keeps the file locks
	CanMapDirect func() bool                                         // see content.Config
	ThreadWrites func(thread uint32, name string, inode uint64) bool // see content.Config
}

// FS is the file system of the general profile.
type FS struct {
	*metadata.FS
	Files *content.Env

	nodes        *nodes
	refused      refusals
	disconnected <-chan struct{}
	noSymlinks   bool
	noXattrs     bool
	readOnly     bool
	localLocks   bool
}

// New returns a general-purpose file system.
func New(cfg Config) *FS {
	files := content.NewEnv(content.Config{
		Host: cfg.Host, Client: cfg.Client, Kernel: cfg.Kernel, Recovery: cfg.Recovery, Log: cfg.Log,
		Staging: cfg.Staging, BackingFiles: cfg.BackingFiles, CanMapDirect: cfg.CanMapDirect,
		ThreadWrites: cfg.ThreadWrites,
	})
	nodes := &nodes{files: files, ttl: cfg.TTL}
	base := metadata.New(cfg.Config, nodes, metadata.Caching{Revalidate: true})
	files.Inodes = base.Inodes
	files.Handles = base.Handles
	nodes.base = base

	return &FS{
		FS: base, Files: files, nodes: nodes, disconnected: cfg.Disconnected,
		noSymlinks: cfg.NoSymlinks,
		noXattrs:   cfg.NoXattrs, readOnly: cfg.ReadOnly, localLocks: cfg.LocalLocks,
	}
}

// Restore rebuilds the state of a crashed daemon. See content.Env.Restore.
func (fs *FS) Restore(records *recovery.Records) (finish func(), err error) {
	fs.RestoreNamespace(records)
	return fs.Files.Restore(records)
}

// Start starts background work, which runs until ctx ends.
func (fs *FS) Start(ctx context.Context) {
	fs.Files.Start(ctx)
	if !fs.readOnly {
		fs.Files.StartResending(ctx)
	}
}

// Close releases what remains after the connection has ended.
func (fs *FS) Close() { fs.Files.Close() }

// nodes implements metadata.Profile. It combines the cluster's status of a file with this mount's
// unflushed changes.
type nodes struct {
	files *content.Env
	base  *metadata.FS
	ttl   time.Duration
}

func (p *nodes) Visible(*dfs.FileStatus) bool { return true }
func (p *nodes) Evict(n *inode.Node)          { p.files.Evict(n) }

// Known implements metadata.Profile. A lookup must be current, for close-to-open consistency.
func (p *nodes) Known(*inode.Node) dfs.CompactStatus { return dfs.CompactStatus{} }

// Bind implements metadata.Profile. It returns a new node if n cannot show the version s.
func (p *nodes) Bind(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) (*inode.Node, *dfs.FileStatus) {
	return p.files.Bind(n, s, compact)
}

// Status is like freshStatus, but a recently opened file with unflushed changes needs no RPC. An
// open file keeps its last status while the masters are down, because the kernel asks for it before
// a read.
func (p *nodes) Status(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	f := p.files.Use(n)
	defer f.Done()
	return p.status(caller, n, f.Overlay)
}

// status is like Status, and passes the cluster's status through overlay.
func (p *nodes) status(
	caller fuse.Caller, n *inode.Node, overlay func(*dfs.FileStatus) *dfs.FileStatus,
) (s *dfs.FileStatus, unlinked bool, err error) {
	if s, age := p.files.Of(n).DirtyStatus(); s != nil && age < p.ttl {
		_, err := p.files.Inodes.Path(n)
		return s, err != nil, nil
	}

	known := p.files.Of(n).OpenStatus()
	s, unlinked, err = p.clusterStatusOr(caller, n, known, false)
	if err == nil && !unlinked && s != known {
		s = overlay(s)
	}
	return s, unlinked, err
}

// freshStatus is like clusterStatus, but includes unflushed changes.
func (p *nodes) freshStatus(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	f := p.files.Use(n)
	defer f.Done()

	s, unlinked, err = p.clusterStatus(caller, n)
	if err == nil && !unlinked {
		s = f.Overlay(s)
	}
	return s, unlinked, err
}

// clusterStatus returns the status of n's file in the cluster. If another client has removed or
// replaced the file, clusterStatus returns the last known status for an open file, and Stale for a
// closed one.
func (p *nodes) clusterStatus(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	return p.clusterStatusOr(caller, n, nil, false)
}

// clusterStatusOr is like clusterStatus. While the masters are down it returns known, unless that
// is nil. With current, it uses StatCurrent, and known must be nil.
func (p *nodes) clusterStatusOr(
	caller fuse.Caller, n *inode.Node, known *dfs.FileStatus, current bool,
) (s *dfs.FileStatus, unlinked bool, err error) {
	f := p.files.Of(n)
	inodes := p.files.Inodes
	path, err := inodes.Path(n)
	if err != nil {
		if s := f.LastStatus(); s != nil && (dfs.IsKind(err, dfs.NotFound) || f.OpenStatus() != nil) {
			return s, true, nil
		}
		return nil, true, err
	}

	ctx := context.Background()
	dirty, _ := f.DirtyStatus()
	if dirty != nil {
		// Use a short timeout and fall back to the local status, so that a writer can continue
		// while the masters are unreachable.
		var cancel context.CancelFunc
		ctx, cancel = p.files.Host.WithTimeout(ctx, content.StatTimeout)
		defer cancel()
		known = nil
	}

	c := p.base.Callers.Client(caller)
	if current {
		s, err = p.base.StatCurrent(ctx, c, n, path)
	} else {
		s, err = p.base.StatNode(ctx, c, n, path, func() *dfs.FileStatus { return known })
	}
	if known != nil && s == known {
		return known, false, nil
	}

	notFound := dfs.IsKind(err, dfs.NotFound)
	switch {
	case dirty != nil && err != nil && !notFound:
		return f.BaseStatus(), false, nil
	case n.ID == inode.RootID, !notFound && (err != nil || inodes.InodeOf(n) == s.ID):
		return s, false, err
	case dirty != nil && inodes.SettledPath(n) != path:
		return p.clusterStatusOr(caller, n, known, current)
	}

	if s := f.OpenStatus(); s != nil {
		return s, true, nil
	}
	return nil, true, metadata.ErrReplaced(path)
}
