package general

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
)

// This file implements fuse.Options.MinModes.

// minMode returns the permissions of the group and of others that no entry may lack. fs.minModes
// must be set.
func (fs *FS) minMode(isDir bool) uint32 {
	if isDir {
		return fs.minModes.Dir & 0o077
	}
	return fs.minModes.File & 0o077
}

// checkMinMode returns EPERM if mode grants other users less than minMode.
func (fs *FS) checkMinMode(mode uint32, isDir bool) error {
	least := fs.minMode(isDir)
	restrictsRemoval := isDir && mode&syscall.S_ISVTX != 0 && least&0o022 != 0
	if mode&least != least || restrictsRemoval {
		return syscall.EPERM
	}
	return nil
}

// applyMinMode gives a new entry the write permissions of minMode, which the usual umask removes,
// and the execute permissions of a file, which programs do not request. It returns EPERM if the
// entry is still too private.
func (fs *FS) applyMinMode(mode *uint32, isDir bool) error {
	if fs.minModes == nil {
		return nil
	}

	implied := uint32(0o033)
	if isDir {
		implied = 0o022
	}
	*mode |= fs.minMode(isDir) & implied
	return fs.checkMinMode(*mode, isDir)
}

// checkAccessChange returns EPERM if a SETATTR request could take access away from other users.
func (fs *FS) checkAccessChange(in *fuse.SetAttrIn, n *inode.Node) error {
	if fs.minModes == nil || in.Valid&(fuse.FATTR_MODE|fuse.FATTR_UID|fuse.FATTR_GID) == 0 {
		return nil
	}

	s, _, err := fs.nodes.freshStatus(in.Caller, n)
	if err != nil {
		return err
	}

	if uid, ok := in.GetUID(); ok && fs.Callers.User(uid) != s.Owner {
		return syscall.EPERM
	}
	if gid, ok := in.GetGID(); ok && fs.Callers.Group(gid) != s.Group {
		return syscall.EPERM
	}
	if mode, ok := in.GetMode(); ok {
		return fs.checkMinMode(mode, s.IsDir())
	}
	return nil
}
