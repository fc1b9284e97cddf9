package tenants

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/forebay/forebay/sim/oracle/posix"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// step is an action of a user on a path.
type step func(t *trial, who posix.User, p string)

// steps lists the steps that the model follows. Those that make the tree grow are repeated.
var steps = []step{
	(*trial).write, (*trial).write, (*trial).write, (*trial).mkdir, (*trial).mkdir, (*trial).mkdir,
	(*trial).createOutside, (*trial).createOutside, (*trial).removeOutside,
	(*trial).read, (*trial).list, (*trial).sync, (*trial).rename, (*trial).remove, (*trial).forget, (*trial).persist,
	(*trial).chmod, (*trial).chmod, (*trial).chown, (*trial).setACL,
}

// refusals lists the errors that mean that a request had no effect.
var refusals = []dfs.Kind{
	dfs.PermissionDenied, dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.IsDirectory, dfs.NotDirectory,
	dfs.InvalidArgument, dfs.Conflict,
}

// succeeded reports whether a request has taken effect and the model should follow it. If the
// outcome is unknown, who becomes the suspect.
func (t *trial) succeeded(who posix.User, err error, format string, args ...any) bool {
	what := who.Name + " " + fmt.Sprintf(format, args...)
	switch {
	case err == nil:
		t.log("%s", what)
	case !slices.Contains(refusals, dfs.KindOf(err)):
		t.log("%s (%v)", what, dfs.KindOf(err))
		t.accuse(who)
	}
	return err == nil && t.suspect == nil
}

func (t *trial) accuse(who posix.User) {
	if t.suspect == nil {
		t.suspect = &who
	}
}

// require reports a violation unless the last step was allowed.
func (t *trial) require(allowed bool) {
	if !allowed {
		t.report("the last step succeeded without permission")
	}
}

func (t *trial) pickMode(dir bool) uint32 {
	if dir {
		return pick[uint32](t, 0o700, 0o744, 0o750, 0o755, 0o770, 0o777, 0o777, 0o1777, 0o1777)
	}
	return pick[uint32](t, 0o600, 0o600, 0o640, 0o644, 0o660, 0o666)
}

func (t *trial) create(who posix.User, p string, mode uint32, content string) {
	t.require(t.tree.MayCreate(who, p))
	permissions := posix.Permissions{Owner: who.Name, Group: who.Group, Mode: mode}
	t.tree[p] = &posix.Entry{Permissions: permissions, Content: content}
}

func (t *trial) write(who posix.User, p string) {
	content := t.newContent()
	mode := t.pickMode(false)
	kind := pick(t, dfs.WriteCacheThrough, dfs.WriteThrough, dfs.WriteAsyncThrough, dfs.WriteMustCache)
	options := []client.CreateOption{client.WithOverwrite(), client.WithMode(mode), client.WithWriteType(kind)}
	if t.Rand.IntN(2) == 0 {
		options = append(options, client.WithAtomic())
	}

	err := t.as(who).WriteFile(t.ctx, t.mount+p, []byte(content), options...)
	cached := kind == dfs.WriteAsyncThrough || kind == dfs.WriteMustCache
	switch e := t.tree[p]; {
	case !t.succeeded(who, err, "writes %s %o %v", p, mode, kind):
	case e == nil:
		t.create(who, p, mode, content)
	case e.IsDir() || (cached && t.unseen[e]): // The file may only hide the store's entry.
		t.require(t.tree.May(who, p, posix.Write) || t.tree.MayUnlink(who, p))
		t.exploit(who, p)
	default:
		t.require(t.tree.May(who, p, posix.Write))
		e.Content = content
	}
}

func (t *trial) mkdir(who posix.User, p string) {
	mode := t.pickMode(true)
	err := t.as(who).Mkdir(t.ctx, t.mount+p, client.WithMode(mode))
	switch {
	case !t.succeeded(who, err, "makes %s %o", p, mode):
	case t.tree[p] == nil:
		t.create(who, p, mode, "")
	default:
		t.exploit(who, p)
	}
}

func (t *trial) read(who posix.User, p string) { t.readName(who, t.mount+p) }

// list reads the files of a directory with the block tokens in its listing.
func (t *trial) list(who posix.User, p string) {
	dir := posix.Parent(p)
	for s, err := range t.as(who).List(t.ctx, t.mount+dir) {
		if err != nil {
			return
		}
		if t.suspect == nil && !t.tree.May(who, dir, posix.Read) {
			t.report("%s listed %s without permission", who.Name, dir)
		}

		if f, err := t.as(who).OpenStatus(t.ctx, s); err == nil {
			data, _ := io.ReadAll(f)
			_ = f.Close()
			t.checkRead(who, string(s.Path), data)
		}
	}
}

func (t *trial) sync(_ posix.User, p string) {
	_, err := t.Client.LoadMetadata(t.ctx, t.mount+posix.Parent(p), true)
	t.succeeded(posix.Root, err, "syncs %s/", posix.Parent(p))
}

func (t *trial) rename(who posix.User, from string) { t.move(who, from, t.pickPath()) }

func (t *trial) move(who posix.User, from, to string) {
	err := t.as(who).Rename(t.ctx, t.mount+from, t.mount+to)
	if from == to || !t.succeeded(who, err, "renames %s to %s", from, to) {
		return
	}

	t.require(t.tree.MayUnlink(who, from) && t.tree.MayUnlink(who, to))
	if t.tree[from] == nil || t.unseen[t.tree[to]] || len(t.tree.Within(to)) > 1 {
		t.exploit(who, to)
		return
	}
	t.tree.Move(from, to)
}

func (t *trial) remove(who posix.User, p string) {
	err := t.as(who).Remove(t.ctx, t.mount+p, client.RemoveOptions{Recursive: true, Force: true})
	if t.succeeded(who, err, "removes %s", p) {
		t.require(t.tree.MayRemoveAll(who, p))
		t.tree.Remove(p)
	}
}

// forget removes p from the namespace only, which must change nothing.
func (t *trial) forget(who posix.User, p string) {
	if t.suspect == nil {
		who = pick(t, who, posix.Root)
	}

	err := t.as(who).Remove(t.ctx, t.mount+p, client.RemoveOptions{Recursive: true, CacheOnly: true})
	if t.succeeded(who, err, "forgets %s", p) {
		for _, below := range t.tree.Within(p) {
			t.unseen[t.tree[below]] = true
		}
	}
}

func (t *trial) persist(who posix.User, p string) {
	if entry := t.tree[p]; entry != nil && entry.IsDir() {
		p = pick(t, t.tree.Within(p)...)
	}
	_, err := t.as(who).Persist(t.ctx, t.mount+p)
	t.succeeded(who, err, "persists %s", p)
}

func (t *trial) chmod(who posix.User, p string) {
	if t.suspect == nil {
		who = pick(t, who, posix.Root)
	}
	t.setMode(who, p, t.pickMode(t.tree[p].IsDir()))
}

func (t *trial) setMode(who posix.User, p string, mode uint32) {
	err := t.as(who).SetAttr(t.ctx, t.mount+p, client.Attributes{Mode: &mode})
	if t.succeeded(who, err, "chmods %s %o", p, mode) {
		t.change(who, p).Mode = mode
	}
}

func (t *trial) chown(owner posix.User, p string) {
	who := pick(t, owner, posix.Root)
	err := t.as(who).SetAttr(t.ctx, t.mount+p, client.Attributes{Owner: &owner.Name, Group: &owner.Group})
	if t.succeeded(who, err, "gives %s to %s", p, owner.Name) {
		e := t.change(who, p)
		e.Owner, e.Group = owner.Name, owner.Group
	}
}

func (t *trial) setACL(who posix.User, p string) {
	letters := func(bits uint32) string { return fs.FileMode(bits & 7).String()[7:] }
	named := pick(t, users...).Name
	bits := pick[uint32](t, 0, 5, 7)
	mode := pick[uint32](t, 0o750, 0o770, 0o775)
	acl := fmt.Sprintf("user::rwx,user:%s:%s,group::rwx,mask::%s,other::%s",
		named, letters(bits), letters(mode>>3), letters(mode))

	err := t.as(who).SetXattr(t.ctx, t.mount+p, dfs.ACLXattr, []byte(acl), client.XattrAny)
	if t.succeeded(who, err, "gives %s the ACL %s", p, acl) {
		e := t.change(who, p)
		e.Mode = e.Mode&posix.Sticky | mode
		e.Named, e.NamedBits = named, bits
	}
}

// change returns the entry whose permissions who has just changed.
func (t *trial) change(who posix.User, p string) *posix.Entry {
	t.require(t.tree.MayChmod(who, p))
	if t.tree[p] == nil {
		return &posix.Entry{}
	}

	// Whether an entry has inherited the old or the new permissions depends on when it was loaded.
	for _, below := range t.tree.Within(p)[1:] {
		if t.unseen[t.tree[below]] && t.mayInherit(below) {
			t.tree[below].Unspecified = true
		}
	}

	t.explicit[t.tree[p]] = true
	return t.tree[p]
}

// mayInherit reports whether the entry p may have its permissions only from its parent.
func (t *trial) mayInherit(p string) bool {
	e, parent := t.tree[p], t.tree[posix.Parent(p)]
	return t.bucket && !t.explicit[e] && (e.Owner == parent.Owner || parent.Unspecified)
}

// mayVanish reports whether the directory p may exist only as a prefix that no one has changed.
func (t *trial) mayVanish(p string) bool {
	return t.mayInherit(p) || (t.bucket && t.unseen[t.tree[p]] && !t.explicit[t.tree[p]])
}

// createOutside creates a file at p, or a directory with a file, directly in the store.
func (t *trial) createOutside(_ posix.User, p string) {
	if t.tree[p] == nil {
		t.putOutside(p, t.Rand.IntN(2) == 0)
	}
}

func (t *trial) putOutside(p string, dir bool) {
	owner := pick(t, posix.Root, pick(t, users...))
	e := &posix.Entry{Permissions: posix.Permissions{Owner: owner.Name, Group: owner.Group, Mode: t.pickMode(dir)}}
	if t.bucket {
		e.Permissions = t.tree[posix.Parent(p)].Permissions
		e.Mode &= 0o755
	}

	t.log("outside: %s %s %o", p, e.Owner, e.Mode)
	t.tree[p] = e
	t.unseen[e] = true

	ctx := context.Background()
	if dir {
		if !t.bucket {
			must(t.store.Mkdir(ctx, p[1:], ufs.Attributes{Mode: e.Mode, Owner: e.Owner, Group: e.Group}))
		}
		t.putOutside(p+"/a", false)
		return
	}

	e.Content = t.newContent()
	t.stored[e.Content] = true
	w, err := t.store.Create(ctx, p[1:], ufs.CreateOptions{})
	must(err)
	_, err = io.WriteString(w, e.Content)
	must(err)
	_, err = w.Commit(ctx, ufs.CommitOptions{Mode: e.Mode, Owner: e.Owner, Group: e.Group})
	must(err)
}

// removeOutside removes a file directly from the store, and lets the cluster notice that.
func (t *trial) removeOutside(_ posix.User, p string) {
	s, err := t.Client.Stat(t.ctx, t.mount+p, client.WithSyncInterval(0))
	if err != nil || s.IsDir() || s.Persist != dfs.Persisted {
		return
	}

	t.log("outside: removes %s", p)
	must(t.store.Remove(context.Background(), p[1:]))
	t.tree.Remove(p)
	t.sync(posix.Root, "/")

	// A prefix without permissions of its own may vanish.
	for dir := posix.Parent(p); dir != "" && t.mayVanish(dir); dir = posix.Parent(dir) {
		_, err := t.Client.Stat(t.ctx, t.mount+dir, client.WithSyncInterval(0))
		if !dfs.IsKind(err, dfs.NotFound) {
			t.succeeded(posix.Root, err, "still finds %s", dir)
			return
		}
		t.tree.Remove(dir)
	}
}

func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("the store differs from the model of permissions: %v", err))
	}
}
