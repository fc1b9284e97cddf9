package ops

import (
	"bytes"
	"context"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations in which writes of one file overlap.

// atomicWrites opens three atomic writes of one new file. They must stay invisible, along with
// their directory, and must not fail because of each other. The second one closes first, the first
// one then replaces it, and the third is aborted.
func atomicWrites(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	p := dir.Join("f")
	var writers []*client.Writer
	var files []*oracle.File
	for range 3 {
		f := u.NewFile(p, 100)
		w, err := u.Client.Create(ctx, string(p), client.WithAtomic(), client.WithOverwrite(), client.WithParents(),
			client.WithWriteType(dfs.WriteCacheThrough))
		if err != nil {
			return err
		}
		defer w.Abort()

		if _, err := w.Write(f.Bytes()); err != nil {
			return err
		}
		writers, files = append(writers, w), append(files, f)
	}

	if _, err := u.Client.Stat(ctx, string(dir)); err == nil {
		u.Run.Violations.Report("acknowledged", "client %d: %s exists before any write in it has completed", u.ID, dir)
	}

	for _, i := range []int{1, 0} {
		err := writers[i].Close()
		u.CheckExactlyOnce("complete an atomic write", p, err)
		if err != nil {
			return err
		}
		if i == 0 {
			writers[2].Abort()
		}

		got, err := u.Client.ReadFile(ctx, string(p))
		if dfs.IsKind(err, dfs.NotFound) || (err == nil && !bytes.Equal(got, files[i].Bytes())) ||
			!isStored(u, p, files[i]) {
			u.Run.Violations.Report("acknowledged", "client %d: %s is not what the last write to complete wrote: %v",
				u.ID, p, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isStored(u *user.User, p dfs.Path, f *oracle.File) bool {
	return u.Run.Cluster.Store.HasContent(state.StorePath(p), f.ID(), f.Size)
}

// externalOverwrite overwrites a file while another program does the same in the under store. A
// conditional write must fail if the program was first. Afterwards, a read must return the bytes
// that the store has, and not those of the loser.
func externalOverwrite(ctx context.Context, u *user.User) error {
	p := u.Scratch().Join("f")
	old := u.NewFile(p, 100)
	ours := u.NewFile(p, 100)
	theirs := u.NewFile(p, 100)
	old.WriteType = dfs.WriteCacheThrough
	if err := u.Put(ctx, p, old); err != nil {
		return err
	}

	s, err := u.Client.Stat(ctx, string(p))
	if err != nil {
		return err
	}

	how := []client.CreateOption{client.WithOverwrite(), client.WithWriteType(dfs.WriteCacheThrough)}
	conditional, early := u.Rand.IntN(2) == 0, u.Rand.IntN(2) == 0
	if conditional {
		how = append(how, client.WithIfVersion(s.File()))
	}
	if u.Rand.IntN(2) == 0 {
		how = append(how, client.WithAtomic())
	}

	w, err := u.Client.Create(ctx, string(p), how...)
	if err != nil {
		return err
	}

	over := false
	otherProgram := func() {
		if !over {
			over = u.Run.Cluster.Store.Put(state.StorePath(p), theirs.ID(), theirs.Size) == nil
		}
	}

	if early {
		otherProgram()
	} else {
		u.Run.World.Sched.After(time.Duration(u.Rand.Int64N(int64(time.Millisecond)<<u.Rand.IntN(8))), otherProgram)
	}

	_, err = w.Write(ours.Bytes())
	failure := w.CloseWithError(err)
	over = true

	if early && ((conditional && !isStored(u, p, theirs)) || (failure == nil && !isStored(u, p, ours))) {
		u.Run.Violations.Report("foreign",
			"client %d: the wrong one of two writes of %s won; conditional: %t, error: %v",
			u.ID, p, conditional, failure)
	}

	if failure != nil && !dfs.IsKind(failure, dfs.Stale) {
		return failure // The write may still be committed.
	}

	began := u.Run.World.Sched.Elapsed()
	got, err := u.Client.ReadFile(ctx, string(p), client.WithSyncInterval(0))
	for _, f := range []*oracle.File{old, ours, theirs} {
		if err == nil && isStored(u, p, f) && !bytes.Equal(got, f.Bytes()) && u.Run.StoreHealthySince(began) {
			u.Run.Violations.Report("foreign", "client %d: after a sync, %s differs from the under store", u.ID, p)
		}
	}
	return err
}
