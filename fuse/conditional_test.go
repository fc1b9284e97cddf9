package fuse

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// TestConditionalOverwrite tests the client calls that a flush is made of, for every write type.
func TestConditionalOverwrite(t *testing.T) {
	c, ctx, store := cluster(t), t.Context(), t.TempDir()
	ok(t, admin.For(c).Mount(ctx, admin.Mount{Path: "/s", URI: "file://" + store, SyncInterval: -1}))
	for _, kind := range []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteThrough, dfs.WriteAsyncThrough, dfs.WriteMustCache,
	} {
		path, as := dfs.Path("/s/"+kind.String()), client.WithWriteType(kind)
		wants := func(what string, err error, want dfs.Kind) {
			if t.Helper(); !dfs.IsKind(err, want) {
				t.Errorf("%v: %s: %v, want %v", kind, what, err, want)
			}
		}
		ok(t, c.WriteFile(ctx, string(path), []byte("one"), as))
		first, err := c.Stat(ctx, string(path))
		ok(t, err)
		anyVersion := client.WithIfVersion(dfs.FileVersion{Inode: first.ID})
		slow, err := c.Create(ctx, string(path), as, client.WithIfVersion(first.File()))
		ok(t, err)
		wants("beside an open write",
			c.WriteFile(ctx, string(path), nil, as, anyVersion, client.WithoutTakeover()), dfs.Incomplete)
		ok(t, c.WriteFile(ctx, string(path), []byte("two"), as, client.WithIfVersion(first.File())))
		_, err = slow.Write([]byte("old"))
		wants("taken over", slow.CloseWithError(err), dfs.Stale)
		wants("an old version", c.WriteFile(ctx, string(path), nil, as, client.WithIfVersion(first.File())), dfs.Stale)
		if got, err := c.ReadFile(ctx, string(path), client.WithSyncInterval(0)); err != nil || string(got) != "two" {
			t.Errorf("%v: the file holds %q: %v", kind, got, err)
		}

		slow, err = c.Create(ctx, string(path), as, anyVersion)
		ok(t, err, c.Remove(ctx, string(path), client.RemoveOptions{}))
		wants("removed during the write", slow.Close(), dfs.Stale)
		wants("removed", c.WriteFile(ctx, string(path), nil, as, anyVersion), dfs.Stale)
		if _, err := os.Stat(filepath.Join(store, path.Name())); !os.IsNotExist(err) {
			t.Errorf("%v: the removed file is in the under store: %v", kind, err)
		}
		ok(t, c.WriteFile(ctx, string(path), []byte("new"), as))
		wants("replaced", c.WriteFile(ctx, string(path), nil, as, anyVersion), dfs.Stale)
	}
}

// TestStatInode: an inode number reveals no path that its caller could not walk.
func TestStatInode(t *testing.T) {
	c, ctx := cluster(t), t.Context()
	ok(t, c.Mkdir(ctx, "/private", client.WithMode(0o700)), c.WriteFile(ctx, "/f", []byte("x")),
		c.Rename(ctx, "/f", "/private/g"))
	s, err := c.Stat(ctx, "/private/g")
	ok(t, err)
	if found, err := fuseclient.For(c).StatInode(ctx, s.ID); err != nil || found.Path != s.Path {
		t.Errorf("found %+v: %v", found, err)
	}
	if found, err := fuseclient.For(fuseclient.For(c.As(dfs.Identity{User: "ann"})).AsGateway()).StatInode(ctx,
		s.ID); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a stranger found %+v: %v", found, err)
	}
}

// TestBusyDirectoryCostsNoInvalidations: creates in one directory do not each wait for the other
// clients that have its status cached.
func TestBusyDirectoryCostsNoInvalidations(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	ctx, recalls := t.Context(), make(chan struct{}, 1000)
	ok(t, c[0].Mkdir(ctx, "/d"))
	defer fuseclient.For(c[1]).OnInvalidate(func(path dfs.Path, _ bool) {
		if path == "/d" {
			recalls <- struct{}{}
		}
	})()
	const creates = 100
	for i := range creates {
		_, err := c[1].Stat(ctx, "/d")
		ok(t, err)
		_, err = c[0].CreateEmpty(ctx, fmt.Sprint("/d/", i))
		ok(t, err)
	}
	if len(recalls) > creates/10 { // one, and one more after each pause of a second
		t.Errorf("%d creates caused %d invalidations", creates, len(recalls))
	}
}

// TestReplacementIsNotReached: the kernel checked permissions on the inode that a program has open,
// so requests on it must not reach whatever has its path now.
func TestReplacementIsNotReached(t *testing.T) {
	f, ctx := apart(t, cluster(t)), t.Context()
	file, dir, open := f.create(t, "f", syscall.O_RDWR), &fuse.EntryOut{}, &fuse.OpenOut{}
	answers(t, fuse.OK, f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "d", dir))
	answers(t, fuse.OK, f.OpenDir(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}}, open))
	path, dirPath := f.o.Root.Join("f"), f.o.Root.Join("d")
	ok(t, f.c.Rename(ctx, string(path), string(path+".old")), f.c.WriteFile(ctx, string(path), nil),
		f.c.SetXattr(ctx, string(path), "user.k", []byte("secret"), client.XattrAny))
	ok(t, f.c.Rename(ctx, string(dirPath), string(dirPath+".old")),
		f.c.WriteFile(ctx, string(dirPath.Join("secret")), nil, client.WithParents()))
	of := fuse.InHeader{NodeId: file.NodeId}
	_, get := f.GetXAttr(nil, &of, "user.k", make([]byte, 10))
	_, list := f.ListXAttr(nil, &of, make([]byte, 10))
	read := f.ReadDir(nil, &fuse.ReadIn{Fh: open.Fh}, fuse.NewDirEntryList(make([]byte, 1000), 0))
	answers(t, fuse.Status(syscall.ESTALE), get, list, read,
		f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: of}, "user.k", nil), f.RemoveXAttr(nil, &of, "user.k"))
}
