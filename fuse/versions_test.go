package fuse

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestFilesOfOtherWriters: a file whose first version another client is writing cannot be opened
// yet, and is there at once when that is done; one whose next version is being written is read as
// it was, to its old end.
func TestFilesOfOtherWriters(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	write := func(o ...client.Option) *client.Writer {
		w, err := c.Create(t.Context(), "/f", o...)
		ok(t, err)
		_, err = w.Write([]byte("written by a client"))
		ok(t, err)
		return w
	}
	first := write()
	if _, err := os.ReadFile(point + "/f"); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("before there is a version: %v", err)
	}
	ok(t, first.Close())
	holds(t, point+"/f", "written by a client")
	next := write(client.WithOverwrite())
	holds(t, point+"/f", "written by a client")
	if err := next.CloseWithError(errors.New("given up")); err == nil {
		t.Error("a version that was given up is there")
	}
	holds(t, point+"/f", "written by a client")
}

// TestMknod: files can be made without opening them. Pipes, sockets and devices are for mounts:
// nobody writes to one through the cluster.
func TestMknod(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	ok(t, syscall.Mknod(point+"/f", syscall.S_IFREG|0o640, 0))
	if s, err := c.Stat(t.Context(), "/f"); err != nil || s.Length != 0 || s.Mode != 0o640 || !s.Completed {
		t.Errorf("%+v: %v", s, err)
	}
	if err := syscall.Mknod(point+"/f", syscall.S_IFREG|0o640, 0); !errors.Is(err, syscall.EEXIST) {
		t.Errorf("made twice: %v", err)
	}
	for what, mode := range map[string]uint32{
		"a pipe": syscall.S_IFIFO, "a socket": syscall.S_IFSOCK, "a device": syscall.S_IFCHR,
	} {
		ok(t, syscall.Mknod(point+"/"+what, mode|0o600, 259))
		if _, err := c.Create(t.Context(), "/"+what, client.WithOverwrite(),
			client.WithWriteType(dfs.WriteMustCache)); !dfs.IsKind(err, dfs.AlreadyExists) {
			t.Errorf("%s, written over: %v", what, err)
		}
	}
	if s, err := c.Stat(t.Context(), "/a device"); err != nil || s.Special() != "char 1:3" {
		t.Errorf("%+v: %v", s, err)
	}
	put(t, point+"/f", "content")
	if got, err := c.ReadFile(t.Context(), "/f"); err != nil || string(got) != "content" {
		t.Errorf("%q: %v", got, err)
	}
}

// TestRemovedByOthers: what another client removes while a program reads it stays readable through
// that handle, as far as it was read, and its name is free at once.
func TestRemovedByOthers(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	put(t, point+"/f", "content")
	f := both(t, point+"/f", 0)
	got := make([]byte, 7)
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Fatalf("%q: %v", got, err)
	}
	ok(t, c.Remove(t.Context(), "/f", client.RemoveOptions{}))
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Errorf("after the removal: %q, %v", got, err)
	}
	put(t, point+"/f", "another")
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Errorf("beside a new file of its name: %q, %v", got, err)
	}
	ok(t, f.Close())
	holds(t, point+"/f", "another")
	if s, err := c.Stat(t.Context(), "/f"); err != nil || s.Length != 7 || s.Type != dfs.TypeFile {
		t.Errorf("%+v: %v", s, err)
	}
}
