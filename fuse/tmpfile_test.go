//go:build e2e

package fuse

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
)

// TestPublish checks that an O_TMPFILE file is invisible until it is linked, and then has its
// content, owner and mode. A second name is refused.
func TestPublish(t *testing.T) {
	c := cluster(t)
	here, there := mount(t, c, Options{}), mount(t, c, Options{})
	f, err := os.OpenFile(here, os.O_RDWR|unix.O_TMPFILE, 0o440)
	ok(t, err)
	defer f.Close()

	writeString(t, f, "whole")
	ok(t, f.Chown(overflowID, -1), f.Sync())
	if names, err := os.ReadDir(there); err != nil || len(names) != 0 {
		t.Errorf("the unlinked file is visible: %v, %v", names, err)
	}

	publish := func(name string) error {
		return unix.Linkat(unix.AT_FDCWD, filepath.Join("/proc/self/fd", strconv.Itoa(int(f.Fd()))), unix.AT_FDCWD,
			here+"/"+name, unix.AT_SYMLINK_FOLLOW)
	}
	ok(t, publish("f"))
	checkContent(t, there+"/f", "whole")
	if s, err := c.Stat(t.Context(), "/f"); err != nil || s.Mode != 0o440 ||
		identity.NewNames().UID(s.Owner) != overflowID {
		t.Errorf("the cluster has %+v: %v", s, err)
	}

	wantErr(t, "a second name", publish("g"), unix.EPERM)
	writeString(t, f, " and more")
	ok(t, f.Close())
	checkContent(t, there+"/f", "whole and more")
}

// TestLinksAndTheStore checks that link(2) is refused for every type of file, and that a published
// O_TMPFILE file reaches the under store.
func TestLinksAndTheStore(t *testing.T) {
	c, under := nodetest.Embedded(t)
	point := mount(t, c, Options{})
	writeFile(t, point+"/file", "text")
	ok(t, os.Symlink("file", point+"/symlink"), unix.Mkfifo(point+"/fifo", 0o644))

	for _, name := range []string{"file", "symlink", "fifo"} {
		wantErr(t, name, unix.Link(point+"/"+name, point+"/second"), unix.EPERM)
	}
	if _, err := c.Stat(t.Context(), "/second"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the second name exists: %v", err)
	}

	f, err := os.OpenFile(point, os.O_RDWR|unix.O_TMPFILE, 0o644)
	ok(t, err)
	defer f.Close()

	writeString(t, f, "whole")
	ok(t, unix.Linkat(unix.AT_FDCWD, filepath.Join("/proc/self/fd", strconv.Itoa(int(f.Fd()))), unix.AT_FDCWD,
		point+"/published", unix.AT_SYMLINK_FOLLOW))
	checkContent(t, filepath.Join(under, "published"), "whole")
}

// TestPublishIntoRemovedDirectory checks that linking into a directory that another client has
// removed fails and leaves the file usable.
func TestPublishIntoRemovedDirectory(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	ok(t, os.Mkdir(point+"/d", 0o755))
	f, err := os.OpenFile(point, os.O_RDWR|unix.O_TMPFILE, 0o600)
	ok(t, err)
	defer f.Close()

	writeString(t, f, "text")
	dir, err := os.Open(point + "/d")
	ok(t, err)
	defer dir.Close()

	ok(t, c.Remove(t.Context(), "/d", client.RemoveOptions{}))
	err = unix.Linkat(unix.AT_FDCWD, filepath.Join("/proc/self/fd", strconv.Itoa(int(f.Fd()))), int(dir.Fd()), "f",
		unix.AT_SYMLINK_FOLLOW)
	if err != unix.ENOENT {
		t.Errorf("%v", err)
	}

	got := make([]byte, 9)
	if n, _ := f.ReadAt(got, 0); string(got[:n]) != "text" {
		t.Errorf("it holds %q", got[:n])
	}
	if _, err := c.Stat(t.Context(), "/d/f"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the file exists in the cluster: %v", err)
	}
}
