package ops

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// linkedTree is a scratch directory with the directories a, b and a/b, and symbolic links.
type linkedTree struct {
	u     *user.User
	root  dfs.Path
	model oracle.Tree
	// bucket is mounted at root's parent. It is nil if the tree is in the cluster's own store.
	bucket *store.Store
}

// symlinks works through random symbolic links, and then switches one during a mutation. A
// third of the trees are in a bucket of their own.
func symlinks(ctx context.Context, u *user.User) error {
	t := &linkedTree{u: u, root: u.Scratch(), model: oracle.Tree{Log: u.Tree.Log, Client: u.ID}}
	if u.Rand.IntN(3) == 0 {
		if err := t.mountBucket(ctx); err != nil {
			return err
		}
	}

	err := t.build(ctx)
	for i := 0; i < 6 && err == nil; i++ {
		err = t.step(ctx, fmt.Sprintf("f%d", i))
	}

	if err == nil {
		err = t.switchLink(ctx)
	}
	if err != nil || t.bucket == nil {
		return err
	}
	return t.shareBucket(ctx)
}

func (t *linkedTree) mountBucket(ctx context.Context) error {
	mount := dfs.Root.Join("links-" + t.root.Name())
	bucket, uri, err := t.u.Run.AddStore(mount.Name())
	if err != nil {
		return err
	}

	bucket.MakeBucket()
	if t.u.Rand.IntN(2) == 0 {
		bucket.RenewCopies()
	}

	t.bucket = bucket
	t.root = mount.Join("tree")
	return admin.For(t.u.Client).Mount(ctx, admin.Mount{Path: mount, URI: uri, SyncInterval: -1})
}

// shareBucket checks what another machine sees of a link that is created, switched and moved with
// its directory. That machine then switches the link, and takes a name that is about to be linked.
func (t *linkedTree) shareBucket(ctx context.Context) error {
	c := t.u.Client
	mount := string(t.root.Parent())
	stored := func(key, want string) error {
		e, _ := t.bucket.Peek(key) // A missing object has no target.
		t.model.CheckStoredSymlink(t.root.Parent()+"/"+dfs.Path(key), e.Symlink, want)
		return nil
	}
	link := func(target, key string) error {
		return c.Symlink(ctx, target, mount+"/"+key, client.WithParents(), client.WithWriteType(dfs.WriteThrough))
	}

	for _, step := range []func() error{
		func() error { return link("step9", "run/latest") },
		func() error { return stored("run/latest", "step9") },
		func() error { return link("step10", "run/next") },
		func() error { return c.Rename(ctx, mount+"/run/next", mount+"/run/latest") },
		func() error { return c.Rename(ctx, mount+"/run", mount+"/done") },
		func() error { return cmp.Or(stored("done/latest", "step10"), stored("run/latest", "")) },
		func() error { return t.bucket.Remove(ctx, "done/latest") },
		func() error { return ufs.Symlink(ctx, t.bucket.On(nil), "done/latest", "step11", ufs.Attributes{}) },
		func() error { return ufs.Symlink(ctx, t.bucket.On(nil), "done/taken", "theirs", ufs.Attributes{}) },
		func() error { return ignoreRejection(link("ours", "done/taken")) },
		func() error { return stored("done/taken", "theirs") },
	} {
		if err := step(); err != nil {
			return err
		}
	}

	began := t.u.Run.World.Sched.Elapsed()
	s, err := c.Stat(ctx, mount+"/done/latest", client.WithSyncInterval(0))
	if err == nil && t.u.Run.StoreHealthySince(began) {
		t.model.CheckStoredSymlink(s.Path, "step11", s.Symlink())
	}
	return err
}

func (t *linkedTree) build(ctx context.Context) error {
	for _, dir := range []dfs.Path{t.root.Parent(), t.root, t.root + "/a", t.root + "/b", t.root + "/a/b"} {
		if err := t.u.Client.Mkdir(ctx, string(dir), client.WithParents()); err != nil {
			return err
		}
		t.model.RecordMkdir(dir)
	}

	for _, link := range []dfs.Path{"/x", "/y", "/a/x"} {
		target, _ := user.Choose(t.u, []string{
			"a", "b/", "a/b", ".", "x", "y/b", "x/b/..", "b/../a", "b/f0", string(t.root + "/a"), string(t.root + "/y"),
		})
		if err := t.link(ctx, t.root+link, target); err != nil {
			return err
		}
	}
	return nil
}

func (t *linkedTree) link(ctx context.Context, p dfs.Path, target string) error {
	writeType, _ := user.Choose(t.u, []dfs.WriteType{dfs.WriteMustCache, dfs.WriteThrough})
	t.model.RecordSymlink(p, target)
	return t.u.Client.Symlink(ctx, target, string(p), client.WithWriteType(writeType))
}

func (t *linkedTree) check(ctx context.Context, p dfs.Path) error {
	s, err := t.u.Client.Resolve(ctx, string(p))
	return t.model.CheckRealPath(p, s, err)
}

// step looks up a random path. If that leads to a directory, it writes a file there, and may then
// rename or remove it.
func (t *linkedTree) step(ctx context.Context, name string) error {
	u := t.u
	suffix, _ := user.Choose(u, []dfs.Path{"/x", "/y", "/a/x", "/x/b", "/y/x", "/x/y/b"})
	dir, _ := t.model.RealPath(t.root + suffix)
	if err := t.check(ctx, t.root+suffix); err != nil || dir == "" || t.model.File(dir) != nil {
		return err
	}

	linked, direct := (t.root + suffix).Join(name), dir.Join(name)
	f := u.NewFile(direct, 100)
	write := func() error {
		t.model.RecordWrite(direct, f)
		return u.CreateExclusive(ctx, linked, f.Bytes(), client.WithWriteType(dfs.WriteThrough))
	}

	change := func() error {
		switch u.Rand.IntN(3) {
		case 0:
			t.model.RecordRename(direct, direct+"-renamed")
			return u.Client.Rename(ctx, string(linked), string(linked+"-renamed"))
		case 1:
			t.model.RecordRemove(direct)
			return u.Client.Remove(ctx, string(linked), client.RemoveOptions{})
		}
		return nil
	}

	if err := u.RunSteps("working through links", linked, write, change); err != nil {
		return err
	}
	return cmp.Or(t.check(ctx, linked), t.check(ctx, direct), t.check(ctx, direct+"-renamed"))
}

// switchLink switches a link from a to b while a directory is created through it. The directory
// must appear in only one of them, and in a only before the switch has been acknowledged.
func (t *linkedTree) switchLink(ctx context.Context) error {
	u := t.u
	current, next := t.root+"/current", t.root+"/next"
	if err := cmp.Or(t.link(ctx, current, "a"), t.link(ctx, next, "b")); err != nil {
		return err
	}

	if _, err := listNames(ctx, u, t.root+"/a"); err != nil { // Later lookups there need no sync.
		return err
	}

	var mkdirErr error
	done := u.Node.NewEvent()
	writeType := u.WriteType()
	u.Node.Go("mkdir", func() {
		defer done.Set()
		mkdirErr = u.Client.Mkdir(ctx, string(current+"/new"), client.WithWriteType(writeType))
	})

	_ = u.Node.Sleep(ctx, time.Duration(u.Rand.Int64N(int64(time.Millisecond)<<u.Rand.IntN(7))))
	switchErr := u.Client.Rename(ctx, string(next), string(current))
	_, statErr := u.Client.Stat(ctx, string(t.root+"/a/new"), client.WithoutSync()) // A sync would wait for the mkdir.
	early := statErr == nil
	if dfs.IsKind(statErr, dfs.NotFound) {
		statErr = nil
	}

	if err := cmp.Or(done.Wait(ctx), switchErr, statErr); err != nil {
		return err
	}

	u.CheckExactlyOnce("mkdir through a link", current, mkdirErr)
	if mkdirErr != nil {
		return mkdirErr
	}

	t.model.RecordSymlink(current, "b")
	if early {
		t.model.RecordMkdir(t.root + "/a/new")
	} else {
		t.model.RecordMkdir(t.root + "/b/new")
	}
	return cmp.Or(t.check(ctx, t.root+"/a/new"), t.check(ctx, current+"/new"))
}
