package ops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// This file has the operations on whole trees: imports, totals and quotas.

// importTree has another program write a tree to the under store, and imports it with a job while a
// client changes it. The program then changes the tree, which is synced again. Finally, jobs
// change the mode of the tree and remove it.
func importTree(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	stored := map[dfs.Path]int64{}
	mode := uint32(0o750)
	return u.RunSteps("import", dir,
		func() error { changeStoredTree(u, dir, stored, 5+u.Rand.IntN(40)); return nil },
		func() error {
			j, err := admin.For(u.Client).SubmitJob(ctx,
				spec.Job{Kind: job.Load, Path: string(dir), MetadataOnly: true}.Spec())
			if err == nil {
				err = disturbImport(ctx, u, dir, stored)
			}
			if err != nil {
				return err
			}
			return u.FinishJob(ctx, j)
		},
		func() error { return checkImported(ctx, u, dir, stored, 0) },
		func() error {
			changeStoredTree(u, dir, stored, u.Rand.IntN(20))
			_, err := u.Client.LoadMetadata(ctx, string(dir), true)
			return err
		},
		func() error { return runJob(ctx, u, spec.Job{Kind: job.SetAttributes, Path: string(dir), Mode: &mode}) },
		func() error { return checkImported(ctx, u, dir, stored, mode) },
		func() error { return runJob(ctx, u, spec.Job{Kind: job.Remove, Path: string(dir)}) },
		func() error { return u.CheckAbsent(ctx, dir) },
	)
}

// renamedDuringImport is the new name of the directory that disturbImport renames.
const renamedDuringImport = "a+"

// disturbImport may write a file or rename a directory in the tree at dir, after a random delay of
// up to 128 ms. It records the change in stored.
func disturbImport(ctx context.Context, u *user.User, dir dfs.Path, stored map[dfs.Path]int64) error {
	if err := u.Node.Sleep(ctx, time.Duration(u.Rand.Int64N(int64(time.Millisecond)<<u.Rand.IntN(8)))); err != nil {
		return err
	}

	from, to := dir.Join("b"), dir.Join(renamedDuringImport)
	switch paths := slices.Sorted(maps.Keys(stored)); u.Rand.IntN(3) {
	case 0:
		own := u.NewFile(dir+"/a/own", 100)
		own.WriteType, stored[own.Name] = dfs.WriteCacheThrough, own.Size
		return u.Put(ctx, own.Name, own)
	case 1:
		if !slices.ContainsFunc(paths, from.Contains) {
			return nil
		}
		for _, p := range paths {
			if from.Contains(p) {
				stored[to+p[len(from):]] = stored[p]
				delete(stored, p)
			}
		}
		return u.Client.Rename(ctx, string(from), string(to))
	}
	return nil
}

// changeStoredTree creates, replaces and removes n files directly in the under store, and records
// that in stored. The order of the names differs from that of the keys, in which a directory ends
// with a slash.
func changeStoredTree(u *user.User, dir dfs.Path, stored map[dfs.Path]int64, n int) {
	dirs, files := []string{"a", "a-", "a.d", "b"}, []string{"a!", "a.f", "a0", "c"}
	for range n {
		p := dir
		for range u.Rand.IntN(4) {
			p = p.Join(dirs[u.Rand.IntN(len(dirs))])
		}

		p = p.Join(files[u.Rand.IntN(len(files))])
		if _, there := stored[p]; there && len(stored) > 1 && u.Rand.IntN(2) == 0 {
			_ = u.Run.Cluster.Store.Remove(context.Background(), state.StorePath(p)) // A failure shows as a difference.
			delete(stored, p)
		} else if f := u.NewFile(p, 1+u.Rand.Int64N(1000)); u.Run.Cluster.Store.Put(state.StorePath(p), f.ID(),
			f.Size) == nil {
			stored[p] = f.Size
		}
	}
}

// checkImported checks the namespace's tree at dir, and its totals. Unless mode is 0, every file
// must have that mode.
func checkImported(ctx context.Context, u *user.User, dir dfs.Path, stored map[dfs.Path]int64, mode uint32) error {
	// This comes first, because a listing would load what is missing.
	usage, err := admin.For(u.Client).KnownUsage(ctx, dir)
	if err != nil {
		return err
	}

	known, listed := map[dfs.Path]int64{}, oracle.Totals{Directories: -1}
	err = u.Client.WalkDir(ctx, string(dir), func(_ string, s *dfs.FileStatus, err error) error {
		switch {
		case err != nil:
		case s.IsDir():
			listed.Directories++
		case mode != 0 && s.Mode != mode:
			u.Run.Violations.Report("acknowledged", "client %d: %s has the mode %o, not %o", u.ID, s.Path, s.Mode, mode)
		default:
			known[s.Path] = s.Length
			listed.Files = listed.Files + 1
			listed.Bytes = listed.Bytes + s.Length
		}
		return err
	}, client.WithoutSync())
	if err == nil {
		oracle.Import{Log: u.Run.Violations}.Check(dir, known, stored)
		// A load may miss a directory that is renamed meanwhile, but the totals must then say so.
		if _, err := u.Run.Cluster.Store.Peek(state.StorePath(dir.Join(renamedDuringImport))); err != nil ||
			usage.Unloaded == 0 {
			oracle.Usage{Log: u.Run.Violations}.Check(dir, user.TotalsOf(usage), listed)
		}
	}
	return err
}

// quota sets a quota on a new directory, and then writes, moves in and removes files. Exactly the
// requests that would exceed a limit must be refused.
func quota(ctx context.Context, u *user.User) error {
	top := u.Scratch()
	dir := top.Join("limited")
	limit := dfs.Quota{Inodes: 1 + u.Rand.Int64N(4), Bytes: 250}
	used := dfs.Quota{}
	sizes := map[dfs.Path]int64{}
	err := u.Client.Mkdir(ctx, string(dir), client.WithParents())
	if err == nil {
		err = admin.For(u.Client).SetQuota(ctx, dir, &limit.Inodes, &limit.Bytes)
	}

	for i := 0; i < 8 && err == nil; i++ {
		if p, ok := user.Choose(u, slices.Sorted(maps.Keys(sizes))); ok && u.Rand.IntN(4) == 0 {
			err = u.Client.Remove(ctx, string(p), client.RemoveOptions{})
			used = dfs.Quota{Inodes: used.Inodes - 1, Bytes: used.Bytes - sizes[p]}
			delete(sizes, p)
			continue
		}

		p := dir.Join(fmt.Sprint(i))
		f := u.NewFile(p, 1+u.Rand.Int64N(150))
		if outside := top.Join(p.Name()); u.Rand.IntN(2) == 0 {
			err = u.Put(ctx, p, f)
		} else if err = u.Put(ctx, outside, f); err == nil {
			err = u.Client.Rename(ctx, string(outside), string(p))
		}

		after := dfs.Quota{Inodes: used.Inodes + 1, Bytes: used.Bytes + f.Size}
		oracle.Usage{Log: u.Run.Violations}.CheckQuota(dir, limit, after, err)

		if err == nil {
			sizes[p], used = f.Size, after
		} else if dfs.IsKind(err, dfs.QuotaExceeded) {
			// Under faults, the removal of the refused file may be delayed. It counts until then.
			if _, err = u.Client.Stat(ctx, string(p)); err == nil && u.Run.FaultFree() {
				u.Run.Violations.Report("usage", "client %d: %s exists, although its quota refused it", u.ID, p)
			} else if err == nil {
				return nil
			} else if dfs.IsKind(err, dfs.NotFound) {
				err = nil
			}
		}
	}
	return err
}
