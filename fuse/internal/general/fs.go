// Package general implements the general profile: a read-write file system with close-to-open
// consistency. It translates FUSE requests into operations on the cluster and on package content.
//
// # Close-to-open consistency
//
// Every open checks the file's status with the client. If the path now holds another inode, the
// reply is ESTALE, and the kernel repeats the lookup without the application noticing. If the file
// has a new version, the kernel's cached length and pages are invalidated.
//
// # Resent requests
//
// After a crash the kernel resends unanswered requests, which may have been executed. Most are
// idempotent. The others check whether their effect is already there; see resend.go.
package general

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/fuse/internal/passthrough"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Config configures the general profile.
type Config struct {
	metadata.Config
	Staging       *staging.Dir
	Passthrough   *passthrough.Registry
	NoPassthrough bool
	NoSymlinks    bool
	NoHardLinks   bool
	NoXattrs      bool
	MinModes      *ufs.Modes // see fuse.Options
	ReadOnly      bool
}

// FS is the file system of the general profile.
type FS struct {
	*metadata.FS
	Files *content.Env

	nodes         *nodes
	noPassthrough bool
	noSymlinks    bool
	noHardLinks   bool
	noXattrs      bool
	minModes      *ufs.Modes
	readOnly      bool
}

// New returns a general-purpose file system.
func New(cfg Config) *FS {
	files := &content.Env{
		Host: host.NewReal(), Client: cfg.Client, Kernel: cfg.Kernel, Recovery: cfg.Recovery, Log: cfg.Log,
		Staging: cfg.Staging, Passthrough: cfg.Passthrough,
	}
	nodes := &nodes{files: files, ttl: cfg.TTL}
	base := metadata.New(cfg.Config, nodes, metadata.Caching{Revalidate: true, ShareHardLinks: true})
	files.Inodes = base.Inodes
	files.Handles = base.Handles
	nodes.callers = base.Callers

	return &FS{
		FS: base, Files: files, nodes: nodes,
		noPassthrough: cfg.NoPassthrough, noSymlinks: cfg.NoSymlinks, noHardLinks: cfg.NoHardLinks,
		noXattrs: cfg.NoXattrs, minModes: cfg.MinModes, readOnly: cfg.ReadOnly,
	}
}

// Restore rebuilds the state of a crashed daemon. See content.Env.Restore.
func (fs *FS) Restore(records *recovery.Records, backingFiles map[int32]*os.File) (finish func(), err error) {
	fs.RestoreNamespace(records)
	return fs.Files.Restore(records, backingFiles)
}

// Start starts background work, which runs until done is closed, and enables passthrough. If
// passthrough is unavailable it returns the reason, and the file system works without it.
func (fs *FS) Start(done <-chan struct{}) error {
	go every(access.Interval, done, func(time.Time) { fs.Files.ReportAccesses() })
	go every(5*time.Second, done, fs.Files.FlushOverdue)

	// Release idle backing files even if passthrough is off, because some may have been inherited
	// from a crashed daemon.
	go every(time.Second, done, func(now time.Time) {
		for _, f := range fs.Files.Backed.All() {
			fs.Files.Backed.ReleaseIfIdle(f, now)
		}
	})

	if fs.noPassthrough {
		return errors.New("it is turned off")
	}

	probe, err := fs.Files.Staging.Create()
	if err != nil {
		return err
	}
	defer fs.Files.Staging.Discard(probe)
	return fs.Files.Passthrough.Enable(probe)
}

// StartLeases lets the kernel cache metadata under cache leases, if the kernel supports
// FUSE_EXPIRE_ONLY. It must only be called under a supervisor; see package kernelcache.
func (fs *FS) StartLeases(done <-chan struct{}, resumed bool) {
	if fs.Kernel.Supports(fuse.CAP_HAS_EXPIRE_ONLY) {
		fs.Leases.Start(done, fs.Client, fs.Kernel, resumed)
	}
}

// Close flushes and releases what remains after the connection has ended.
func (fs *FS) Close() {
	fs.Files.Passthrough.Disable()
	fs.Files.Backed.Shutdown()
	fs.Files.Staging.Close()
}

func every(interval time.Duration, done <-chan struct{}, fn func(time.Time)) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case now := <-ticker.C:
			fn(now)
		}
	}
}

// nodes implements metadata.Profile. It combines the cluster's status of a file with this mount's
// unflushed changes.
type nodes struct {
	files   *content.Env
	callers *identity.Callers
	ttl     time.Duration
}

func (p *nodes) NewPrivate(n *inode.Node) any { return p.files.NewFile(n) }
func (p *nodes) Visible(*dfs.FileStatus) bool { return true }
func (p *nodes) Evict(n *inode.Node)          { content.Of(n).Evict() }

// Bind implements metadata.Profile. If n must keep serving an old version of a passthrough file,
// Bind returns a new node for s. It also checks the Superseded flag, because an earlier fstat(2)
// may have set it on a node whose backing file has since been released.
func (p *nodes) Bind(n *inode.Node, s *dfs.FileStatus, _ bool) (*inode.Node, *dfs.FileStatus) {
	if old := n; content.Of(old).IsSuperseded(s) || old.Superseded.Load() {
		n = p.files.Inodes.Supersede(old)
		for _, removed := range p.files.Inodes.Forget(old.ID, 1) {
			p.Evict(removed)
		}
	}
	return n, content.Of(n).Overlay(s)
}

// Status is like freshStatus, but a recently opened file with unflushed changes needs no RPC.
func (p *nodes) Status(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	if s, age := content.Of(n).DirtyStatus(); s != nil && age < p.ttl {
		_, err := p.files.Inodes.Path(n)
		return s, err != nil, nil
	}
	return p.freshStatus(caller, n)
}

// freshStatus is like clusterStatus, but includes unflushed changes.
func (p *nodes) freshStatus(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	s, unlinked, err = p.clusterStatus(caller, n)
	if err == nil && !unlinked {
		s = content.Of(n).Overlay(s)
	}
	return s, unlinked, err
}

// clusterStatus returns the status of n's file in the cluster. If another client has removed or
// replaced the file, clusterStatus returns the last known status for an open file, and Stale for a
// closed one.
func (p *nodes) clusterStatus(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	f := content.Of(n)
	inodes := p.files.Inodes
	path, err := inodes.Path(n)
	if err != nil {
		if s := f.LastStatus(); s != nil {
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
		ctx, cancel = context.WithTimeout(ctx, content.StatTimeout)
		defer cancel()
	}

	s, err = p.callers.Client(caller).Stat(ctx, string(path))
	if dfs.IsKind(err, dfs.PermissionDenied) && inodes.HasHardLinks(n) {
		// The caller may have reached the file through another hard link and lack access to this
		// path. Retry as the mount's own user.
		s, err = p.files.Client.Stat(ctx, string(path))
	}

	notFound := dfs.IsKind(err, dfs.NotFound)
	switch {
	case dirty != nil && err != nil && !notFound:
		return dirty, false, nil
	case err == nil && f.IsSuperseded(s):
		return f.LastStatus(), false, nil // s describes a newer version, which gets its own node.
	case n.ID == inode.RootID, !notFound && (err != nil || inodes.InodeOf(n) == s.ID):
		return s, false, err
	case dirty != nil && inodes.SettledPath(n) != path, inodes.TryNextLink(n):
		return p.clusterStatus(caller, n)
	}

	if s := f.OpenStatus(); s != nil {
		return s, true, nil
	}
	return nil, true, metadata.ErrReplaced(path)
}
