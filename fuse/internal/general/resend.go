package general

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file detects whether a resent request took effect before the crash.
//
// The kernel looked the names up just before the first delivery, and has held their locks since. So
// a matching result is either the request's own, or an identical change that another mount made in
// the same interval. The two cannot be distinguished.

// releaseLeaked releases the handles that earlier deliveries of a request opened.
func (fs *FS) releaseLeaked(request *fuse.InHeader) {
	for _, id := range fs.Handles.Leaked(request) {
		fs.Release(nil, &fuse.ReleaseIn{Fh: id})
	}
}

// alreadyCreated turns AlreadyExists into success if the request was resent and the existing entry
// matches. It then returns that entry. Otherwise it returns nil and createErr, which may be nil.
func alreadyCreated(
	c *client.Client, request *fuse.InHeader, path dfs.Path, createErr error, matches func(*dfs.FileStatus) bool,
) (*dfs.FileStatus, error) {
	if !server.IsResent(request) || !dfs.IsKind(createErr, dfs.AlreadyExists) {
		return nil, createErr
	}
	s, err := c.Stat(context.Background(), string(path))
	if err != nil || !matches(s) {
		return nil, createErr
	}
	return s, nil
}

// alreadyRemoved reports whether a resent request's file has left its name, and if so updates the
// inode table. Any file now at that name belongs to another client and must stay.
func alreadyRemoved(
	c *client.Client, inodes *inode.Table, request *fuse.InHeader, at inode.Dentry, path dfs.Path,
) bool {
	if !server.IsResent(request) {
		return false
	}
	inodes.Renames.RLock()
	defer inodes.Renames.RUnlock()
	n := inodes.At(at)
	s, err := c.Stat(context.Background(), string(path))
	done := n == nil || dfs.IsKind(err, dfs.NotFound) || err == nil && inodes.InodeOf(n) != s.ID
	if done {
		inodes.UnlinkUnconfirmed(at)
	}
	return done
}

// alreadyRenamed reports whether a resent request's file is at its target, and if so updates the
// inode table.
func alreadyRenamed(
	c *client.Client, inodes *inode.Table, request *fuse.InHeader, source, target inode.Dentry, to dfs.Path,
) bool {
	if !server.IsResent(request) {
		return false
	}
	// Lock before the RPC, so that a resent flush does not blame another client for the rename.
	inodes.Renames.RLock()
	defer inodes.Renames.RUnlock()
	n := inodes.At(source)
	if n == nil { // the kernel still references the node, so the table has been updated
		return inodes.At(target) != nil
	}
	s, err := c.Stat(context.Background(), string(to))
	if err != nil || inodes.InodeOf(n) != s.ID {
		return false
	}
	inodes.UnlinkUnconfirmed(target)
	inodes.Rename(source, target)
	return true
}

// publishOnce publishes an O_TMPFILE file, overwriting what an earlier delivery has uploaded.
func publishOnce(c *client.Client, request *fuse.InHeader, f *content.File, path dfs.Path) error {
	own := f.LastStatus()
	earlier, err := alreadyCreated(c, request, path, f.Publish(c, path), func(s *dfs.FileStatus) bool {
		started := s.Version == 0 && s.Mode == own.Mode
		return !s.IsDir() && (started || s.Length == own.Length && s.ModTime.Equal(own.ModTime))
	})
	if earlier == nil {
		return err
	}
	return f.Publish(c, path, client.WithOverwrite())
}
