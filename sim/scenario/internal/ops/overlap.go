package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file has the operations in which one client has several requests in progress.

// pipeline has several goroutines create and remove the same few names at once, so that changes of
// one name meet in one journal entry, and responses overtake each other. The successful creates and
// removals of each name must alternate.
func pipeline(ctx context.Context, u *user.User) error {
	const goroutines, steps, names = 4, 4, 2
	dir := u.Scratch()
	writeType := client.WithWriteType(u.WriteType())
	if err := u.Client.Mkdir(ctx, string(dir), client.WithParents(), writeType); err != nil {
		return err
	}

	var balance [names]int // the creates of each name minus its removals
	step := func(i int) error {
		p := string(dir.Join(fmt.Sprint(i)))
		change := 1
		var err error
		if u.Rand.IntN(2) == 0 {
			err = u.Client.Mkdir(ctx, p, writeType)
		} else {
			change = -1
			err = u.Client.Remove(ctx, p, client.RemoveOptions{})
		}

		if err == nil {
			balance[i] += change
		}
		return ignoreRejection(err)
	}

	// A name that only one goroutine uses reveals a mutation that is applied twice.
	own := func(g int) error {
		p := dir.Join(fmt.Sprint("own", g))
		return u.RunSteps("pipeline", p,
			func() error { return u.Client.Mkdir(ctx, string(p), writeType) },
			func() error { return u.Client.Rename(ctx, string(p), string(p+"-renamed")) },
			func() error { return u.Client.Remove(ctx, string(p+"-renamed"), client.RemoveOptions{}) })
	}

	began := u.Run.World.Sched.Elapsed()
	group := host.NewGroup(u.Node, goroutines)
	for g := range goroutines {
		_ = group.Go(ctx, "pipeline", func() error { // If ctx has ended, so does the listing below.
			return cmp.Or(repeat(steps, func(int) error { return step(u.Rand.IntN(names)) }), own(g))
		})
	}
	if err := group.Wait(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	listed, err := listNames(ctx, u, dir)
	for i := 0; i < names && err == nil; i++ {
		want := 0
		if slices.Contains(listed, fmt.Sprint(i)) {
			want = 1
		}

		// If a new leader cannot finish a removal because the store is down, another one succeeds
		// too.
		if balance[i] > want || (balance[i] < want && u.Run.StoreHealthySince(began)) {
			u.Run.Violations.Report("linearizability",
				"client %d: %s lists %v, after %d more creates than removals of %d", u.ID, dir, listed, balance[i], i)
		}
	}
	return err
}

// overlappingWrites opens a second write of a file while the first is in progress, and closes them
// in either order. The second has taken the file over, so its content must remain.
func overlappingWrites(ctx context.Context, u *user.User) error {
	p := u.Scratch().Join("f")
	if u.Rand.IntN(2) == 0 {
		if err := u.Put(ctx, p, u.NewFile(p, 100)); err != nil {
			return err
		}
	}

	var writers []*client.Writer
	var last *oracle.File
	for range 2 {
		last = u.NewFile(p, 100)
		w, err := u.Client.Create(ctx, string(p), client.WithOverwrite(), client.WithParents(),
			client.WithWriteType(last.WriteType))
		if err != nil {
			return err
		}
		defer w.Abort()

		if _, err := w.Write(last.Bytes()); err != nil {
			return err
		}
		writers = append(writers, w)
	}

	for _, i := range u.Rand.Perm(2) {
		switch err := writers[i].Close(); {
		case i == 1 && err != nil:
			return err
		case i == 0 && err == nil:
			u.Run.Violations.Report("acknowledged", "client %d: a write of %s succeeded after a takeover", u.ID, p)
		}
	}

	if last.WrittenThrough() {
		u.Run.CheckStored(u.ID, p, last)
	}
	return readBack(ctx, u, p, last)
}

// readBack reads a file whose holders the durability oracle does not know, and checks the bytes.
func readBack(ctx context.Context, u *user.User, p dfs.Path, f *oracle.File) error {
	got, err := u.Client.ReadFile(ctx, string(p))
	if err == nil {
		oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, f.Content, got, 0, f.Size)
	} else if dfs.IsKind(err, dfs.NotFound) {
		u.Tree.ReportLost(p, err)
	}
	return err
}

// readChanging reads a file piece by piece, and meanwhile overwrites, replaces, renames, frees or
// removes it. Each piece must be of the version that was opened. It may fail only if that version
// is gone.
func readChanging(ctx context.Context, u *user.User) error {
	p := u.Scratch().Join("f")
	size := 1 + u.Rand.Int64N(10_000)
	if u.Rand.IntN(4) == 0 && u.Run.Spec.WorkerCache == 0 {
		size += dfs.PageSizeBytes
	}

	old, next := u.NewFile(p, size), u.NewFile(p, size)
	if err := u.Put(ctx, p, old); err != nil {
		return err
	}

	f, err := u.Client.Open(ctx, string(p))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	check := func(offset, length int64) error {
		got, err := user.ReadAt(f, offset, length)
		if err == nil {
			oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, old.Content, got, offset, length)
		}
		return err
	}

	first := u.Rand.Int64N(min(size, 1000))
	if err := check(0, first); err != nil {
		return err
	}

	gone := true
	switch u.Rand.IntN(6) {
	case 0:
		err = u.Put(ctx, p, next, client.WithOverwrite())
	case 1:
		if err = u.Put(ctx, p+".tmp", next); err == nil {
			err = u.Client.Rename(ctx, string(p+".tmp"), string(p))
		}
	case 2:
		err = u.Client.Remove(ctx, string(p), client.RemoveOptions{})
	case 3:
		if old.WrittenThrough() { // by another program
			err = u.Run.Cluster.Store.Put(state.StorePath(p), next.ID(), next.Size)
		}
	case 4:
		gone = old.WriteType == dfs.WriteThrough // Workers know only the old path in the store.
		if err = u.Client.Rename(ctx, string(p), string(p+".old")); err == nil {
			err = u.Put(ctx, p, next)
		}
	case 5:
		gone = false
		_, err = u.Client.Free(ctx, string(p), client.FreeOptions{})
	}

	if err == nil { // Workers drop the old version after a heartbeat.
		err = u.Node.Sleep(ctx, time.Duration(u.Rand.IntN(2))*1500*time.Millisecond)
	}
	if err != nil {
		return err
	}

	err = check(first, size-first)
	if gone && (dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound)) {
		return nil
	}
	return err
}
