package ops

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing/iotest"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
)

// This file has the operations that modify the user's own files.

// write creates a new file.
func write(ctx context.Context, u *user.User) error {
	p := u.NewPath("")
	f := u.NewFile(p, int64(u.Run.Spec.FileSize))
	err := u.Put(ctx, p, f)
	u.CheckExactlyOnce("write", p, err)
	u.RecordWrite(p, nil, f, err)
	return err
}

// writeLarge creates a file that may span several pages and blocks.
func writeLarge(ctx context.Context, u *user.User) error {
	p := u.NewPath("big")
	f := u.NewFile(p, u.Rand.Int64N(int64(u.Run.Spec.LargeSizeLimit())))
	err := u.Put(ctx, p, f)
	u.CheckExactlyOnce("write", p, err)
	u.RecordWrite(p, nil, f, err)
	return err
}

// overwrite replaces one of the user's files with content of a random length. It counts the write
// in the model, so that a later check of the version number can detect a write that was applied
// twice.
func overwrite(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	before := u.Tree.File(p)
	f := u.NewFile(p, u.Rand.Int64N(2*int64(u.Run.Spec.FileSize)+1))
	f.Mode = before.Mode
	f.Attribute = before.Attribute
	f.Writes = before.Writes
	f.Writes.Started++
	err := u.Put(ctx, p, f, client.WithOverwrite())
	if err == nil {
		f.Writes.Acknowledged++
	}

	u.RecordWrite(p, before, f, err)
	return err
}

// abortWrite begins to overwrite one of the user's files from a source that fails, and then gives
// up. The source's error must be reported, and the file must stay as it was.
func abortWrite(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	before := u.Tree.File(p)
	before.Writes.Started++
	f := u.NewFile(p, u.Rand.Int64N(2*int64(u.Run.Spec.FileSize)+1))
	opts := []client.CreateOption{client.WithOverwrite(), client.WithWriteType(f.WriteType)}
	if u.Rand.IntN(2) == 0 {
		opts = append(opts, client.WithAtomic())
	}

	w, err := u.Client.Create(ctx, string(p), opts...)
	if err != nil {
		return err
	}

	cause, _ := user.Choose(u, []error{io.ErrUnexpectedEOF, io.ErrClosedPipe, context.Canceled})
	_, err = w.ReadFrom(io.MultiReader(bytes.NewReader(f.Bytes()), iotest.ErrReader(cause)))
	if err == nil {
		u.Run.Violations.Report("acknowledged", "client %d: a write of %s has ignored %q", u.ID, p, cause)
	}

	w.Abort()
	return u.ReadAndCheck(ctx, p, before)
}

// rename moves one of the user's files to a new name, using WithNoReplace half of the time. Both
// variants must succeed, and a duplicate execution would fail with NotFound.
func rename(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	to := u.NewPath("r")
	var opts []client.RenameOption
	if u.Rand.IntN(2) == 0 {
		opts = append(opts, client.WithNoReplace())
	}

	err := u.Client.Rename(ctx, string(p), string(to), opts...)
	u.CheckExactlyOnce("rename", p, err)

	if err != nil {
		u.Tree.RecordIndeterminate("rename", oracle.State{p: u.Tree.File(p), to: nil},
			oracle.State{p: nil, to: u.Tree.File(p)})
		return err
	}

	u.Tree.RecordRename(p, to)
	return u.CheckAbsent(ctx, p)
}

// replace renames one of the user's files over another. After it succeeds, the target's old content
// must never be read again.
func replace(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	to, _ := u.PickOwn()
	if !ok || p == to {
		return nil
	}

	err := u.Client.Rename(ctx, string(p), string(to))
	u.CheckExactlyOnce("rename", p, err)

	if err != nil {
		f, old := u.Tree.File(p), u.Tree.File(to)
		u.Tree.RecordIndeterminate("rename", oracle.State{p: f, to: old}, oracle.State{p: nil, to: f})
		return err
	}

	u.Tree.RecordRename(p, to)
	u.Tree.File(to).Writes.Started++ // Taking over the target's object may use up a version.
	return u.CheckAbsent(ctx, p)
}

// remove removes one of the user's files and checks that it no longer exists.
func remove(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	err := u.Client.Remove(ctx, string(p), client.RemoveOptions{})
	u.CheckExactlyOnce("remove", p, err)
	if err != nil {
		u.Tree.RecordIndeterminate("remove", oracle.State{p: u.Tree.File(p)}, oracle.State{p: nil})
		return err
	}

	u.Tree.RecordRemove(p)
	return u.CheckAbsent(ctx, p)
}

// mkdir creates a directory in the user's home. It does not use WithParents, so that a duplicate
// execution fails.
func mkdir(ctx context.Context, u *user.User) error {
	// Limit the directories, because the final check lists each one.
	const most = 8
	if u.Tree.Len() == 0 || len(u.Tree.Dirs()) >= most {
		// The home directory does not exist until the user has written a file.
		return nil
	}

	p := u.NewPath("d")
	err := u.Client.Mkdir(ctx, string(p))
	u.CheckExactlyOnce("mkdir", p, err)
	if err != nil {
		u.Tree.RecordIndeterminateSubtree("mkdir", p)
		return err
	}

	u.Tree.RecordMkdir(p)
	return nil
}

// moveDir renames one of the user's directories.
func moveDir(ctx context.Context, u *user.User) error {
	from, ok := user.Choose(u, u.Tree.Dirs())
	if !ok {
		return nil
	}

	u.Seq++
	to := u.Home().Join(fmt.Sprintf("m%d", u.Seq))
	err := u.Client.Rename(ctx, string(from), string(to))
	u.CheckExactlyOnce("rename", from, err)
	if err != nil {
		u.Tree.RecordIndeterminateRename(from, to)
		return err
	}

	u.Tree.RecordRename(from, to)
	return u.CheckAbsent(ctx, from)
}

// removeTree recursively removes one of the user's directories.
func removeTree(ctx context.Context, u *user.User) error {
	dir, ok := user.Choose(u, u.Tree.Dirs())
	if !ok {
		return nil
	}

	err := u.Client.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true})
	u.CheckExactlyOnce("remove", dir, err)
	if err != nil {
		u.Tree.RecordIndeterminateRemoveAll(dir)
		return err
	}

	for _, p := range slices.Sorted(maps.Keys(u.Tree.RecordRemoveAll(dir))) {
		_ = u.CheckAbsent(ctx, p)
	}
	return u.CheckAbsent(ctx, dir)
}
