package general

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// renameNoReplace is RENAME_NOREPLACE in the FUSE protocol.
const renameNoReplace = 1

// pathToChange returns the path of an entry that is to be added or removed.
func (fs *FS) pathToChange(dir uint64, name string) (dfs.Path, error) {
	if fs.Inodes.Get(dir).InSnapshot() {
		return "", syscall.EROFS
	}
	return fs.Inodes.ChildPath(dir, name)
}

// prepareCreate returns the path of a new entry, and applies the umask to its mode.
func (fs *FS) prepareCreate(header *fuse.InHeader, name string, mode *uint32, umask uint32) (dfs.Path, error) {
	path, err := fs.pathToChange(header.NodeId, name)
	if err != nil {
		return "", err
	}
	return path, fs.applyUmask(header, mode, umask)
}

// isEmptyFile returns a test for a file that has just been created with the given mode.
func isEmptyFile(mode uint32) func(*dfs.FileStatus) bool {
	return func(s *dfs.FileStatus) bool {
		return metadata.FileType(s) == syscall.S_IFREG && s.Completed && s.Length == 0 && s.Mode&0o777 == mode&0o777
	}
}

// replyCreated fills in the reply to a request that creates a directory entry, or converts err if
// it is not nil. s is the new entry's status, or nil to look the entry up. generation is the value
// of inode.Table.Generation from before s was fetched.
func (fs *FS) replyCreated(
	header *fuse.InHeader, name string, s *dfs.FileStatus, generation uint64, err error, out *fuse.EntryOut,
) fuse.Status {
	if err != nil {
		return fs.Errno(err)
	}
	if s != nil {
		e := inode.Entry{Dentry: inode.Dentry{Parent: header.NodeId, Name: name}, Generation: generation}
		if n, _ := fs.Enter(fs.Callers.Client(header.Caller), e, s, out); n != nil {
			return fuse.OK
		}
	}
	return fs.Resolve(header, name, out)
}

// Lookup implements fuse.RawFileSystem.
func (fs *FS) Lookup(cancel <-chan struct{}, header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	status := fs.FS.Lookup(cancel, header, name, out)
	if status == fuse.ENOENT {
		fs.Files.WithdrawUnsent(header.NodeId, name)
	}
	return status
}

// Mkdir implements fuse.RawFileSystem.
func (fs *FS) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	in.Mode |= syscall.S_IFDIR
	path, err := fs.prepareCreate(&in.InHeader, name, &in.Mode, in.Umask)
	if err == nil {
		c := fs.Callers.Client(in.Caller)
		err = c.Mkdir(context.Background(), string(path), client.WithMode(in.Mode&0o7777))
		_, err = alreadyCreated(c, &in.InHeader, path, err, (*dfs.FileStatus).IsDir)
	}
	return fs.replyCreated(&in.InHeader, name, nil, 0, err, out)
}

// Mknod creates a regular or special file. Data sent through a pipe or socket stays on this
// machine, and devices cannot be opened.
func (fs *FS) Mknod(_ <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	path, err := fs.prepareCreate(&in.InHeader, name, &in.Mode, in.Umask)
	if err != nil {
		return fs.Errno(err)
	}

	var s *dfs.FileStatus
	c := fs.Callers.Client(in.Caller)
	generation := fs.Inodes.Generation()

	if fileType := in.Mode & syscall.S_IFMT; fileType == syscall.S_IFREG {
		s, err = createEmpty(c, &in.InHeader, path, in.Mode)
	} else {
		special := metadata.FormatSpecial(fileType, uint64(in.Rdev))
		err = fuseclient.For(c).Special(context.Background(), path, special, client.WithMode(in.Mode&0o7777))
		s, err = alreadyCreated(c, &in.InHeader, path, err, func(s *dfs.FileStatus) bool {
			return metadata.FileType(s) == fileType
		})
	}
	return fs.replyCreated(&in.InHeader, name, s, generation, err, out)
}

// createEmpty creates and stores an empty file. Unlike client.Client.CreateEmpty, it leaves a
// complete file if the daemon crashes in between, which the resent request then stores.
func createEmpty(c *client.Client, request *fuse.InHeader, path dfs.Path, mode uint32) (*dfs.FileStatus, error) {
	ctx := context.Background()
	s, w, err := fuseclient.For(c).Create(ctx, path, mode&0o7777)
	if err != nil {
		s, err = alreadyCreated(c, request, path, err, isEmptyFile(mode))
		if err != nil || s.Persist == dfs.Persisted {
			return s, err
		}
		w, err = c.Create(ctx, string(path), client.WithIfVersion(s.File()))
	}

	if err == nil {
		_, err = claimName(c, s, w)
	}
	if err != nil && !dfs.IsKind(err, dfs.Stale) { // With Stale, the crashed daemon's write has ended.
		return nil, err
	}
	return c.Stat(ctx, string(path))
}

// Symlink implements fuse.RawFileSystem.
func (fs *FS) Symlink(_ <-chan struct{}, header *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	if fs.noSymlinks {
		return fuse.EPERM
	}

	path, err := fs.pathToChange(header.NodeId, name)
	target = inode.Escape(target)
	if err == nil {
		c := fs.Callers.Client(header.Caller)
		err = c.Symlink(context.Background(), target, string(path))
		_, err = alreadyCreated(c, header, path, err, func(s *dfs.FileStatus) bool { return s.Symlink() == target })
	}
	return fs.replyCreated(header, name, nil, 0, err, out)
}

// Link gives an O_TMPFILE file its name. It refuses a second name, which an under store cannot
// hold.
func (fs *FS) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	n := fs.Inodes.Get(in.Oldnodeid)
	if n == nil {
		return fuse.ENOENT
	}
	if fs.Inodes.IsVirtual(n) {
		return fuse.EROFS
	}

	// If this request was resent, the crashed daemon may have published the file and counted the
	// lookup.
	at := inode.Dentry{Parent: in.NodeId, Name: name}
	if !handle.IsResent(&in.InHeader) || fs.Inodes.At(at) != n {
		if err := fs.publish(&in.InHeader, n, at); err != nil {
			return fs.Errno(err)
		}
	}

	fs.Inodes.Touch(n, nil)
	s, _, err := fs.nodes.Status(in.Caller, n)
	if err != nil {
		fs.Forget(n.ID, 1)
		return fs.Errno(err)
	}

	out.NodeId = n.ID
	out.SetAttrTimeout(fs.TTL)
	fs.FillAttr(n, s, &out.Attr)
	return fuse.OK
}

// publish uploads the O_TMPFILE file n as a new file at the given name, and counts one lookup.
func (fs *FS) publish(header *fuse.InHeader, n *inode.Node, at inode.Dentry) error {
	if !fs.Inodes.IsTemporary(n) {
		return syscall.EPERM
	}

	path, err := fs.pathToChange(at.Parent, at.Name)
	if err != nil {
		return err
	}

	f := fs.Files.Of(n)
	if err := publishOnce(fs.Callers.Client(header.Caller), header, f, path); err != nil {
		return err
	}
	fs.Inodes.LinkTemporary(n, at, f.LastStatus().ID)
	return nil
}

// Unlink implements fuse.RawFileSystem. Open handles can still use the removed file.
func (fs *FS) Unlink(_ <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return fs.Errno(fs.remove(header, name, client.RemoveOptions{FileOnly: true}))
}

// Rmdir implements fuse.RawFileSystem.
func (fs *FS) Rmdir(_ <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return fs.Errno(fs.remove(header, name, client.RemoveOptions{DirectoryOnly: true}))
}

// remove implements unlink(2) and rmdir(2). It updates the inode table only after the cluster has
// removed the entry, so that the node keeps its path if the removal fails.
func (fs *FS) remove(header *fuse.InHeader, name string, o client.RemoveOptions) error {
	path, err := fs.pathToChange(header.NodeId, name)
	if err != nil {
		return err
	}

	fs.Files.SupersedeUnsent(path)
	fs.Files.WithdrawUnsent(header.NodeId, "*") // The program may be emptying the directory.

	c := fs.Callers.Client(header.Caller)
	at := inode.Dentry{Parent: header.NodeId, Name: name}
	if alreadyRemoved(c, fs.Inodes, header, at, path) {
		return nil
	}

	if err := fs.nodes.prepareUnlink(header.Caller, at); err != nil {
		return err
	}

	// A concurrent flush that finds the file missing must wait for the table update, and not
	// report another client's removal.
	defer fs.Inodes.BeginRename(at)()

	// If this request was resent, the crashed daemon's RPC may have removed the entry after
	// alreadyRemoved checked.
	err = c.Remove(context.Background(), string(path), o)
	if err != nil && !(handle.IsResent(header) && dfs.IsKind(err, dfs.NotFound)) {
		return err
	}
	fs.Inodes.Unlink(at)
	fs.NoteUnlink(header.NodeId)
	return nil
}

// Rename implements fuse.RawFileSystem, without RENAME_EXCHANGE. The kernel holds the locks of both
// directories, so no other request changes their entries meanwhile.
func (fs *FS) Rename(_ <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	if in.Flags&^renameNoReplace != 0 {
		return fuse.EINVAL
	}

	from, err := fs.pathToChange(in.NodeId, oldName)
	if err != nil {
		return fs.Errno(err)
	}

	to, err := fs.pathToChange(in.Newdir, newName)
	if err != nil {
		return fs.Errno(err)
	}

	c := fs.Callers.Client(in.Caller)
	source, target := inode.Dentry{Parent: in.NodeId, Name: oldName}, inode.Dentry{Parent: in.Newdir, Name: newName}
	defer fs.Leases.Renamed(fs.Inodes.At(source))

	if from == to || alreadyRenamed(c, fs.Inodes, &in.InHeader, source, target, to) {
		return fuse.OK
	}

	fs.Files.SupersedeUnsent(from)
	fs.Files.SupersedeUnsent(to)
	if err := fs.Files.FinishUploads(from); err != nil {
		return fs.Errno(err)
	}
	if err := fs.nodes.prepareUnlink(in.Caller, target); err != nil {
		return fs.Errno(err)
	}

	var how []client.RenameOption
	if in.Flags&renameNoReplace != 0 {
		how = append(how, client.WithNoReplace())
	}

	endRename := fs.Inodes.BeginRename(source, target)
	err = c.Rename(context.Background(), string(from), string(to), how...)
	if err == nil {
		fs.Inodes.Touch(fs.Inodes.At(source), nil)
		fs.Inodes.Unlink(target)
		fs.Inodes.Rename(source, target)
	}
	endRename()

	// If this request was resent, the crashed daemon's RPC may have renamed the file after the
	// check above, so check again.
	if err != nil && !alreadyRenamed(c, fs.Inodes, &in.InHeader, source, target, to) {
		return fs.Errno(err)
	}
	return fuse.OK
}

// prepareUnlink saves what applications may still need after an entry loses its name. It copies an
// open file's data to the staging directory, and remembers a directory's status.
func (p *nodes) prepareUnlink(caller fuse.Caller, at inode.Dentry) error {
	n := p.files.Inodes.At(at)
	if n == nil {
		return nil
	}

	f := p.files.Use(n)
	defer f.Done()

	if !n.IsDir() {
		return f.Detach()
	}
	if s, _, err := p.Status(caller, n); err == nil {
		f.RememberDirectory(s)
	}
	return nil
}
