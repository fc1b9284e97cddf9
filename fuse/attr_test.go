package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os/user"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// users is a machine's list of accounts, which counts how often it is read.
type users struct {
	mu    sync.Mutex
	reads int
	names map[string]string // to the id
}

func (u *users) ids() *ids {
	i := newIDs()
	i.lookupUser = func(name string) (*user.User, error) {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.reads++
		if id, ok := u.names[name]; ok {
			return &user.User{Uid: id, Username: name}, nil
		}
		return nil, user.UnknownUserError(name)
	}
	i.lookupGroup = func(name string) (*user.Group, error) {
		if id, ok := u.names[name]; ok {
			return &user.Group{Gid: id, Name: name}, nil
		}
		return nil, user.UnknownGroupError(name)
	}
	i.lookupUID = func(id string) (*user.User, error) {
		for name, of := range u.names {
			if of == id {
				return &user.User{Uid: id, Username: name}, nil
			}
		}
		return nil, errors.New("none")
	}
	i.lookupGID = func(id string) (*user.Group, error) { return nil, errors.New("none") }
	return i
}

// TestIDs: names become numbers and back; whom the machine does not know is nobody, or goes by digits, which come back as they were.
func TestIDs(t *testing.T) {
	i := (&users{names: map[string]string{"ann": "1001", "broken": "S-1-5", "toolarge": "4294967296", "minus": "4294967295"}}).ids()
	for name, want := range map[string]uint32{
		"ann": 1001, "4242": 4242, "stranger": nobody, "": nobody, "-1": nobody, "broken": nobody, "toolarge": nobody,
		"minus": nobody, // as a uid it means "do not change" to chown(2)
	} {
		if got := i.uid(name); got != want {
			t.Errorf("user %q is %d, want %d", name, got, want)
		}
		if got := i.gid(name); got != want {
			t.Errorf("group %q is %d, want %d", name, got, want)
		}
	}
	if got := i.user(1001); got != "ann" {
		t.Errorf("1001 is %q", got)
	}
	if name := i.user(77); i.uid(name) != 77 {
		t.Errorf("77 is %q, and that is %d", name, i.uid(name))
	}
	if name := i.group(78); i.gid(name) != 78 {
		t.Errorf("group 78 is %q, and that is %d", name, i.gid(name))
	}
}

// TestIDsMemory: a name is looked up once, by however many; and a namespace with more owners than maxIDs does not fill the memory.
func TestIDsMemory(t *testing.T) {
	u := &users{names: map[string]string{"ann": "1001"}}
	i := u.ids()
	i.uid("ann")
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 100 {
				if got := i.uid("ann"); got != 1001 {
					t.Errorf("ann is %d", got)
				}
			}
		})
	}
	wg.Wait()
	if u.reads != 1 {
		t.Errorf("the machine was asked %d times", u.reads)
	}
	for n := range 3 * maxIDs {
		if got := i.uid(fmt.Sprint(n)); got != uint32(n) {
			t.Fatalf("%d is %d", n, got)
		}
		if len(i.uids) > maxIDs {
			t.Fatalf("%d names are remembered", len(i.uids))
		}
	}
}

// TestErrnos: programs get the number that they know; what they cannot know is EIO and goes to the log, with its cause.
func TestErrnos(t *testing.T) {
	var log bytes.Buffer
	f := &fileSystem{o: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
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
		got := f.statusOf(c.err)
		if logs := strings.Count(log.String(), "\n"); got != fuse.Status(c.want) || logs != c.logs {
			t.Errorf("%v is %v, logged %d times; want %v, %d times", c.err, got, logs, c.want, c.logs)
		}
	}
}

// TestFill: attributes as programs compute with them: du takes whole sectors, links have the length of their target.
func TestFill(t *testing.T) {
	f := &fileSystem{ids: (&users{names: map[string]string{"ann": "1001"}}).ids(), tree: newTree("/")}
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
		"link":         {dfs.FileStatus{Mode: 0o777, Type: dfs.TypeSymlink, Target: "../there"}, syscall.S_IFLNK | 0o777, 1, 8, 0},
		"moved file": {dfs.FileStatus{Path: "/a/b", Mode: 0o777, Type: dfs.TypeSymlink, Target: "/cold/a/b", Xattr: map[string][]byte{dfs.MovedXattr: nil}},
			syscall.S_IFLNK | 0o777, 1, uint64(len("../cold/a/b")), 0},
		"pipe":       {dfs.FileStatus{Mode: 0o600, Type: dfs.TypeSpecial, Target: "fifo"}, syscall.S_IFIFO | 0o600, 1, 0, 0},
		"newer kind": {dfs.FileStatus{Mode: 0o600, Type: dfs.TypeSpecial, Target: "door"}, syscall.S_IFREG | 0o600, 1, 0, 0},
	} {
		c.status.ID, c.status.ModTime, c.status.Owner, c.status.Group = 9, at, "ann", "nobody-knows"
		var a fuse.Attr
		f.fill(&node{}, &c.status, &a)
		if a.Mode != c.mode || a.Nlink != c.nlink || a.Size != c.size || a.Blocks != c.blocks {
			t.Errorf("%s: mode %o, %d links, %d bytes in %d sectors; want %o, %d, %d, %d", name, a.Mode, a.Nlink, a.Size, a.Blocks, c.mode, c.nlink, c.size, c.blocks)
		}
		if a.Ino != 9 || a.Uid != 1001 || a.Gid != nobody || !a.ModTime().Equal(at) {
			t.Errorf("%s: inode %d of %d:%d, changed %v", name, a.Ino, a.Uid, a.Gid, a.ModTime())
		}
	}
}
