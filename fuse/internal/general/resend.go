package general

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// After a daemon crash, the kernel resends unanswered requests. This file detects whether such a
// request already took effect before the crash.
//
// The kernel looked up the affected names just before it first sent the request, and has held their
// directory locks since. So if the cluster already shows the expected result, either this request
// caused it, or another mount made an identical change in the same interval. The two cases cannot
// be distinguished, and both count as success.

// releaseLeaked closes any handles that a crashed daemon opened for this same request but never
// returned to the kernel.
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
	if !handle.IsResent(request) || !dfs.IsKind(createErr, dfs.AlreadyExists) {
		return nil, createErr
	}
	s, err := c.Stat(context.Background(), string(path))
	if err != nil || !matches(s) {
		return nil, createErr
	}
	return s, nil
}

// alreadyRemoved reports whether a resent unlink or rmdir already took effect before the crash, and
// if so updates the inode table. A different file at the same name was created by another client
// and must not be removed.
func alreadyRemoved(
	c *client.Client, inodes *inode.Table, request *fuse.InHeader, at inode.Dentry, path dfs.Path,
) bool {
	if !handle.IsResent(request) {
		return false
	}

	defer inodes.BeginRename(at)()

	n := inodes.At(at)
	s, err := c.Stat(context.Background(), string(path))
	done := n == nil || dfs.IsKind(err, dfs.NotFound) || (err == nil && inodes.InodeOf(n) != s.ID)
	if done {
		inodes.Unlink(at)
	}
	return done
}

// alreadyRenamed reports whether a resent rename already took effect before the crash, and if so
// updates the inode table.
func alreadyRenamed(
	c *client.Client, inodes *inode.Table, request *fuse.InHeader, source, target inode.Dentry, to dfs.Path,
) bool {
	if !handle.IsResent(request) {
		return false
	}

	// Begin before the RPC, so that a concurrent flush waits for the table update and does not
	// mistake this rename for another client's.
	defer inodes.BeginRename(source, target)()

	n := inodes.At(source)
	if n == nil {
		// The table has no node at the source name. The kernel cannot have forgotten a node that it
		// is renaming, so the crashed daemon must have moved the node in the table already.
		return inodes.At(target) != nil
	}

	s, err := c.Stat(context.Background(), string(to))
	if err != nil || inodes.InodeOf(n) != s.ID {
		return false
	}

	inodes.Unlink(target)
	inodes.Rename(source, target)
	return true
}

// publishOnce uploads an O_TMPFILE file to path. If the request was resent and the crashed daemon
// had already created the file there, publishOnce overwrites that file.
func publishOnce(c *client.Client, request *fuse.InHeader, f *content.File, path dfs.Path) error {
	own := f.LastStatus()
	earlier, err := alreadyCreated(c, request, path, f.Publish(c, path), func(s *dfs.FileStatus) bool {
		started := s.Version == 0 && s.Mode == own.Mode
		return !s.IsDir() && (started || (s.Length == own.Length && s.ModTime.Equal(own.ModTime)))
	})
	if earlier == nil {
		return err
	}
	return f.Publish(c, path, client.WithOverwrite())
}
