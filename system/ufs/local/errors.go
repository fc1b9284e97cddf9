package local

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
)

// kinds maps errno values to error kinds and remedies. ESTALE and EBUSY are transient, because a
// retry resolves the path again. EIO is deliberately absent, so it is not retried.
var kinds = []struct {
	errno  syscall.Errno
	kind   dfs.Kind
	remedy string
}{
	{syscall.ENOENT, dfs.NotFound, ""},
	{syscall.EEXIST, dfs.AlreadyExists, ""},
	{syscall.ENOTDIR, dfs.NotDirectory, "a path component is a file or a symbolic link"},
	{syscall.EISDIR, dfs.IsDirectory, "it is a directory"},
	{syscall.ENOTEMPTY, dfs.NotEmpty, "remove its entries first"},
	{syscall.EACCES, dfs.PermissionDenied, "let the user that runs this process read and write it"},
	{syscall.EPERM, dfs.PermissionDenied, "the server's user must own it, and must be root to change its owner"},
	{syscall.EROFS, dfs.ReadOnly, "the disk is mounted read-only, or the systemd unit lacks ReadWritePaths= for it"},
	{syscall.ENOSPC, dfs.NoSpace, "free space or inodes on the disk"},
	{syscall.EDQUOT, dfs.NoSpace, "the user's disk quota is used up"},
	{syscall.EFBIG, dfs.NoSpace, "the file system cannot hold a file of this size"},
	{syscall.ENAMETOOLONG, dfs.NameTooLong, "the file system has a lower limit on names"},
	{syscall.ELOOP, dfs.NotDirectory, "a path component is a symbolic link"},
	{syscall.EXDEV, dfs.CrossMount, "another file system is mounted there: copy instead"},
	{syscall.ESTALE, dfs.Unavailable, "the file was replaced on the NFS server"},
	{syscall.ETIMEDOUT, dfs.Unavailable, "the file server does not answer"},
	{syscall.EHOSTDOWN, dfs.Unavailable, "the file server does not answer"},
	{syscall.EBUSY, dfs.Unavailable, "it is in use"},
	{syscall.EINTR, dfs.Unavailable, ""},
	{syscall.EMFILE, dfs.ResourceExhausted, "raise the limit on open files (ulimit -n)"},
	{syscall.ENFILE, dfs.ResourceExhausted, "raise the machine's limit on open files (fs.file-max)"},
}

// convert converts an operating system error to a dfs.Error. It returns nil and dfs.Errors
// unchanged.
func convert(err error, op, path string) error {
	if err == nil {
		return nil
	}

	if _, ok := errors.AsType[*dfs.Error](err); ok {
		return err
	}

	kind, remedy := classify(err)
	detail := cause(err)
	if remedy != "" {
		detail += ": " + remedy
	}
	return &dfs.Error{Kind: kind, Op: op, Path: path, Detail: detail, Err: err}
}

// classify returns the kind and remedy for the errno that err wraps. The default is UnderStore.
func classify(err error) (dfs.Kind, string) {
	if errors.Is(err, statedir.ErrPrivate) {
		return dfs.PermissionDenied, ""
	}
	for _, k := range kinds {
		if errors.Is(err, k.errno) {
			return k.kind, k.remedy
		}
	}
	return dfs.UnderStore, ""
}

// cause returns err's message without the path that package os adds.
func cause(err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err.Error()
	}
	return err.Error()
}
