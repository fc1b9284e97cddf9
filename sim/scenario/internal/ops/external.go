package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
)

// This file has the operations in which a second program writes to the under store directly. That
// program takes no time and no fault affects it.

var probeCollision = host.NewProbe("another program takes a name that a client is about to use")

// collision is the state of one operation in which a client and an external program use the same
// name.
//
// The field dir is a directory that the client has listed, and own is a file that the client has
// written in it. The field name is another path in dir, which the external program then creates
// directly in the under store. The field outside is a different directory, in which the program
// keeps a file as a target for symbolic links.
type collision struct {
	*user.User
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
		w, err := c.Client.Create(ctx, string(c.name), client.WithOverwrite(), client.WithWriteType(c.WriteType()))
		if err == nil {
			_, _ = w.Write(make([]byte, 100))
			_ = w.CloseWithError(errors.New("the writer aborts"))
		}
		return err
	}},
	{"a rename without replacement", func(c *collision, ctx context.Context) error {
		return c.Client.Rename(ctx, string(c.own), string(c.name), client.WithNoReplace())
	}},
	{"a directory rename onto it", func(c *collision, ctx context.Context) error {
		from := c.dir.Parent().Join("from")
		if err := c.Put(ctx, from+"/f", c.NewFile(from+"/f", 100)); err != nil {
			return err
		}
		return c.Client.Rename(ctx, string(from), string(c.name), client.WithNoReplace())
	}},
	{"a rename of its directory", func(c *collision, ctx context.Context) error {
		to := c.dir.Parent().Join("moved")
		c.entry.Paths = append(c.entry.Paths, to+c.entry.Paths[0][len(c.dir):])
		return c.Client.Rename(ctx, string(c.dir), string(to))
	}},
	{"a recursive removal", func(c *collision, ctx context.Context) error {
		return c.Client.Remove(ctx, string(c.dir), client.RemoveOptions{Recursive: true})
	}},
	{"the removal of a directory that looks empty", func(c *collision, ctx context.Context) error {
		if err := c.Client.Remove(ctx, string(c.own), client.RemoveOptions{}); err != nil {
			return err
		}
		return c.Client.Remove(ctx, string(c.dir), client.RemoveOptions{DirectoryOnly: true})
	}},
	{"a new symbolic link", func(c *collision, ctx context.Context) error {
		return c.Client.Symlink(ctx, "own", string(c.name), client.WithWriteType(c.WriteType()))
	}},
	{"a write below it", func(c *collision, ctx context.Context) error {
		// A client that follows links would explicitly overwrite the file in a link's target.
		following := c.Client
		c.Client = hostclient.NoFollow(following)
		defer func() { c.Client = following }()

		p := c.name.Join("victim")
		return c.Put(ctx, p, c.NewFile(p, 100), client.WithOverwrite())
	}},
}

// createAndModify creates a file at the path that the external program also uses, and then removes,
// renames, changes or persists it. If the create succeeded, the path refers to the client's file,
// so the second operation must not affect the external program's entry.
func (c *collision) createAndModify(ctx context.Context) error {
	if err := c.Put(ctx, c.name, c.NewFile(c.name, 100)); err != nil {
		return err
	}

	switch mode := uint32(0o600); c.Rand.IntN(5) {
	case 0:
		return c.Client.Remove(ctx, string(c.name), client.RemoveOptions{})
	case 1:
		return c.Client.Rename(ctx, string(c.name), string(c.dir.Join("elsewhere")))
	case 2:
		return c.Client.SetAttr(ctx, string(c.name), client.Attributes{Mode: &mode})
	case 3:
		_, err := c.Client.Persist(ctx, string(c.name))
		return err
	}
	return nil
}

// newCollision writes a file in a new directory and lists that directory. It also creates a file in
// a sibling directory, directly in the under store, which Forebay must never change.
func newCollision(ctx context.Context, u *user.User) (*collision, error) {
	top := u.Scratch()
	c := &collision{User: u, dir: top + "/d", own: top + "/d/own", name: top + "/d/x", outside: top + "/outside"}
	err := u.Put(ctx, c.own, u.NewFile(c.own, 100))
	if err == nil && u.Rand.IntN(3) == 0 {
		err = u.Put(ctx, c.own, u.NewFile(c.own, 200), client.WithOverwrite())
	}
	if err == nil {
		_, err = listNames(ctx, u, c.dir, client.WithSyncInterval(0))
	}

	p := c.outside.Join("victim")
	victim := &oracle.ForeignEntry{
		Paths: []dfs.Path{p}, Content: oracle.Content{Name: p, Size: 50}, Request: "a request for a link to it",
	}
	if err == nil && u.Run.ForeignPut(p, victim) {
		u.Run.Foreign.Protect(victim)
	}
	return c, err
}

// externalCreate simulates an external program that creates a file, a link or a directory in the
// under store, just before or during a client request that involves the same name. The program's
// entry must survive, whatever the outcome of the request.
func externalCreate(ctx context.Context, u *user.User) error {
	c, err := newCollision(ctx, u)
	if err != nil {
		return err
	}

	request, _ := user.Choose(u, collisionRequests)
	c.entry = &oracle.ForeignEntry{Paths: []dfs.Path{c.name}, Request: request.what}
	switch u.Rand.IntN(4) {
	case 0:
		c.entry.Symlink = "../outside"
	case 1:
		c.entry.Paths[0] = c.name.Join("inner")
	}

	// Match the size of the client's files, so that size alone cannot distinguish them.
	c.entry.Content = oracle.Content{Name: c.entry.Paths[0], Size: 100}
	over := false
	create := func() {
		if !over && u.Run.ForeignPut(c.entry.Paths[0], c.entry) {
			probeCollision.Reached(u.Node)
			u.Run.Foreign.Protect(c.entry)
		}
	}

	// No writer can win a race safely in a store that enforces no conditions.
	if u.Rand.IntN(2) == 0 || u.Run.Spec.Store.Conditions == "none" {
		create()
	} else { // Create the entry during the request, after a random delay of up to 128 ms.
		u.Run.World.Sched.After(time.Duration(u.Rand.Int64N(int64(time.Millisecond)<<u.Rand.IntN(8))), create)
	}

	err = request.do(c, ctx)
	over = true
	u.Run.Foreign.Check(c.entry, u.Run.ForeignIntact)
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
func externalSymlink(ctx context.Context, u *user.User) error {
	c, err := newCollision(ctx, u)
	if err != nil {
		return err
	}

	target, _ := user.Choose(u, []string{"../outside", string(c.outside)})
	if !u.Run.ForeignPut(c.name, &oracle.ForeignEntry{Symlink: target}) {
		return nil
	}

	began := u.Run.World.Sched.Elapsed()
	s, err := u.Client.Stat(ctx, string(c.name), client.WithSyncInterval(0))
	if (dfs.IsKind(err, dfs.NotFound) || (err == nil && s.Symlink() != target)) && u.Run.StoreHealthySince(began) {
		u.Run.Violations.Report("foreign", "client %d: %s is a link to %s in the under store, and shows as %+v, %v",
			u.ID, c.name, target, s, err)
	}

	if err == nil {
		other := c.dir.Parent().Join("other")
		switch u.Rand.IntN(3) {
		case 0:
			err = u.Client.Remove(ctx, string(c.dir), client.RemoveOptions{Recursive: true, Force: u.Rand.IntN(2) == 0})
		case 1:
			err = runJob(ctx, u, spec.Job{Kind: job.Move, Path: string(c.dir), Target: string(other)})
		case 2:
			if err = u.Put(ctx, other+"/f", u.NewFile(other+"/f", 100)); err == nil {
				err = runJob(ctx, u, spec.Job{Kind: job.Copy, Path: string(other), Target: string(c.dir), Delete: true})
			}
		}
	}
	return ignoreRejection(err)
}

// externalChange simulates an external program that replaces, removes and creates files directly in
// the under store. The client reads the replaced file at the same time, and must get either the old
// content, the new content or an error. After the metadata sync interval, the client must see all
// three changes.
func externalChange(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	store := u.Run.Cluster.Store
	size := int64(100)
	if u.Rand.IntN(10) == 0 {
		size += dfs.PageSizeBytes
	}

	old, removed := u.NewFile(dir+"/replaced", size), u.NewFile(dir+"/removed", 100)
	old.WriteType, _ = user.Choose(u, []dfs.WriteType{dfs.WriteThrough, dfs.WriteCacheThrough})
	removed.WriteType = dfs.WriteCacheThrough
	replaced, created := u.NewFile(old.Name, size+int64(u.Rand.IntN(2))), u.NewFile(dir+"/created", 100)
	err := errors.Join(u.Put(ctx, old.Name, old), u.Put(ctx, removed.Name, removed))
	if err == nil {
		_, err = listNames(ctx, u, dir)
	}
	if err != nil {
		return err
	}

	delay := time.Duration(u.Rand.Int64N(int64(time.Millisecond) << u.Rand.IntN(7)))
	u.Run.World.Sched.After(delay, func() {
		err := errors.Join(store.Put(state.StorePath(old.Name), replaced.ID(), replaced.Size),
			store.Put(state.StorePath(created.Name), created.ID(), created.Size),
			store.Remove(context.Background(), state.StorePath(removed.Name)))
		if err != nil {
			u.Run.Violations.Report("persisted", "client %d: the under store lacks what was written to %s: %v",
				u.ID, dir, err)
		}
	})

	got, err := u.Client.ReadFile(ctx, string(old.Name))
	if err == nil && old.FirstMismatch(got, 0, old.Size) >= 0 && replaced.FirstMismatch(got, 0, replaced.Size) >= 0 {
		u.Run.Violations.Report("foreign", "client %d: %s was replaced during a read, which returned neither version",
			u.ID, old.Name)
	}

	var sync []client.SyncOption
	wait := u.Run.Spec.SyncInterval * 5 / 4 // Allow 25% extra, because the master's clock may run slow.
	if wait == 0 || wait > 5*time.Second {
		wait = 0
		sync = append(sync, client.WithSyncInterval(0))
	}

	began := u.Run.World.Sched.Elapsed()
	if err := u.Node.Sleep(ctx, delay+wait+time.Millisecond); err != nil {
		return err
	}

	stale, err := staleness(ctx, u, dir, []*oracle.File{created, replaced}, removed.Name, sync)
	if stale != "" && u.Run.StoreHealthySince(began) && !state.ActiveAt(u.Run.Faults.JumpUntil, began) {
		u.Run.Violations.Report("foreign", "client %d: after the sync interval, %s", u.ID, stale)
	}
	return err
}

// externalWalk simulates an external program that adds a file to each of several directories, in
// two rounds. After each round and the sync interval, the client lists the directories in order,
// which makes the leader list ahead. Each listing must have all files.
func externalWalk(ctx context.Context, u *user.User) error {
	const directories = 8
	root := u.Scratch()
	wait := u.Run.Spec.SyncInterval * 5 / 4 // as in externalChange
	if wait == 0 || wait > 5*time.Second {
		return nil
	}

	var want []string
	for _, name := range []string{"a", "b"} {
		want = append(want, name)
		for i := range directories {
			f := u.NewFile(root.Join(fmt.Sprint(i)).Join(name), 10)
			if err := u.Run.Cluster.Store.Put(state.StorePath(f.Name), f.ID(), f.Size); err != nil {
				return err
			}
		}

		began := u.Run.World.Sched.Elapsed()
		if err := u.Node.Sleep(ctx, wait+time.Millisecond); err != nil {
			return err
		}
		if _, err := listNames(ctx, u, root); err != nil {
			return err
		}

		for i := range directories {
			dir := root.Join(fmt.Sprint(i))
			names, err := listNames(ctx, u, dir)
			if err != nil {
				return err
			}

			trusted := u.Run.StoreHealthySince(began) && !state.ActiveAt(u.Run.Faults.JumpUntil, began)
			if trusted && !slices.Equal(names, want) {
				u.Run.Violations.Report("foreign", "client %d: after the sync interval, %s lists %v", u.ID, dir, names)
			}
		}
	}
	return nil
}

// staleness describes how the client's view of dir differs from the expected files, or returns ""
// if it matches. Half of the calls skip the listing, so that lookups are also tested without a
// listing that has already synced the directory.
func staleness(
	ctx context.Context, u *user.User, dir dfs.Path, files []*oracle.File, removed dfs.Path, sync []client.SyncOption,
) (string, error) {
	var list []client.ListOption
	var stat []client.StatOption
	var open []client.OpenOption
	for _, o := range sync {
		list = append(list, o)
		stat = append(stat, o)
		open = append(open, o)
	}

	if u.Rand.IntN(2) == 0 {
		names, err := listNames(ctx, u, dir, list...)
		if err != nil {
			return "", err
		}
		if !slices.EqualFunc(names, files, func(name string, f *oracle.File) bool { return name == f.Name.Name() }) {
			return fmt.Sprintf("%s lists %v", dir, names), nil
		}
	}

	if _, err := u.Client.Stat(ctx, string(removed), stat...); err == nil {
		return fmt.Sprintf("%s still exists", removed), nil
	}

	for _, f := range files {
		got, err := u.Client.ReadFile(ctx, string(f.Name), open...)
		if dfs.IsKind(err, dfs.NotFound) || (err == nil && f.FirstMismatch(got, 0, f.Size) >= 0) {
			return fmt.Sprintf("%s does not have the other program's content: %v", f.Name, err), nil
		} else if err != nil {
			return "", err
		}
	}
	return "", nil
}

// listNames returns the names in a directory.
func listNames(ctx context.Context, u *user.User, dir dfs.Path, opts ...client.ListOption) (names []string, err error) {
	for s, err := range u.Client.List(ctx, string(dir), opts...) {
		if err != nil {
			return nil, err
		}
		names = append(names, s.Name)
	}
	return names, nil
}

// persistAfterRival writes a file to the cache, and has another program take its name before it is
// persisted. The other program's file must survive. An empty file gives way to it. Any other must
// be kept, and be persisted once the name is free again.
func persistAfterRival(ctx context.Context, u *user.User) error {
	p := u.Scratch().Join("f")
	ours := u.NewFile(p, 100*u.Rand.Int64N(3))
	ours.WriteType, ours.Replicas = dfs.WriteMustCache, 1
	theirs := u.NewFile(p, 100)
	rival := &oracle.ForeignEntry{Paths: []dfs.Path{p}, Content: theirs.Content}

	if err := u.Put(ctx, p, ours); err != nil || !u.Run.ForeignPut(p, rival) {
		return err
	}

	_, err := u.Client.Persist(ctx, string(p))
	if err == nil {
		err = u.Node.Sleep(ctx, 4*time.Second)
	}
	if !u.Run.ForeignIntact(p, rival) {
		u.Run.Violations.Report("foreign", "client %d: persisting %s has replaced another program's file", u.ID, p)
	}
	if err != nil {
		return err
	}

	if ours.Size == 0 {
		ours = theirs
	} else if err := readBack(ctx, u, p, ours); err != nil {
		return err
	} else if err := u.Run.Cluster.Store.Remove(ctx, state.StorePath(p)); err != nil {
		return err
	}

	u.CheckAtEnd(func(ctx context.Context, c *client.Client) error {
		got, err := c.ReadFile(ctx, string(p))
		if u.Run.MustSucceed() && (ours.FirstMismatch(got, 0, ours.Size) >= 0 || !isStored(u, p, ours)) {
			u.Run.Violations.Report("persisted", "client %d: the conflict over %s is not resolved: %v", u.ID, p, err)
		}
		return nil
	})
	return nil
}
