package ops

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations that imitate applications on a FUSE mount: locks, in-place changes
// and patterned reads. Most are short scripts in a scratch directory. A script stops at its first
// error, so each step knows the exact state and no indeterminate outcome has to be tracked.

// lock briefly locks one of two shared files, or a byte range of it. Lock leases assume that clocks
// run at nearly the same rate, so mutual exclusion is not checked for a lock that is granted during
// a clock fault or within one lease duration after it.
func lock(ctx context.Context, u *user.User) error {
	p := state.LocksDir.Join(fmt.Sprint(u.Rand.IntN(2)))
	s, err := u.Client.CreateEmpty(ctx, string(p), client.WithParents(), client.WithWriteType(dfs.WriteMustCache))
	if dfs.IsKind(err, dfs.AlreadyExists) {
		s, err = u.Client.Stat(ctx, string(p))
	}
	if err != nil {
		return err
	}

	l := dfs.Lock{Flock: u.Rand.IntN(2) == 0, Exclusive: u.Rand.IntN(3) > 0, Owner: 1, End: dfs.LockEnd}
	if !l.Flock {
		l.Start = u.Rand.Uint64N(10)
		l.End = l.Start + u.Rand.Uint64N(10)
	}

	r := filelock.Request{Lock: l, File: s.ID, Path: p, By: &filelock.Handle{}, Wait: u.Rand.IntN(2) == 0}
	if _, err = filelock.For(u.Client).Lock(ctx, r); dfs.IsKind(err, dfs.Conflict) && !r.Wait {
		_, err = filelock.For(u.Client).Holder(ctx, r)
		return err
	} else if err != nil {
		return err
	}

	granted := u.Run.World.Sched.Elapsed()
	lost := func() bool {
		return filelock.For(u.Client).State(r.By) != filelock.Held ||
			state.ActiveAt(max(u.Run.Faults.DriftUntil, u.Run.Faults.JumpUntil), granted-u.Run.Spec.LockLease())
	}
	release := u.Run.Exclusion.Granted(&oracle.HeldLock{Client: u.ID, Path: p, Lock: l, Lost: lost})
	longest := 300 * time.Millisecond
	if u.Rand.IntN(6) == 0 { // long enough for a short lease to expire
		longest = 8 * time.Second
	}

	err = u.Node.Sleep(ctx, time.Duration(u.Rand.Int64N(int64(longest))))
	release()

	if u.Rand.IntN(2) == 0 {
		filelock.For(u.Client).Unlock(ctx, s.ID, l)
	} else {
		filelock.For(u.Client).UnlockAll(ctx, s.ID, r.By)
	}
	return err
}

// readRanges reads pieces of one of the user's files in a pattern that may trigger readahead.
func readRanges(ctx context.Context, u *user.User) error {
	p, ok := u.PickOwn()
	if !ok {
		return nil
	}

	want := u.Tree.File(p).Content
	f, err := u.Client.Open(ctx, string(p))
	if err != nil {
		return u.CheckReadError(ctx, p, u.Tree.File(p), err)
	}
	defer func() { _ = f.Close() }()

	pieces := make([]client.Range, 12)
	stride := want.Size/int64(len(pieces)) + 1
	length := max(stride>>u.Rand.IntN(3), 1)
	for i := range pieces {
		pieces[i] = client.Range{Offset: int64(i) * stride, Data: make([]byte, length)}
	}

	if u.Rand.IntN(3) == 0 {
		u.Rand.Shuffle(len(pieces), func(i, j int) { pieces[i], pieces[j] = pieces[j], pieces[i] })
	}

	if mode := u.Rand.IntN(3); mode == 0 {
		err = f.ReadRanges(ctx, pieces)
	} else {
		err = readEach(f, pieces, mode == 1)
	}

	for i := 0; err == nil && i < len(pieces); i++ {
		oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, want, pieces[i].Data[:pieces[i].N],
			pieces[i].Offset, length)
	}
	return u.CheckReadError(ctx, p, u.Tree.File(p), err)
}

// readShuffled reads random pieces of a large file that is not cached, as a ZIP reader or a kernel
// does.
func readShuffled(ctx context.Context, u *user.User) error {
	want := u.NewFile(u.Scratch()+"/large", 5*dfs.PageSizeBytes+u.Rand.Int64N(1000))
	if err := u.Run.Cluster.Store.Put(state.StorePath(want.Name), want.ID(), want.Size); err != nil {
		return err
	}

	options := []client.OpenOption{client.WithSyncInterval(0)}
	if u.Rand.IntN(2) == 0 {
		options = append(options, fuseclient.ForKernel())
	}

	f, err := u.Client.Open(ctx, string(want.Name), options...)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	for range 12 {
		piece := make([]byte, 1000<<u.Rand.IntN(9))
		offset := u.Rand.Int64N(want.Size - int64(len(piece)))
		for _, at := range []int64{offset, offset - offset%100_000} {
			if _, err := f.ReadAt(piece, at); err != nil {
				return err
			}
			if want.FirstMismatch(piece, at, int64(len(piece))) >= 0 {
				u.Run.Violations.Report("foreign", "client %d: %s has wrong bytes at %d", u.ID, want.Name, at)
			}
		}
	}
	return nil
}

// readEach is like File.ReadRanges, but uses ReadAt, or Seek and Read if seek is set.
func readEach(f *client.File, pieces []client.Range, seek bool) (err error) {
	for i := range pieces {
		r := &pieces[i]
		if !seek {
			r.N, err = f.ReadAt(r.Data, r.Offset)
		} else if _, err = f.Seek(r.Offset, io.SeekStart); err == nil {
			r.N, err = io.ReadFull(f, r.Data)
		}
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
	}
	return nil
}

// walk traverses the user's home through io/fs, like a backup tool, and reads the first two files.
func walk(ctx context.Context, u *user.User) error {
	if u.Tree.Len() == 0 {
		return nil
	}

	tree := u.Client.FS(ctx)
	left := 2
	return fs.WalkDir(tree, string(u.Home()[1:]), func(name string, _ fs.DirEntry, err error) error {
		p := dfs.Path("/" + name)
		want := u.Tree.File(p)
		if err != nil || want == nil || left == 0 {
			return err
		}

		left--
		f, err := tree.Open(name)
		if err != nil {
			return u.CheckReadError(ctx, p, want, err)
		}
		defer func() { _ = f.Close() }()

		var got bytes.Buffer
		if _, err = io.Copy(&got, f); err == nil {
			oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, want.Content, got.Bytes(), 0, want.Size)
		}
		return u.CheckReadError(ctx, p, want, err)
	})
}

// mount mounts the under store again, read-only, at a second path. It checks that a shared file is
// visible under that path, and disappears after the unmount.
func mount(ctx context.Context, u *user.User) error {
	i, ok := u.PickShared()
	if !ok {
		return nil
	}

	name := u.Scratch().Name()
	c := u.Run.SharedContent(i)
	at := dfs.Root.Join("view-" + name)
	return u.RunSteps("mount", at,
		func() error {
			return admin.For(u.Client).Mount(ctx, admin.Mount{Path: at, URI: "sim://view-" + name, SyncInterval: -1})
		},
		func() error { return admin.For(u.Client).ChangeMount(ctx, at, true, "") },
		func() error {
			oracle.Permissions{Log: u.Run.Violations}.CheckDenied(u.ID, "removed", at+c.Name,
				u.Client.Remove(ctx, string(at+c.Name), client.RemoveOptions{}))
			return u.ReadAndCheck(ctx, at+c.Name, &oracle.File{Content: c, WriteType: dfs.WriteThrough})
		},
		func() error { return admin.For(u.Client).Unmount(ctx, at) },
		func() error { return u.CheckAbsent(ctx, at+c.Name) },
	)
}
