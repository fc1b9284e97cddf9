package scenario

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/forebay/forebay/sim/oracle"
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
func (u *user) recordAttrChange(what string, p dfs.Path, after *oracle.File, err error) error {
	u.checkExactlyOnce(what, p, err)
	if err != nil {
		u.tree.RecordIndeterminate(what, oracle.State{p: u.tree.File(p)}, oracle.State{p: after})
		return err
	}
	u.tree.RecordWrite(p, after)
	return nil
}

// chmod changes the mode of one of the user's files.
func (u *user) chmod(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	mode := 0o400 | uint32(u.rng.IntN(0o400)) // always readable by the owner
	err := u.c.SetAttr(ctx, string(p), client.Attributes{Mode: &mode})
	return u.recordAttrChange("chmod", p, withChange(u.tree.File(p), func(f *oracle.File) { f.Mode = mode }), err)
}

// xattr creates the extended attribute of a file, or removes it if it exists. Either request would
// fail if it were applied twice.
func (u *user) xattr(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	f := u.tree.File(p)
	if f.Attribute != "" {
		err := u.c.RemoveXattr(ctx, string(p), oracle.AttributeName)
		return u.recordAttrChange("remove attribute", p, withChange(f, func(f *oracle.File) { f.Attribute = "" }), err)
	}
	u.seq++
	value := strconv.Itoa(u.seq)
	err := u.c.SetXattr(ctx, string(p), oracle.AttributeName, []byte(value), client.XattrCreate)
	return u.recordAttrChange("create attribute", p, withChange(f, func(f *oracle.File) { f.Attribute = value }), err)
}

// deniedAccess tries to read or remove one of the user's files as an unprivileged user. The request
// must never succeed, however often it is retried. Files with the default mode may be
// world-readable, so only their removal is attempted.
func (u *user) deniedAccess(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	stranger := u.c.As(dfs.Identity{User: "stranger", Groups: []string{"strangers"}})
	what, err := "removed", error(nil)
	if f := u.tree.File(p); f.Mode != 0 && f.Mode&0o004 == 0 && f.Size > 0 {
		what = "read"
		_, err = stranger.ReadFile(ctx, string(p))
	} else {
		err = stranger.Remove(ctx, string(p), client.RemoveOptions{})
	}
	oracle.Permissions{Log: u.r.violations}.CheckDenied(u.id, what, p, err)
	if dfs.IsKind(err, dfs.PermissionDenied) {
		return nil
	}
	return err
}

// free evicts the cached replicas of a file. It does not update the model, because eviction must
// not change what later reads return.
func (u *user) free(ctx context.Context) error {
	p, own := u.pickOwn()
	if i, ok := u.pickShared(); ok && (!own || u.rng.IntN(2) == 0) {
		_, err := u.c.Free(ctx, string(sharedPath(i)), false, false)
		return err
	}
	if !own {
		return nil
	}
	_, err := u.c.Free(ctx, string(p), false, false)
	return err
}

// persist requests persistence of one of the user's MUST_CACHE files. From then on the file is
// checked like an ASYNC_THROUGH file: it must eventually reach the under store. Persist may report
// zero files if an earlier attempt succeeded and its response was lost.
func (u *user) persist(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok || u.tree.File(p).WriteType != dfs.WriteMustCache {
		return nil
	}
	n, err := u.c.Persist(ctx, string(p), u.rng.IntN(2) == 0)
	if err == nil && n > 1 {
		u.r.violations.Report("acknowledged", "client %d: persist of the single file %s reported %d files", u.id, p, n)
	}
	return u.recordAttrChange("persist", p, withChange(u.tree.File(p), func(f *oracle.File) {
		f.WriteType = dfs.WriteAsyncThrough
	}), err)
}

// loadMetadata loads the metadata of all shared files from the under store. The files exist from
// the start of the run, so it is a violation if fewer are found.
func (u *user) loadMetadata(ctx context.Context) error {
	if u.r.s.Files == 0 {
		return nil
	}
	n, err := u.c.LoadMetadata(ctx, string(sharedPath(0).Parent().Parent()), true)
	if err == nil && n < int64(u.r.s.Files) {
		u.r.violations.Report("acknowledged", "client %d: %d of %d shared files were loaded", u.id, n, u.r.s.Files)
	}
	return err
}

// locate gets the block locations of one of the user's files. Locations are only hints, so the only
// check is that an empty file has no blocks and any other file has some.
func (u *user) locate(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	blocks, err := u.c.Locate(ctx, string(p))
	if err == nil && (len(blocks) > 0) != (u.tree.File(p).Size > 0) {
		u.r.violations.Report("acknowledged", "client %d: %s has %d bytes and %d blocks",
			u.id, p, u.tree.File(p).Size, len(blocks))
	}
	return err
}

// writeRegister writes the next value to a random register, which is a counter that all clients
// share (see oracle.Registers). Half of the registers are stored as file contents and half as
// extended attributes, to exercise both code paths.
func (u *user) writeRegister(ctx context.Context) error {
	i := u.rng.IntN(u.r.registers.Len())
	number, ok := u.r.registers.BeginWrite(i)
	if !ok {
		return nil
	}
	p, text := u.r.registers.Path(i), []byte(strconv.FormatUint(number, 10))
	var err error
	if u.r.registers.InContent(i) {
		err = u.c.WriteFile(ctx, string(p), text, client.WithParents(), client.WithOverwrite())
	} else if err = u.c.Mkdir(ctx, string(p), client.WithParents()); err == nil {
		err = u.c.SetXattr(ctx, string(p), oracle.AttributeName, text, client.XattrAny)
	}
	u.r.registers.EndWrite(i, u.id, number, err)
	return err
}

// readRegister reads a random register (see oracle.Registers), and checks that the value is at
// least as new as any that a client had seen before the read started.
func (u *user) readRegister(ctx context.Context) error {
	i := u.rng.IntN(u.r.registers.Len())
	p, l := u.r.registers.Path(i), u.r.registers.BeginRead(i, u.id)
	var text []byte
	var err error
	if u.r.registers.InContent(i) {
		text, err = u.c.ReadFile(ctx, string(p))
	} else {
		text, err = u.c.Xattr(ctx, string(p), oracle.AttributeName)
	}
	switch {
	case err == nil:
		u.r.registers.EndRead(l, text)
	case dfs.IsKind(err, dfs.NotFound):
		u.r.registers.EndReadNotFound(l, err)
	}
	return err
}

// contendedCreate exclusively creates a file that other users create at about the same time, and
// reads it back. At most one create may succeed, and all reads must return its content.
func (u *user) contendedCreate(ctx context.Context) error {
	const moment = 2 // seconds for which all users pick the same name
	p := dfs.Path(fmt.Sprintf("/races/%d", int(u.r.w.Sched.Elapsed().Seconds())/moment))
	u.r.creates.Begin(p)
	err := u.createExclusive(ctx, p, []byte(strconv.Itoa(u.id+1)))
	u.r.creates.End(p, u.id+1, err)
	if err != nil && !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}
	winner := u.r.creates.Winner(p)
	text, err := u.c.ReadFile(ctx, string(p))
	if err == nil {
		// Unparsable content yields 0, which CheckRead reports as a violation.
		found, _ := strconv.Atoi(string(text))
		u.r.creates.CheckRead(u.id, p, winner, found)
	}
	if dfs.IsKind(err, dfs.Incomplete) || dfs.IsKind(err, dfs.NotFound) && winner == 0 {
		// The other writer is still writing, or has aborted.
		return nil
	}
	return err
}

// pinnedFile is a file that was pinned before any of it was cached, and then read.
type pinnedFile struct {
	path   dfs.Path
	status *dfs.FileStatus
}

// pin writes a file to the under store only, pins it, and reads it, so that every cached page is
// pinned from the start. A page cached before the pin could legitimately be evicted. If the user
// already has several pinned files, pin instead unpins and removes the oldest.
func (u *user) pin(ctx context.Context) error {
	// Pinned pages are never evicted, so limit them to leave space in small caches.
	const most = 3
	if len(u.pins) >= most {
		p := u.pins[0]
		u.pins = u.pins[1:]
		u.r.pins.Untrack(p.status.File())
		return errors.Join(u.c.Unpin(ctx, string(p.path)), u.c.Remove(ctx, string(p.path), client.RemoveOptions{}))
	}
	u.seq++
	c := oracle.Content{Name: dfs.Path(fmt.Sprintf("/pinned/%d-%d", u.id, u.seq)), Size: int64(u.r.s.FileSize)}
	err := u.createExclusive(ctx, c.Name, c.Bytes(), client.WithWriteType(dfs.WriteThrough))
	u.checkExactlyOnce("write", c.Name, err)
	if err != nil {
		return err
	}
	if err := u.c.Pin(ctx, string(c.Name)); err != nil {
		return err
	}
	s, err := u.c.Stat(ctx, string(c.Name))
	if err != nil {
		return err
	}
	if !s.Pinned {
		u.r.violations.Report("pins", "client %d: %s was pinned, but its status is unpinned", u.id, c.Name)
	}
	err = u.readAndCheck(ctx, c.Name,
		&oracle.File{Content: c, WriteType: dfs.WriteThrough, Layout: oracle.Layout{File: s.File()}})
	if err == nil {
		u.pins = append(u.pins, pinnedFile{c.Name, s})
		u.r.pins.Track(s)
	}
	return err
}
