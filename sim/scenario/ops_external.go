package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the operations in which a second program writes to the under store directly. That
// program takes no time and no fault affects it.

var probeCollision = host.NewProbe("another program takes a name that a client is about to use")

// storePath returns the path in the under store of a path in the namespace.
func storePath(p dfs.Path) string { return string(p[1:]) }

// foreignPut creates a file, or a symbolic link if e.Symlink is set, directly in the under store,
// as a program that bypasses Forebay would. It never replaces anything, and reports whether it
// created the entry.
func (r *run) foreignPut(p dfs.Path, e *oracle.ForeignEntry) bool {
	s := r.cluster.Store
	if _, err := s.Peek(storePath(p)); !dfs.IsKind(err, dfs.NotFound) {
		return false
	}
	if e.Symlink != "" {
		linker, _ := ufs.As[ufs.Symlinker](s.Store)
		return linker.Symlink(context.Background(), storePath(p), e.Symlink, ufs.Attributes{}) == nil
	}
	return s.Put(storePath(p), e.Content.ID(), e.Content.Size) == nil
}

// foreignIntact reports whether e, which was created directly in the under store, is still
// unchanged at p.
func (r *run) foreignIntact(p dfs.Path, e *oracle.ForeignEntry) bool {
	found, err := r.cluster.Store.Peek(storePath(p))
	if err != nil || e.Symlink != "" {
		return err == nil && found.Symlink == e.Symlink
	}
	return found.Mode == 0o644 && found.Owner == "" &&
		r.cluster.Store.HasContent(storePath(p), e.Content.ID(), e.Content.Size)
}

// collision is the state of one operation in which a client and an external program use the same
// name.
//
// The field dir is a directory that the client has listed, and own is a file that the client has
// written in it. The field name is another path in dir, which the external program then creates
// directly in the under store. The field outside is a different directory, in which the program
// keeps a file as a target for symbolic links.
type collision struct {
	*user
	dir, own, name, outside dfs.Path
	entry                   *oracle.ForeignEntry // entry is what the external program creates, at or below name.
}

// collisionRequests lists client requests that conflict with an entry that an external program
// created in the under store. None of them explicitly targets that entry, so the entry must
// survive. Forebay may reject any of the requests.
var collisionRequests = []struct {
	what string
	do   func(c *collision, ctx context.Context) error
}{
	{"an exclusive create", (*collision).createAndModify},
	{"an exclusive create", (*collision).createAndModify},
	{"an abandoned write", func(c *collision, ctx context.Context) error {
		w, err := c.c.Create(ctx, string(c.name), client.WithOverwrite(), client.WithWriteType(c.writeType()))
		if err == nil {
			_, _ = w.Write(make([]byte, 100))
			_ = w.CloseWithError(errors.New("the writer aborts"))
		}
		return err
	}},
	{"a rename without replacement", func(c *collision, ctx context.Context) error {
		return c.c.Rename(ctx, string(c.own), string(c.name), client.WithNoReplace())
	}},
	{"a directory rename onto it", func(c *collision, ctx context.Context) error {
		from := c.dir.Parent().Join("from")
		if err := c.put(ctx, from+"/f", c.newFile(from+"/f", 100)); err != nil {
			return err
		}
		return c.c.Rename(ctx, string(from), string(c.name), client.WithNoReplace())
	}},
	{"a rename of its directory", func(c *collision, ctx context.Context) error {
		to := c.dir.Parent().Join("moved")
		c.entry.Paths = append(c.entry.Paths, to+c.entry.Paths[0][len(c.dir):])
		return c.c.Rename(ctx, string(c.dir), string(to))
	}},
	{"a recursive removal", func(c *collision, ctx context.Context) error {
		return c.c.Remove(ctx, string(c.dir), client.RemoveOptions{Recursive: true})
	}},
	{"the removal of a directory that looks empty", func(c *collision, ctx context.Context) error {
		if err := c.c.Remove(ctx, string(c.own), client.RemoveOptions{}); err != nil {
			return err
		}
		return c.c.Remove(ctx, string(c.dir), client.RemoveOptions{DirectoryOnly: true})
	}},
	{"a new symbolic link", func(c *collision, ctx context.Context) error {
		return c.c.Symlink(ctx, "own", string(c.name), client.WithWriteType(c.writeType()))
	}},
	{"a new hard link", func(c *collision, ctx context.Context) error {
		if _, err := c.c.Link(ctx, string(c.own), string(c.name)); err != nil {
			return err
		}
		// Removing the original name makes Forebay move the object to the link's name.
		return c.c.Remove(ctx, string(c.own), client.RemoveOptions{})
	}},
	{"a write below it", func(c *collision, ctx context.Context) error {
		p := c.name.Join("victim")
		return c.put(ctx, p, c.newFile(p, 100), client.WithOverwrite())
	}},
}

// createAndModify creates a file at the path that the external program also uses, and then removes,
// renames, changes or persists it. If the create succeeded, the path refers to the client's file,
// so the second operation must not affect the external program's entry.
func (c *collision) createAndModify(ctx context.Context) error {
	if err := c.put(ctx, c.name, c.newFile(c.name, 100)); err != nil {
		return err
	}
	switch mode := uint32(0o600); c.rng.IntN(5) {
	case 0:
		return c.c.Remove(ctx, string(c.name), client.RemoveOptions{})
	case 1:
		return c.c.Rename(ctx, string(c.name), string(c.dir.Join("elsewhere")))
	case 2:
		return c.c.SetAttr(ctx, string(c.name), client.Attributes{Mode: &mode})
	case 3:
		_, err := c.c.Persist(ctx, string(c.name), false)
		return err
	}
	return nil
}

// newCollision writes a file in a new directory and lists that directory. It also creates a file in
// a sibling directory, directly in the under store, which Forebay must never change.
func (u *user) newCollision(ctx context.Context) (*collision, error) {
	top := u.scratch()
	c := &collision{user: u, dir: top + "/d", own: top + "/d/own", name: top + "/d/x", outside: top + "/outside"}
	err := u.put(ctx, c.own, u.newFile(c.own, 100))
	if err == nil && u.rng.IntN(3) == 0 {
		err = u.put(ctx, c.own, u.newFile(c.own, 200), client.WithOverwrite())
	}
	if err == nil {
		_, err = u.listNames(ctx, c.dir, client.WithSyncInterval(0))
	}
	p := c.outside.Join("victim")
	victim := &oracle.ForeignEntry{
		Paths: []dfs.Path{p}, Content: oracle.Content{Name: p, Size: 50}, Request: "a request for a link to it",
	}
	if err == nil && u.r.foreignPut(p, victim) {
		u.r.foreign.Protect(victim)
	}
	return c, err
}

// externalCreate simulates an external program that creates a file, a link or a directory in the
// under store, just before or during a client request that involves the same name. The program's
// entry must survive, whatever the outcome of the request.
func (u *user) externalCreate(ctx context.Context) error {
	c, err := u.newCollision(ctx)
	if err != nil {
		return err
	}
	request, _ := choose(u, collisionRequests)
	c.entry = &oracle.ForeignEntry{Paths: []dfs.Path{c.name}, Request: request.what}
	switch u.rng.IntN(4) {
	case 0:
		c.entry.Symlink = "../outside"
	case 1:
		c.entry.Paths[0] = c.name.Join("inner")
	}
	// Match the size of the client's files, so that size alone cannot distinguish them.
	c.entry.Content = oracle.Content{Name: c.entry.Paths[0], Size: 100}
	over := false
	create := func() {
		if !over && u.r.foreignPut(c.entry.Paths[0], c.entry) {
			probeCollision.Reached(u.node)
			u.r.foreign.Protect(c.entry)
		}
	}
	if u.rng.IntN(2) == 0 {
		create()
	} else { // Create the entry during the request, after a random delay of up to 128 ms.
		u.r.w.Sched.After(time.Duration(u.rng.Int64N(int64(time.Millisecond)<<u.rng.IntN(8))), create)
	}
	err = request.do(c, ctx)
	over = true
	u.r.foreign.Check(c.entry, u.r.foreignIntact)
	return ignoreRejection(err)
}

// ignoreRejection returns nil if err reports a conflict with an existing entry.
func ignoreRejection(err error) error {
	if slices.Contains(rejections, dfs.KindOf(err)) || dfs.IsKind(err, dfs.Conflict) {
		return nil
	}
	return err
}

// externalSymlink creates a symbolic link to a directory directly in the under store. The client
// then deletes or moves the tree that contains the link. Forebay must show the link as a link, and
// must not follow it and change the target.
func (u *user) externalSymlink(ctx context.Context) error {
	c, err := u.newCollision(ctx)
	if err != nil {
		return err
	}
	target, _ := choose(u, []string{"../outside", string(c.outside)})
	if !u.r.foreignPut(c.name, &oracle.ForeignEntry{Symlink: target}) {
		return nil
	}
	began := u.r.w.Sched.Elapsed()
	s, err := u.c.Stat(ctx, string(c.name), client.WithSyncInterval(0))
	if (dfs.IsKind(err, dfs.NotFound) || err == nil && s.Symlink() != target) && u.r.storeHealthySince(began) {
		u.r.violations.Report("foreign", "client %d: %s is a link to %s in the under store, and shows as %+v, %v",
			u.id, c.name, target, s, err)
	}
	if err == nil {
		other := c.dir.Parent().Join("other")
		switch u.rng.IntN(3) {
		case 0:
			err = u.c.Remove(ctx, string(c.dir), client.RemoveOptions{Recursive: true, Force: u.rng.IntN(2) == 0})
		case 1:
			err = u.runJob(ctx, Job{Kind: job.Move, Path: string(c.dir), Target: string(other)})
		case 2:
			if err = u.put(ctx, other+"/f", u.newFile(other+"/f", 100)); err == nil {
				err = u.runJob(ctx, Job{Kind: job.Copy, Path: string(other), Target: string(c.dir), Delete: true})
			}
		}
	}
	return ignoreRejection(err)
}

// externalChange simulates an external program that replaces, removes and creates files directly in
// the under store. The client reads the replaced file at the same time, and must get either the old
// content, the new content or an error. After the metadata sync interval, the client must see all
// three changes.
func (u *user) externalChange(ctx context.Context) error {
	dir, store := u.scratch(), u.r.cluster.Store
	size := int64(100)
	if u.rng.IntN(10) == 0 {
		size += dfs.PageSizeBytes
	}
	old, removed := u.newFile(dir+"/replaced", size), u.newFile(dir+"/removed", 100)
	old.WriteType, _ = choose(u, []dfs.WriteType{dfs.WriteThrough, dfs.WriteCacheThrough})
	removed.WriteType = dfs.WriteCacheThrough
	replaced, created := u.newFile(old.Name, size+int64(u.rng.IntN(2))), u.newFile(dir+"/created", 100)
	err := errors.Join(u.put(ctx, old.Name, old), u.put(ctx, removed.Name, removed))
	if err == nil {
		_, err = u.listNames(ctx, dir)
	}
	if err != nil {
		return err
	}
	delay := time.Duration(u.rng.Int64N(int64(time.Millisecond) << u.rng.IntN(7)))
	u.r.w.Sched.After(delay, func() {
		err := errors.Join(store.Put(storePath(old.Name), replaced.ID(), replaced.Size),
			store.Put(storePath(created.Name), created.ID(), created.Size),
			store.Remove(context.Background(), storePath(removed.Name)))
		if err != nil {
			u.r.violations.Report("persisted", "client %d: the under store lacks what was written to %s: %v",
				u.id, dir, err)
		}
	})
	got, err := u.c.ReadFile(ctx, string(old.Name))
	if err == nil && old.FirstMismatch(got, 0, old.Size) >= 0 && replaced.FirstMismatch(got, 0, replaced.Size) >= 0 {
		u.r.violations.Report("foreign", "client %d: %s was replaced during a read, which returned neither version",
			u.id, old.Name)
	}

	var sync []client.SyncOption
	wait := u.r.s.SyncInterval * 5 / 4 // Allow 25% extra, because the master's clock may run slow.
	if wait == 0 || wait > 5*time.Second {
		wait = 0
		sync = append(sync, client.WithSyncInterval(0))
	}
	began := u.r.w.Sched.Elapsed()
	if err := u.node.Sleep(ctx, delay+wait+time.Millisecond); err != nil {
		return err
	}
	stale, err := u.staleness(ctx, dir, []*oracle.File{created, replaced}, removed.Name, sync)
	if stale != "" && u.r.storeHealthySince(began) && !activeAt(u.r.jumpUntil, began) {
		u.r.violations.Report("foreign", "client %d: after the sync interval, %s", u.id, stale)
	}
	return err
}

// staleness describes how the client's view of dir differs from the expected files, or returns ""
// if it matches. Half of the calls skip the listing, so that lookups are also tested without a
// listing that has already synced the directory.
func (u *user) staleness(
	ctx context.Context, dir dfs.Path, files []*oracle.File, removed dfs.Path, sync []client.SyncOption,
) (string, error) {
	var list []client.ListOption
	var stat []client.StatOption
	var open []client.OpenOption
	for _, o := range sync {
		list = append(list, o)
		stat = append(stat, o)
		open = append(open, o)
	}

	if u.rng.IntN(2) == 0 {
		names, err := u.listNames(ctx, dir, list...)
		if err != nil {
			return "", err
		}
		if !slices.EqualFunc(names, files, func(name string, f *oracle.File) bool { return name == f.Name.Name() }) {
			return fmt.Sprintf("%s lists %v", dir, names), nil
		}
	}
	if _, err := u.c.Stat(ctx, string(removed), stat...); err == nil {
		return fmt.Sprintf("%s still exists", removed), nil
	}
	for _, f := range files {
		got, err := u.c.ReadFile(ctx, string(f.Name), open...)
		if dfs.IsKind(err, dfs.NotFound) || err == nil && f.FirstMismatch(got, 0, f.Size) >= 0 {
			return fmt.Sprintf("%s does not have the other program's content: %v", f.Name, err), nil
		} else if err != nil {
			return "", err
		}
	}
	return "", nil
}

// listNames returns the names in a directory.
func (u *user) listNames(ctx context.Context, dir dfs.Path, opts ...client.ListOption) (names []string, err error) {
	for s, err := range u.c.List(ctx, string(dir), opts...) {
		if err != nil {
			return nil, err
		}
		names = append(names, s.Name)
	}
	return names, nil
}

// storeHealthySince reports whether no under-store fault was active since t. During such a fault,
// the leader serves reads from the namespace without syncing.
func (r *run) storeHealthySince(t time.Duration) bool { return !activeAt(r.storeFaultUntil, t) }
