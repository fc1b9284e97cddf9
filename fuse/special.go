package fuse

import (
	"context"
	"fmt"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// specials are the kinds of files that have no content, by the words that the cluster has for them
// (dfs.FileStatus.Special). The words are kept in the namespace for good, so that they are only
// ever added to.
var specials = map[string]uint32{
	"fifo": syscall.S_IFIFO, "socket": syscall.S_IFSOCK, "char": syscall.S_IFCHR, "block": syscall.S_IFBLK,
}

// Mknod makes a plain or a special file. What goes through a pipe or socket is the kernel's affair,
// and never leaves this machine; devices cannot be opened on a mount.
func (f *fileSystem) Mknod(_ <-chan struct{}, input *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	path, err := f.tree.child(input.NodeId, name)
	if err == nil {
		err = f.mask(&input.InHeader, &input.Mode, input.Umask)
	}
	if err != nil {
		return f.statusOf(err)
	}
	asked, s := f.tree.now(), (*dfs.FileStatus)(nil)
	if kind := input.Mode & syscall.S_IFMT; kind == syscall.S_IFREG {
		s, err = f.make(&input.InHeader, path, input.Mode)
	} else {
		err = fuseclient.For(f.as(input.Caller)).Special(context.Background(), path,
			describe(kind, uint64(input.Rdev)), client.WithMode(input.Mode&0o7777))
		s, err = f.madeBefore(&input.InHeader, path, err, func(s *dfs.FileStatus) bool { return typeOf(s) == kind })
	}
	return f.made(&input.InHeader, name, s, asked, err, out)
}

// describe puts a kind of file into words; "" for one that there is none of.
func describe(kind uint32, device uint64) string {
	for word, known := range specials {
		switch {
		case known != kind:
		case kind == syscall.S_IFCHR || kind == syscall.S_IFBLK:
			return fmt.Sprintf("%s %d:%d", word, unix.Major(device), unix.Minor(device))
		default:
			return word
		}
	}
	return ""
}

// special reads such words. What it does not know, from a newer mount perhaps, is a plain file, and
// empty.
func special(s *dfs.FileStatus) (kind, device uint32) {
	if s.Special() == "" { // as nearly all files are, each time that they are looked at
		return 0, 0
	}
	word, numbers, _ := strings.Cut(s.Special(), " ")
	var major, minor uint32
	_, _ = fmt.Sscanf(numbers, "%d:%d", &major, &minor) // those that are not there stay 0
	return specials[word], uint32(unix.Mkdev(major, minor))
}
