package ops

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations on attributes, caches, and files shared by all clients.

// withChange returns a modified copy of f. The original is still needed if the mutation fails with
// an unknown outcome.
func withChange(f *oracle.File, change func(*oracle.File)) *oracle.File {
	c := *f
	change(&c)
	return &c
}

// recordAttrChange records the outcome of a change to p's attributes, and returns err.
func recordAttrChange(u *user.User, what string, p dfs.Path, after *oracle.File, err error) error {
	u.CheckExactlyOnce(what, p, err)
	if err != nil {
		u.Tree.RecordIndeterminate(what, oracle.State{p: u.Tree.File(p)}, oracle.State{p: after})
		return err
	}
	u.Tree.RecordWrite(p, after)
	return nil
}

// chmod changes the mode of one of the user's files.
func chmod(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}
	mode := 0o400 | uint32(u.Rand.IntN(0o400)) // always readable by the owner
	err := u.Client.SetAttr(ctx, string(p), client.Attributes{Mode: &mode})
	return recordAttrChange(u, "chmod", p, withChange(u.Tree.File(p), func(f *oracle.File) { f.Mode = mode }), err)
}

// xattr creates the extended attribute of a file, or removes it if it exists. Either request would
// fail if it were applied twice.
func xattr(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	f := u.Tree.File(p)
	if f.Attribute != "" {
		err := u.Client.RemoveXattr(ctx, string(p), oracle.AttributeName)
		return recordAttrChange(u, "remove attribute", p, withChange(f, func(f *oracle.File) { f.Attribute = "" }), err)
	}

	u.Seq++
	value := strconv.Itoa(u.Seq)
	err := u.Client.SetXattr(ctx, string(p), oracle.AttributeName, []byte(value), client.XattrCreate)
	return recordAttrChange(u, "create attribute", p, withChange(f, func(f *oracle.File) { f.Attribute = value }), err)
}

// deniedAccess tries to read or remove one of the user's files as an unprivileged user. The request
// must never succeed, however often it is retried. Files with the default mode may be
// world-readable, so only their removal is attempted.
func deniedAccess(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	stranger := u.Client.As(dfs.Identity{User: "stranger", Groups: []string{"strangers"}})
	what, err := "removed", error(nil)
	if f := u.Tree.File(p); f.Mode != 0 && f.Mode&0o004 == 0 && f.Size > 0 {
		what = "read"
		_, err = stranger.ReadFile(ctx, string(p))
	} else {
		err = stranger.Remove(ctx, string(p), client.RemoveOptions{})
	}

	oracle.Permissions{Log: u.Run.Violations}.CheckDenied(u.ID, what, p, err)
	if dfs.IsKind(err, dfs.PermissionDenied) {
		return nil
	}
	return err
}

// free evicts the cached replicas of a file. It does not update the model, because eviction must
// not change what later reads return.
func free(ctx context.Context, u *user.User) error {
	p, own := u.PickOwn()
	if i, ok := u.PickShared(); ok && (!own || u.Rand.IntN(2) == 0) {
		_, err := u.Client.Free(ctx, string(spec.SharedPath(i)), client.FreeOptions{})
		return err
	}
	if !own {
		return nil
	}
	_, err := u.Client.Free(ctx, string(p), client.FreeOptions{})
	return err
}

// persist requests persistence of one of the user's MUST_CACHE files. From then on the file is
// checked like an ASYNC_THROUGH file: it must eventually reach the under store. Persist may report
// zero files if an earlier attempt succeeded and its response was lost.
func persist(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok || u.Tree.File(p).WriteType != dfs.WriteMustCache {
		return nil
	}

	n, err := u.Client.Persist(ctx, string(p))
	if err == nil && n > 1 {
		u.Run.Violations.Report("acknowledged", "client %d: persist of the single file %s reported %d files", u.ID, p,
			n)
	}

	return recordAttrChange(u, "persist", p, withChange(u.Tree.File(p), func(f *oracle.File) {
		f.WriteType = dfs.WriteAsyncThrough
	}), err)
}

// loadMetadata loads the metadata of all shared files from the under store. The files exist from
// the start of the run, so it is a violation if fewer are found.
func loadMetadata(ctx context.Context, u *user.User) error {
	if u.Run.Spec.Files == 0 {
		return nil
	}
	n, err := u.Client.LoadMetadata(ctx, string(spec.SharedPath(0).Parent().Parent()), true)
	if err == nil && n < int64(u.Run.Spec.Files) {
		u.Run.Violations.Report("acknowledged", "client %d: %d of %d shared files were loaded", u.ID, n,
			u.Run.Spec.Files)
	}
	return err
}

// locate gets the block locations of one of the user's files. Locations are only hints, so the only
// check is that an empty file has no blocks and any other file has some.
func locate(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}
	blocks, err := u.Client.Locate(ctx, string(p))
	if err == nil && (len(blocks) > 0) != (u.Tree.File(p).Size > 0) {
		u.Run.Violations.Report("acknowledged", "client %d: %s has %d bytes and %d blocks",
			u.ID, p, u.Tree.File(p).Size, len(blocks))
	}
	return err
}

// writeRegister writes the next value to a random register, which is a counter that all clients
// share (see oracle.Registers). Half of the registers are stored as file contents and half as
// extended attributes, to exercise both code paths.
func writeRegister(ctx context.Context, u *user.User) error {
	i := u.Rand.IntN(u.Run.Registers.Len())
	number, ok := u.Run.Registers.BeginWrite(i)
	if !ok {
		return nil
	}

	p := u.Run.Registers.Path(i)
	text := []byte(strconv.FormatUint(number, 10))
	var err error
	if u.Run.Registers.InContent(i) {
		err = u.Client.WriteFile(ctx, string(p), text, client.WithParents(), client.WithOverwrite())
	} else if err = u.Client.Mkdir(ctx, string(p), client.WithParents()); err == nil {
		err = u.Client.SetXattr(ctx, string(p), oracle.AttributeName, text, client.XattrAny)
	}

	u.Run.Registers.EndWrite(i, u.ID, number, err)
	return err
}

// readRegister reads a random register (see oracle.Registers), and checks that the value is at
// least as new as any that a client had seen before the read started.
func readRegister(ctx context.Context, u *user.User) error {
	i := u.Rand.IntN(u.Run.Registers.Len())
	p := u.Run.Registers.Path(i)
	l := u.Run.Registers.BeginRead(i, u.ID)
	var text []byte
	var err error
	if u.Run.Registers.InContent(i) {
		text, err = u.Client.ReadFile(ctx, string(p))
	} else {
		text, err = u.Client.Xattr(ctx, string(p), oracle.AttributeName)
	}

	switch {
	case err == nil:
		u.Run.Registers.EndRead(l, text)
	case dfs.IsKind(err, dfs.NotFound):
		u.Run.Registers.EndReadNotFound(l, err)
	}
	return err
}

// contendedCreate exclusively creates a file that other users create at about the same time, and
// reads it back. At most one create may succeed, and all reads must return its content.
func contendedCreate(ctx context.Context, u *user.User) error {
	const moment = 2 // seconds for which all users pick the same name
	p := dfs.Path(fmt.Sprintf("/races/%d", int(u.Run.World.Sched.Elapsed().Seconds())/moment))
	u.Run.Creates.Begin(p)
	err := u.CreateExclusive(ctx, p, []byte(strconv.Itoa(u.ID+1)))
	u.Run.Creates.End(p, u.ID+1, err)
	if err != nil && !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	winner := u.Run.Creates.Winner(p)
	text, err := u.Client.ReadFile(ctx, string(p))
	if err == nil {
		// Unparsable content yields 0, which CheckRead reports as a violation.
		found, _ := strconv.Atoi(string(text))
		u.Run.Creates.CheckRead(u.ID, p, winner, found)
	}

	if dfs.IsKind(err, dfs.Incomplete) || (dfs.IsKind(err, dfs.NotFound) && winner == 0) {
		// The other writer is still writing, or has aborted.
		return nil
	}
	return err
}

// pin writes a file to the under store only, pins it, and reads it, so that every cached page is
// pinned from the start. A page cached before the pin could legitimately be evicted. If the user
// already has several pinned files, pin instead unpins and removes the oldest.
func pin(ctx context.Context, u *user.User) error {
	// Pinned pages are never evicted, so limit them to leave space in small caches.
	const most = 3
	if len(u.Pins) >= most {
		p := u.Pins[0]
		u.Pins = u.Pins[1:]
		u.Run.Pins.Untrack(p.Status.File())
		return errors.Join(u.Client.Unpin(ctx, string(p.Path)),
			u.Client.Remove(ctx, string(p.Path), client.RemoveOptions{}))
	}

	u.Seq++
	c := oracle.Content{Name: dfs.Path(fmt.Sprintf("/pinned/%d-%d", u.ID, u.Seq)), Size: int64(u.Run.Spec.FileSize)}
	err := u.CreateExclusive(ctx, c.Name, c.Bytes(), client.WithWriteType(dfs.WriteThrough))
	u.CheckExactlyOnce("write", c.Name, err)
	if err != nil {
		return err
	}
	if err := u.Client.Pin(ctx, string(c.Name)); err != nil {
		return err
	}

	s, err := u.Client.Stat(ctx, string(c.Name))
	if err != nil {
		return err
	}
	if !s.Pinned {
		u.Run.Violations.Report("pins", "client %d: %s was pinned, but its status is unpinned", u.ID, c.Name)
	}

	err = u.ReadAndCheck(ctx, c.Name,
		&oracle.File{Content: c, WriteType: dfs.WriteThrough, Layout: oracle.Layout{File: s.File()}})
	if err == nil {
		u.Pins = append(u.Pins, user.PinnedFile{Path: c.Name, Status: s})
		u.Run.Pins.Track(s)
	}
	return err
}

// pinCached pins a file that is cached already, and then unpins it. The workers that have it must
// follow both changes.
func pinCached(ctx context.Context, u *user.User) error {
	p := u.Scratch().Join("f")
	f := u.NewFile(p, 100)
	f.WriteType = dfs.WriteCacheThrough
	target, _ := user.Choose(u, []dfs.Path{p, p.Parent()})
	check := func(want bool) func() error {
		return func() error {
			err := u.Client.SetAttr(ctx, string(target), client.Attributes{Pinned: &want, Recursive: true})
			if err == nil {
				err = u.Node.Sleep(ctx, 3*time.Second)
			}

			for i := 0; i < len(u.Run.Cluster.Workers) && err == nil && u.Run.FaultFree(); i++ {
				held := u.Run.Cluster.Worker(i).Store().CachedBlocks(f.Layout.File)
				if len(held.Blocks) > 0 && held.Pinned != want && len(u.Run.Spec.Limits) == 0 {
					u.Run.Violations.Report("pins", "client %d: w%d has %s with pinned=%t", u.ID, i+1, p, held.Pinned)
				}
			}
			return err
		}
	}
	return u.RunSteps("pin-cached", p, func() error { return u.Put(ctx, p, f) }, check(true), check(false))
}
