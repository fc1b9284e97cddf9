package scenario

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations that imitate applications on a FUSE mount: locks, hard links,
// in-place changes and patterned reads. Most are short scripts in a scratch directory. A script
// stops at its first error, so each step knows the exact state and no indeterminate outcome has to
// be tracked.

// runSteps runs steps until one fails. An error such as NotFound or AlreadyExists is reported as a
// violation, because it means that an earlier step was lost or a step was applied twice.
func (u *user) runSteps(what string, p dfs.Path, steps ...func() error) error {
	for i, step := range steps {
		if err := step(); err != nil {
			u.checkExactlyOnce(fmt.Sprintf("step %d of %s", i+1, what), p, err)
			return err
		}
	}
	return nil
}

// scratch returns a new directory path for one script.
func (u *user) scratch() dfs.Path {
	u.seq++
	return dfs.Path(fmt.Sprintf("/scratch/%d-%d", u.id, u.seq))
}

// lockLease returns the duration of the lease under which a client holds its file locks.
func (s *Scenario) lockLease() time.Duration {
	const longest = 30 * time.Second
	return min(longest, cmp.Or(s.SessionTimeout, longest))
}

// lock briefly locks one of two shared files, or a byte range of it. Lock leases assume that clocks
// run at nearly the same rate, so mutual exclusion is not checked for a lock that is granted during
// a clock fault or within one lease duration after it.
func (u *user) lock(ctx context.Context) error {
	p := dfs.Path(fmt.Sprintf("/locks/%d", u.rng.IntN(2)))
	s, err := u.c.CreateEmpty(ctx, string(p), client.WithParents(), client.WithWriteType(dfs.WriteMustCache))
	if dfs.IsKind(err, dfs.AlreadyExists) {
		s, err = u.c.Stat(ctx, string(p))
	}
	if err != nil {
		return err
	}
	l := dfs.Lock{Flock: u.rng.IntN(2) == 0, Exclusive: u.rng.IntN(3) > 0, Owner: 1, End: dfs.LockEnd}
	if !l.Flock {
		l.Start = u.rng.Uint64N(10)
		l.End = l.Start + u.rng.Uint64N(10)
	}
	r := filelock.Request{Lock: l, File: s.ID, Path: p, By: &filelock.Handle{}, Wait: u.rng.IntN(2) == 0}
	if _, err = filelock.For(u.c).Lock(ctx, r); dfs.IsKind(err, dfs.Conflict) && !r.Wait {
		_, err = filelock.For(u.c).Holder(ctx, r)
		return err
	} else if err != nil {
		return err
	}
	granted := u.r.w.Sched.Elapsed()
	lost := func() bool {
		return filelock.For(u.c).Lost(r.By) || activeAt(max(u.r.driftUntil, u.r.jumpUntil), granted-u.r.s.lockLease())
	}
	release := u.r.exclusion.Granted(&oracle.HeldLock{Client: u.id, Path: p, Lock: l, Lost: lost})
	longest := 300 * time.Millisecond
	if u.rng.IntN(6) == 0 { // long enough for a short lease to expire
		longest = 8 * time.Second
	}
	err = u.node.Sleep(ctx, time.Duration(u.rng.Int64N(int64(longest))))
	release()
	if u.rng.IntN(2) == 0 {
		filelock.For(u.c).Unlock(ctx, s.ID, l)
	} else {
		filelock.For(u.c).UnlockAll(ctx, s.ID, r.By)
	}
	return err
}

// link creates a hard link to a file, writes through the new link, and removes the file's original
// name. The removal is the hard case, because the under store keeps the object under the original
// name.
func (u *user) link(ctx context.Context) error {
	dir := u.scratch()
	first, second, third := dir.Join("d").Join("first"), dir.Join("second"), dir.Join("third")
	old, now := u.newFile(first, 100), u.newFile(second, 200)
	return u.runSteps("link", dir,
		func() error { return u.put(ctx, first, old) },
		func() error { _, err := u.c.Link(ctx, string(first), string(second)); return err },
		func() error { return u.put(ctx, second, now, client.WithOverwrite()) },
		func() error { return u.readAndCheck(ctx, first, now) },
		func() error { return u.c.Rename(ctx, string(second), string(third)) },
		func() error {
			gone, _ := choose(u, []dfs.Path{first, first.Parent()})
			return u.c.Remove(ctx, string(gone), client.RemoveOptions{Recursive: true})
		},
		func() error { return u.checkAbsent(ctx, first) },
		func() error {
			if now.WrittenThrough() {
				u.r.checkStored(u.id, third, now)
			}
			return u.readAndCheck(ctx, third, now)
		},
		func() error { _, err := u.c.Link(ctx, string(third), string(second)); return err },
		func() error { _, err := fuseclient.For(u.c).Unlink(ctx, second, client.RemoveOptions{}); return err },
		func() error {
			return u.c.Copy(ctx, string(third), string(second), client.WithWriteType(dfs.WriteThrough))
		},
		func() error { return u.readAndCheck(ctx, second, now) },
	)
}

// readRanges reads pieces of one of the user's files in a pattern that may trigger readahead.
func (u *user) readRanges(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	want := u.tree.File(p).Content
	f, err := u.c.Open(ctx, string(p))
	if err != nil {
		return u.checkReadError(ctx, p, u.tree.File(p), err)
	}
	defer func() { _ = f.Close() }()
	pieces := make([]client.Range, 12)
	stride := want.Size/int64(len(pieces)) + 1
	length := max(stride>>u.rng.IntN(3), 1)
	for i := range pieces {
		pieces[i] = client.Range{Offset: int64(i) * stride, Data: make([]byte, length)}
	}
	if u.rng.IntN(3) == 0 {
		u.rng.Shuffle(len(pieces), func(i, j int) { pieces[i], pieces[j] = pieces[j], pieces[i] })
	}
	if mode := u.rng.IntN(3); mode == 0 {
		err = f.ReadRanges(ctx, pieces)
	} else {
		err = readEach(f, pieces, mode == 1)
	}
	for i := 0; err == nil && i < len(pieces); i++ {
		oracle.Contents{Log: u.r.violations}.CheckRead(u.id, p, want, pieces[i].Data[:pieces[i].N],
			pieces[i].Offset, length)
	}
	return u.checkReadError(ctx, p, u.tree.File(p), err)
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
func (u *user) walk(ctx context.Context) error {
	if u.tree.Len() == 0 {
		return nil
	}
	tree, left := u.c.FS(ctx), 2
	return fs.WalkDir(tree, string(u.home()[1:]), func(name string, _ fs.DirEntry, err error) error {
		p := dfs.Path("/" + name)
		want := u.tree.File(p)
		if err != nil || want == nil || left == 0 {
			return err
		}
		left--
		f, err := tree.Open(name)
		if err != nil {
			return u.checkReadError(ctx, p, want, err)
		}
		defer func() { _ = f.Close() }()
		var got bytes.Buffer
		if _, err = io.Copy(&got, f); err == nil {
			oracle.Contents{Log: u.r.violations}.CheckRead(u.id, p, want.Content, got.Bytes(), 0, want.Size)
		}
		return u.checkReadError(ctx, p, want, err)
	})
}

// mount mounts the under store again, read-only, at a second path. It checks that a shared file is
// visible under that path, and disappears after the unmount.
func (u *user) mount(ctx context.Context) error {
	i, ok := u.pickShared()
	if !ok {
		return nil
	}
	name, c := u.scratch().Name(), u.r.sharedContent(i)
	at := dfs.Root.Join("view-" + name)
	return u.runSteps("mount", at,
		func() error {
			return admin.For(u.c).Mount(ctx, admin.Mount{Path: at, URI: "sim://view-" + name, SyncInterval: -1})
		},
		func() error { return admin.For(u.c).ChangeMount(ctx, at, true, "") },
		func() error {
			oracle.Permissions{Log: u.r.violations}.CheckDenied(u.id, "removed", at+c.Name,
				u.c.Remove(ctx, string(at+c.Name), client.RemoveOptions{}))
			return u.readAndCheck(ctx, at+c.Name, &oracle.File{Content: c, WriteType: dfs.WriteThrough})
		},
		func() error { return admin.For(u.c).Unmount(ctx, at) },
		func() error { return u.checkAbsent(ctx, at+c.Name) },
	)
}
