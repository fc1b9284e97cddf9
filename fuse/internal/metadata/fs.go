// Package metadata serves the read-only metadata requests that both profiles share: lookups,
// attributes, listings, symlinks and extended attributes. A profile embeds [FS] and adds the rest.
//
// Signals do not interrupt requests, as on a local file system. The client's timeout bounds each.
package metadata

import (
	"context"
	"errors"
	"log/slog"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/kernelcache"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/snapshot"
)

// Kernel receives invalidations. See server.Conn.
type Kernel interface {
	InvalidateAttributes(node uint64)
	InvalidatePages(node uint64, offset int64)
	ExtendLength(node uint64, length int64)
	DropEntry(parent uint64, name string)
}

// Config holds the settings that are common to both profiles.
type Config struct {
	Client     *client.Client
	Host       host.Host
	Kernel     Kernel
	Recovery   *recovery.State // nil without a supervisor
	Log        *slog.Logger
	Root       dfs.Path
	AllowOther bool
	ACL        bool
	// TTL is how long the kernel may cache names and attributes without a cache lease.
	TTL time.Duration
	// MaxListedNodes limits how many entries of one listing are returned with attributes. Each such
	// entry takes memory in the daemon and in the kernel, even if the application wanted only
	// names.
	MaxListedNodes uint64
}

// Profile supplies the behavior that differs between the profiles.
type Profile interface {
	// Visible reports whether lookups and listings show a file.
	Visible(*dfs.FileStatus) bool
	// Bind lets the profile adjust the result of a lookup, after n's lookup count was incremented.
	// It returns the node and status to report to the kernel. If the name must be looked up again,
	// it undoes the increment and returns nil. compact is s in the form that the node keeps.
	Bind(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) (*inode.Node, *dfs.FileStatus)
	// Status returns a node's attributes, and whether its file has been unlinked.
	Status(fuse.Caller, *inode.Node) (s *dfs.FileStatus, unlinked bool, err error)
	// Known returns the status with which to answer a lookup of n while the masters are down, or
	// zero if the lookup must wait for them.
	Known(n *inode.Node) dfs.CompactStatus
	// Evict releases the state of a node that the kernel has forgotten.
	Evict(*inode.Node)
}

// Caching selects how much the kernel and this package may cache.
type Caching struct {
	// If Revalidate is set, the file system checks before each use of a directory that no other
	// client has replaced it. It also refetches ACLs on each use, and has the under store asked
	// about the names and links that the kernel looks up, except in bulk work.
	Revalidate bool
	// ChecksEachUse, if not nil, selects the entries whose attributes the kernel must not cache.
	ChecksEachUse func(*dfs.FileStatus) bool
}

func (c Caching) keepsAttributes(s *dfs.FileStatus) bool {
	return c.ChecksEachUse == nil || !c.ChecksEachUse(s)
}

// FS implements the FUSE requests that both profiles share. Other requests get go-fuse's default
// reply.
type FS struct {
	fuse.RawFileSystem
	Config
	Inodes  *inode.Table
	Handles *handle.Table
	Callers *identity.Callers
	Leases  *kernelcache.Tracker // disabled unless the mount starts it

	profile   Profile
	caching   Caching
	space     spaceCache
	contended contendedNames
	emptied   emptiedDirectories
}

// New returns the shared part of a profile's file system.
func New(cfg Config, profile Profile, caching Caching) *FS {
	inodes := inode.NewTable(cfg.Host, cfg.Root, cfg.Recovery)
	return &FS{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), Config: cfg, profile: profile, caching: caching,
		Inodes: inodes, Handles: handle.NewTable(cfg.Recovery),
		Leases:  kernelcache.NewTracker(cfg.Host, inodes),
		Callers: identity.NewCallers(cfg.Client, cfg.AllowOther),
	}
}

// String names the file system in go-fuse's messages.
func (fs *FS) String() string { return "forebay" }

// RestoreNamespace rebuilds the nodes and directory handles of a crashed daemon.
func (fs *FS) RestoreNamespace(records *recovery.Records) {
	fs.Inodes.Restore(records)
	fs.Handles.Restore(records, recovery.KindDirHandle, func(nodeID uint64, c *recovery.Codec) handle.Handle {
		d := &dirHandle{node: fs.Inodes.Get(nodeID)}
		d.mu.Init(fs.Host)
		d.Code(c)
		if d.node == nil {
			return nil
		}
		d.client = fs.Callers.Client(d.caller)
		return d
	})
}

// errnos maps error kinds to errno values. An application that uses a path rarely sees ESTALE,
// because the kernel first repeats the path walk without its caches.
var errnos = map[dfs.Kind]syscall.Errno{
	dfs.NotFound:           syscall.ENOENT,
	dfs.AlreadyExists:      syscall.EEXIST,
	dfs.NotDirectory:       syscall.ENOTDIR,
	dfs.IsDirectory:        syscall.EISDIR,
	dfs.NotEmpty:           syscall.ENOTEMPTY,
	dfs.InvalidArgument:    syscall.EINVAL,
	dfs.NameTooLong:        syscall.ENAMETOOLONG,
	dfs.PermissionDenied:   syscall.EACCES,
	dfs.Incomplete:         syscall.EBUSY,
	dfs.DeadlineExceeded:   syscall.ETIMEDOUT,
	dfs.Canceled:           syscall.EINTR,
	dfs.ResourceExhausted:  syscall.EAGAIN,
	dfs.ReadOnly:           syscall.EROFS,
	dfs.CrossMount:         syscall.EXDEV,
	dfs.UnsupportedFeature: syscall.ENOTSUP,
	dfs.Conflict:           syscall.EBUSY,
	dfs.QuotaExceeded:      syscall.EDQUOT,
	dfs.Unauthenticated:    syscall.EACCES,
	dfs.NoSpace:            syscall.ENOSPC,
	dfs.Stale:              syscall.ESTALE,
}

// Errno converts an error to a FUSE status. An error without an errno is logged and becomes EIO.
func (fs *FS) Errno(err error) fuse.Status {
	if err == nil {
		return fuse.OK
	}

	if errno, ok := errnos[dfs.KindOf(err)]; ok {
		if errno == syscall.ETIMEDOUT {
			// Log timeouts. The error includes the last failed attempt, which often shows the
			// cause.
			fs.Log.Warn("a FUSE request timed out", "error", err)
		}
		return fuse.Status(errno)
	}

	if errno := syscall.Errno(0); errors.As(err, &errno) {
		return fuse.Status(errno)
	}

	fs.Log.Warn("a FUSE request failed", "error", err)
	return fuse.EIO
}

// ErrReplaced returns the error for a node whose path no longer holds its file.
func ErrReplaced(path dfs.Path) error {
	return dfs.Errorf(dfs.Stale, "resolve", string(path), "another client has removed or replaced it")
}

// Lookup implements fuse.RawFileSystem. A missing name is an error instead of a negative entry, so
// a file that another client creates is found at once. Dataset snapshots are the exception.
func (fs *FS) Lookup(_ <-chan struct{}, header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	dir := fs.Inodes.Get(header.NodeId)
	if dir.InSnapshot() {
		return fs.lookUpInSnapshot(header, dir, name, out)
	}
	if fs.isReplaced(header.Caller, dir) {
		return fuse.Status(syscall.ESTALE)
	}
	return fs.resolve(header, name, out, fs.caching.Revalidate)
}

// Resolve looks up a name in the cluster and fills out with its node and attributes. It retries if
// this mount changed the name during the RPC.
func (fs *FS) Resolve(header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	return fs.resolve(header, name, out, false)
}

// resolve implements Resolve. With current, it uses StatCurrent.
func (fs *FS) resolve(header *fuse.InHeader, name string, out *fuse.EntryOut, current bool) fuse.Status {
	for {
		path, err := fs.Inodes.ChildPath(header.NodeId, name)
		if err != nil {
			return fs.Errno(err)
		}

		c := fs.Callers.Client(header.Caller)
		generation := fs.Inodes.Generation()
		at := inode.Dentry{Parent: header.NodeId, Name: name}
		var known dfs.CompactStatus
		old := fs.Inodes.At(at)
		if old != nil {
			known = fs.profile.Known(old)
		}

		var s *dfs.FileStatus
		switch {
		case current && fs.mustRecheck(old):
			s, err = fuseclient.For(c).StatAtLeader(context.Background(), path)
		case current:
			s, err = fs.statForLookup(c, at, old, path)
		default:
			s, err = fs.StatNode(context.Background(), c, old, path, known.Status)
		}

		if err != nil {
			return fs.Errno(err)
		}
		if leavesSnapshot(fs.Inodes.Get(header.NodeId), s) {
			return fs.Errno(ErrReplaced(path))
		}
		if !fs.profile.Visible(s) {
			return fuse.ENOENT
		}

		n, s := fs.Enter(c, inode.Entry{Dentry: at, Generation: generation}, s, out)
		if n == nil {
			continue
		}

		if snapshot.IsRoot(s) {
			out.SetEntryTimeout(grantTimeout(c, s, maxRootTimeout))
		}
		return fuse.OK
	}
}

// statForLookup is StatCurrent for the lookup of a name, except for a known file in a directory that is
// being emptied. An open of that file checks it again.
func (fs *FS) statForLookup(
	c *client.Client, at inode.Dentry, old *inode.Node, path dfs.Path,
) (*dfs.FileStatus, error) {
	ctx := context.Background()
	if fs.emptied.has(at.Parent, fs.Host.Now()) && !fs.IsContended(at) {
		if s, err := fuseclient.For(c).StatWithinInterval(ctx, path); err == nil && s.Type == dfs.TypeFile {
			return s, nil
		}
	}

	s, err := fs.StatCurrent(ctx, c, old, path)
	if err != nil {
		fs.emptied.forget(at.Parent)
	}
	return s, err
}

// Enter adds the entry e with status s to the inode table, increments its lookup count, and fills
// out with the reply for the kernel. The caller need not set the fields of e that derive from s.
// Enter returns the node and the reported status. If s is out of date, it returns nil and changes
// no lookup count. c is the client that has fetched s.
func (fs *FS) Enter(
	c *client.Client, e inode.Entry, s *dfs.FileStatus, out *fuse.EntryOut,
) (*inode.Node, *dfs.FileStatus) {
	e.Inode = s.ID
	e.Dir = s.IsDir()
	e.Snapshot = snapshotOf(s)
	n := fs.Inodes.Enter(e)
	if n == nil {
		return nil, nil
	}

	compact, leased := fuseclient.For(c).Lease(s, fs.TTL+1)
	if leased == 0 {
		compact = dfs.Compact(s)
	}

	n, s = fs.profile.Bind(n, s, compact)
	if n == nil {
		return nil, nil
	}

	out.NodeId = n.ID
	fs.FillAttr(n, s, &out.Attr)

	if n.InSnapshot() {
		n.Set(inode.NameCached, true)
		if !fs.expiresWithGrant(s) {
			out.SetAttrTimeout(forever)
		}
		if fs.Inodes.Get(e.Parent).InSnapshot() {
			out.SetEntryTimeout(forever)
		}
		return n, s
	}

	timeout := fs.TTL
	if leased > timeout && !fs.mayBePolled(c, e, n, s) {
		timeout = max(timeout, fs.Leases.Timeout(c, n, s))
	}

	if e.Dir || !fs.IsContended(e.Dentry) {
		n.Set(inode.NameCached, true)
		out.SetEntryTimeout(timeout)
	} else {
		n.EditRare().LookedUp.Store(fs.Host.Now().UnixNano())
	}

	if fs.caching.keepsAttributes(s) {
		out.SetAttrTimeout(timeout)
	}
	return n, s
}

// mustRecheck reports whether the lookup of n, which may be nil, must bypass the metadata cache.
// The kernel looks a known directory up again before a mkdir(2) of its name, which must succeed if
// the store has lost it. Some programs try that before each file, so once per TTL is enough.
func (fs *FS) mustRecheck(n *inode.Node) bool {
	if n == nil || !n.IsDir() || n.InSnapshot() || n.LeadsToSnapshot() {
		return false
	}

	now := fs.Host.Now().UnixNano()
	last := &n.EditRare().Revalidated
	if time.Duration(now-last.Load()).Abs() < fs.TTL {
		return false
	}
	last.Store(now)
	return true
}

// mayBePolled reports whether a program may be waiting, with stat(2), for another machine to change
// or remove the file s, as it does for a lock file. It has then named the file outside bulk work,
// and not read it. For other files, a short timeout would cost each open a second request to the
// store.
func (fs *FS) mayBePolled(c *client.Client, e inode.Entry, n *inode.Node, s *dfs.FileStatus) bool {
	return fs.caching.Revalidate && !e.Listed && !n.Has(inode.Read) && !fuseclient.For(c).IsCurrent(s.Path)
}

// Forget implements fuse.RawFileSystem.
func (fs *FS) Forget(id, lookups uint64) {
	for _, n := range fs.Inodes.Forget(id, lookups) {
		fs.profile.Evict(n)
	}
}

// isReplaced reports whether another client has replaced a directory that the kernel still caches.
// The caller then returns ESTALE, so that the kernel looks the directory up again. Otherwise files
// created under the old directory's node would lose their paths while being written. The check
// usually needs no RPC, because the client caches the status.
func (fs *FS) isReplaced(caller fuse.Caller, dir *inode.Node) bool {
	if dir == nil || dir.ID == inode.RootID || !fs.caching.Revalidate {
		return false
	}
	path, err := fs.Inodes.Path(dir)
	if err != nil {
		return false
	}
	s, err := fs.StatNode(context.Background(), fs.Callers.Client(caller), dir, path, nil)
	return err == nil && fs.Inodes.InodeOf(dir) != s.ID
}

// GetAttr implements fuse.RawFileSystem.
func (fs *FS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return fuse.ENOENT
	}

	s, unlinked, err := fs.profile.Status(in.Caller, n)
	if err != nil {
		return fs.Errno(err)
	}
	return fs.ReplyAttr(in.Caller, n, s, unlinked, out)
}

// ReplyAttr fills out with s, the status of n.
func (fs *FS) ReplyAttr(
	caller fuse.Caller, n *inode.Node, s *dfs.FileStatus, unlinked bool, out *fuse.AttrOut,
) fuse.Status {
	fs.FillAttr(n, s, &out.Attr)
	out.SetTimeout(fs.TTL)

	switch {
	case unlinked:
		out.Nlink = 0
	case !fs.caching.keepsAttributes(s):
		out.SetTimeout(0)
	case s.Snapshot != nil && n.ID == inode.RootID:
		out.SetTimeout(grantTimeout(fs.Callers.Client(caller), s, maxRootTimeout))
	case s.Snapshot != nil && fs.expiresWithGrant(s):
		out.SetTimeout(grantTimeout(fs.Callers.Client(caller), s, snapshot.Lease))
	case s.Snapshot != nil:
		out.SetTimeout(forever)
	default:
		out.SetTimeout(max(fs.TTL, fs.Leases.Timeout(fs.Callers.Client(caller), n, s)))
	}
	return fuse.OK
}

// Readlink implements fuse.RawFileSystem.
func (fs *FS) Readlink(_ <-chan struct{}, header *fuse.InHeader) ([]byte, fuse.Status) {
	n := fs.Inodes.Get(header.NodeId)
	if n == nil {
		return nil, fuse.ENOENT
	}

	// An open through a link, such as one to the latest checkpoint, must see where it leads now.
	// Status reports a link that has changed as Stale, and the kernel then looks the name up again.
	if path, err := fs.Inodes.Path(n); err == nil && fs.caching.Revalidate && !n.InSnapshot() {
		_, err := fs.StatCurrent(context.Background(), fs.Callers.Client(header.Caller), n, path)
		if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return nil, fs.Errno(err)
		}
	}

	s, _, err := fs.profile.Status(header.Caller, n)
	if err != nil {
		return nil, fs.Errno(err)
	}
	if s.Symlink() == "" {
		return nil, fuse.EINVAL
	}
	return []byte(inode.Unescape(s.Symlink())), fuse.OK
}
