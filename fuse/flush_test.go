package fuse

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// slowKernel drops no pages until proceed is closed.
type slowKernel struct{ began, proceed chan struct{} }

func newSlowKernel() slowKernel { return slowKernel{make(chan struct{}, 1), make(chan struct{})} }

func (slowKernel) InvalidateAttributes(uint64) {}

func (slowKernel) ExtendLength(uint64, int64) {}

func (k slowKernel) InvalidatePages(uint64, int64) {
	select {
	case k.began <- struct{}{}:
	default:
	}
	<-k.proceed
}

// TestMappedPagesMerge checks the writeback of mmapped pages. The kernel writes back whole pages,
// including bytes that the application did not change. Those bytes must not overwrite another
// client's write. This must hold even if the kernel cached the page before the mount merged the
// other client's write.
func TestMappedPagesMerge(t *testing.T) { testenv.Virtual(t, testMappedPagesMerge) }

func testMappedPagesMerge(t *testing.T) {
	f := isolated(t, cluster(t))
	file := f.create(t, "f", syscall.O_RDWR)
	path := f.Root.Join("f")
	h := f.Handle(file.Fh)
	f.write(file.Fh, 0, "....")
	f.fsync(file.Fh)
	mapped := func(page string) {
		ok(t, h.Write(&fuse.WriteIn{WriteFlags: fuse.WRITE_CACHE}, []byte(page)), f.Files.Of(h.Node()).Flush())
	}

	kernel := newSlowKernel()
	f.Files.Kernel = kernel
	ok(t, f.c.WriteFile(t.Context(), string(path), []byte("..B.")))
	mapped("A...")
	f.checkCluster(t, "f", "A.B.")
	mapped("AA..") // The kernel's page is stale: it lacks the B.
	f.checkCluster(t, "f", "AAB.")
	close(kernel.proceed)
	f.fsync(file.Fh)
	mapped("AA..") // The stale page was dropped, so this time the application erased the B.
	f.checkCluster(t, "f", "AA..")
}

// TestConditionalOverwrite checks the client calls that a flush uses, for every write type.
func TestConditionalOverwrite(t *testing.T) { testenv.Virtual(t, testConditionalOverwrite) }

func testConditionalOverwrite(t *testing.T) {
	c := cluster(t)
	ctx := t.Context()
	store := t.TempDir()
	ok(t, admin.For(c).Mount(ctx, admin.Mount{Path: "/s", URI: "file://" + store, SyncInterval: -1}))

	for _, kind := range []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteThrough, dfs.WriteAsyncThrough, dfs.WriteMustCache,
	} {
		path := dfs.Path("/s/" + kind.String())
		as := client.WithWriteType(kind)

		wants := func(what string, err error, want dfs.Kind) {
			t.Helper()
			if !dfs.IsKind(err, want) {
				t.Errorf("%v: %s: %v, want %v", kind, what, err, want)
			}
		}

		ok(t, c.WriteFile(ctx, string(path), []byte("one"), as))
		first, err := c.Stat(ctx, string(path))
		ok(t, err)
		anyVersion := client.WithIfVersion(dfs.FileVersion{Inode: first.ID})
		slow, err := c.Create(ctx, string(path), as, client.WithIfVersion(first.File()))
		ok(t, err)
		wants("during an open write",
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

// TestStatInode checks that looking up a file by inode number does not reveal its path to a user
// who lacks search permission on its directory.
func TestStatInode(t *testing.T) { testenv.Virtual(t, testStatInode) }

func testStatInode(t *testing.T) {
	c := cluster(t)
	ctx := t.Context()
	ok(t, c.Mkdir(ctx, "/private", client.WithMode(0o700)), c.WriteFile(ctx, "/f", []byte("x")),
		c.Rename(ctx, "/f", "/private/g"))
	s, err := c.Stat(ctx, "/private/g")
	ok(t, err)
	if found, err := fuseclient.For(c).StatInode(ctx, s.ID); err != nil || found.Path != s.Path {
		t.Errorf("found %+v: %v", found, err)
	}
	if found, err := fuseclient.For(fuseclient.For(c.As(dfs.Identity{User: "ann"})).AsGateway()).StatInode(ctx,
		s.ID); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("another user found %+v: %v", found, err)
	}
}

// TestBusyDirectoryCostsNoInvalidations checks that a burst of creates in one directory causes only
// a few invalidations, not one per create, at another client that keeps calling Stat on the
// directory.
func TestBusyDirectoryCostsNoInvalidations(t *testing.T) {
	testenv.Virtual(t, testBusyDirectoryCostsNoInvalidations)
}

func testBusyDirectoryCostsNoInvalidations(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	ctx := t.Context()
	invalidations := make(chan struct{}, 1000)
	ok(t, c[0].Mkdir(ctx, "/d"))
	defer fuseclient.For(c[1]).OnInvalidate(func(path dfs.Path, _ fuseclient.Scope) {
		if path == "/d" {
			invalidations <- struct{}{}
		}
	})()

	const creates = 100
	for i := range creates {
		_, err := c[1].Stat(ctx, "/d")
		ok(t, err)
		_, err = c[0].CreateEmpty(ctx, fmt.Sprint("/d/", i))
		ok(t, err)
	}

	if len(invalidations) > creates/10 {
		t.Errorf("%d creates caused %d invalidations", creates, len(invalidations))
	}
}

// TestReplacementIsNotReached checks that requests on an open file or directory return ESTALE after
// another client has put a different one at the same path. They must not act on the replacement,
// because the kernel checked only the permissions of the original.
func TestReplacementIsNotReached(t *testing.T) { testenv.Virtual(t, testReplacementIsNotReached) }

func testReplacementIsNotReached(t *testing.T) {
	f := isolated(t, cluster(t))
	ctx := t.Context()
	file := f.create(t, "f", syscall.O_RDWR)
	dir := &fuse.EntryOut{}
	open := &fuse.OpenOut{}
	wantStatus(t, fuse.OK,
		f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "d", dir))
	wantStatus(t, fuse.OK, f.OpenDir(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}}, open))
	path, dirPath := f.Root.Join("f"), f.Root.Join("d")
	ok(t, f.c.Rename(ctx, string(path), string(path+".old")), f.c.WriteFile(ctx, string(path), nil),
		f.c.SetXattr(ctx, string(path), "user.k", []byte("secret"), client.XattrAny))
	ok(t, f.c.Rename(ctx, string(dirPath), string(dirPath+".old")),
		f.c.WriteFile(ctx, string(dirPath.Join("secret")), nil, client.WithParents()))
	of := fuse.InHeader{NodeId: file.NodeId}
	_, get := f.GetXAttr(nil, &of, "user.k", make([]byte, 10))
	_, list := f.ListXAttr(nil, &of, make([]byte, 10))
	read := f.ReadDir(nil, &fuse.ReadIn{Fh: open.Fh}, fuse.NewDirEntryList(make([]byte, 1000), 0))
	wantStatus(t, fuse.Status(syscall.ESTALE), get, list, read,
		f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: of}, "user.k", nil), f.RemoveXAttr(nil, &of, "user.k"))
}

// TestWritesFailAfterRefusedFlush checks that a program learns before its close that its file can
// no longer be stored, and that it can continue if that changes.
func TestWritesFailAfterRefusedFlush(t *testing.T) {
	testenv.Virtual(t, testWritesFailAfterRefusedFlush)
}

func testWritesFailAfterRefusedFlush(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	f := unmounted(t, c)
	flushInBackground := func(n *inode.Node) {
		f.Files.Of(n).FlushIfDue(time.Now().Add(24 * time.Hour))
		f.Files.Of(n).FlushIfDirty() // This waits for it.
	}

	fh := f.create(t, "log", syscall.O_WRONLY).Fh
	log := f.nodeAt("log")
	wantStatus(t, fuse.OK, f.write(fh, 0, "a"), f.fsync(fh), f.write(fh, 1, "b"))

	ok(t, admin.For(c).ChangeMount(t.Context(), "/", true, ""))
	flushInBackground(log)
	wantStatus(t, fuse.EROFS, f.write(fh, 2, "x"))

	ok(t, admin.For(c).ChangeMount(t.Context(), "/", false, ""))
	flushInBackground(log)
	wantStatus(t, fuse.OK, f.write(fh, 2, "c"), f.fsync(fh), f.write(fh, 3, "d"))
	f.checkCluster(t, "log", "abc")

	ok(t, c.Remove(t.Context(), "/log", client.RemoveOptions{}))
	flushInBackground(log)
	wantStatus(t, fuse.Status(syscall.ESTALE), f.write(fh, 4, "x"))
	f.Release(nil, &fuse.ReleaseIn{Fh: fh})
}
