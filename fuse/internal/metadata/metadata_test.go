package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestErrnos checks the errno of each kind of error, and that only unexpected errors are logged.
func TestErrnos(t *testing.T) {
	var log bytes.Buffer
	f := &FS{Config: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	for _, c := range []struct {
		err  error
		want syscall.Errno
		logs int
	}{
		{nil, 0, 0},
		{dfs.Errorf(dfs.NotFound, "x", "/f", ""), syscall.ENOENT, 0},
		{fmt.Errorf("around: %w", dfs.Errorf(dfs.NoSpace, "x", "/f", "")), syscall.ENOSPC, 0},
		{dfs.Errorf(dfs.Stale, "x", "/f", ""), syscall.ESTALE, 0},
		{fmt.Errorf("around: %w", syscall.EFBIG), syscall.EFBIG, 0},
		{dfs.Errorf(dfs.DataLost, "x", "/f", ""), syscall.EIO, 1},
		{errors.New("strange"), syscall.EIO, 1},
	} {
		log.Reset()
		got := f.Errno(c.err)
		if logs := strings.Count(log.String(), "\n"); got != fuse.Status(c.want) || logs != c.logs {
			t.Errorf("%v is %v, logged %d times; want %v, %d times", c.err, got, logs, c.want, c.logs)
		}
	}
}

// TestFill checks the mode, link count, size and block count that the kernel gets.
func TestFill(t *testing.T) { testenv.Virtual(t, testFill) }

func testFill(t *testing.T) {
	f := &FS{Callers: identity.NewCallers(nil, false), Inodes: inode.NewTable(host.NewReal(), "/", nil)}
	at := time.Unix(1700000000, 123456789)
	for name, c := range map[string]struct {
		status       dfs.FileStatus
		mode, nlink  uint32
		size, blocks uint64
	}{
		"empty file":   {dfs.FileStatus{Mode: 0o644}, syscall.S_IFREG | 0o644, 1, 0, 0},
		"one byte":     {dfs.FileStatus{Mode: 0o4755, Length: 1}, syscall.S_IFREG | 0o4755, 1, 1, 1},
		"whole sector": {dfs.FileStatus{Length: 512}, syscall.S_IFREG, 1, 512, 1},
		"next sector":  {dfs.FileStatus{Length: 513}, syscall.S_IFREG, 1, 513, 2},
		"directory":    {dfs.FileStatus{Type: dfs.TypeDirectory, Mode: 0o1777}, syscall.S_IFDIR | 0o1777, 1, 0, 0},
		"link": {
			dfs.FileStatus{Mode: 0o777, Type: dfs.TypeSymlink, Target: "../there"}, syscall.S_IFLNK | 0o777, 1, 8, 0,
		},
		"pipe": {
			dfs.FileStatus{Mode: 0o600, Type: dfs.TypeSpecial, Target: "fifo"}, syscall.S_IFIFO | 0o600, 1, 0, 0,
		},
		"unknown type": {
			dfs.FileStatus{Mode: 0o600, Type: dfs.TypeSpecial, Target: "portal"}, syscall.S_IFREG | 0o600, 1, 0, 0,
		},
	} {
		c.status.ID = 9
		c.status.ModTime = at
		c.status.Owner = "1001"
		c.status.Group = "unknown-group"
		var a fuse.Attr
		f.FillAttr(&inode.Node{}, &c.status, &a)
		if a.Mode != c.mode || a.Nlink != c.nlink || a.Size != c.size || a.Blocks != c.blocks {
			t.Errorf("%s: mode %o, %d links, %d bytes in %d sectors; want %o, %d, %d, %d",
				name, a.Mode, a.Nlink, a.Size, a.Blocks, c.mode, c.nlink, c.size, c.blocks)
		}
		if a.Ino != 9 || a.Uid != 1001 || a.Gid != identity.OverflowID || !a.ModTime().Equal(at) {
			t.Errorf("%s: inode %d of %d:%d, changed %v", name, a.Ino, a.Uid, a.Gid, a.ModTime())
		}
	}
}

// TestListingFails checks that an RPC error during a listing is returned and resets the iterator,
// so that it is not mistaken for the end of the directory.
func TestListingFails(t *testing.T) {
	broken := func() *dirHandle {
		l := &dirHandle{}
		l.next = func() (*dfs.FileStatus, error) {
			if l.consumed < 2 {
				return &dfs.FileStatus{Name: "f"}, nil
			}
			return nil, dfs.Errorf(dfs.Unavailable, "list", "/", "the master is away")
		}
		return l
	}

	l := broken()
	var err error
	for range 3 {
		_, err = l.take()
	}

	if !dfs.IsKind(err, dfs.Unavailable) || l.next != nil || l.consumed != 0 {
		t.Errorf("after %v the listing is at entry %d", err, l.consumed)
	}
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		(&dirHandle{}).Code(recovery.NewDecoder(data))
	})
}
