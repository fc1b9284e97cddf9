package scenario

import (
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// contendedDir is the directory in which all users create, rename and remove the same few
// subdirectories and write uniquely named files. Individual results are unpredictable, but the
// namespace and the under store must agree at the end.
const contendedDir = dfs.Path("/crowd")

// contendedSubdirs is small so that most operations conflict.
const contendedSubdirs = 3

// rejections lists the error kinds that guarantee that a mutation was not applied. Any other error
// leaves the outcome unknown.
var rejections = []dfs.Kind{
	dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.NotDirectory, dfs.IsDirectory, dfs.InvalidArgument,
}

// contendedRename performs several mutations in contendedDir back to back, to provoke conflicts
// with other users.
func (u *user) contendedRename(ctx context.Context) error {
	for range 4 {
		if err := u.contendedStep(ctx); err != nil {
			return err
		}
	}
	return nil
}

// contendedStep removes a directory, moves one directory into or out of another, or writes a file.
// It records failures for checkContendedDir. After a failed write, that check ignores the file.
// After a directory operation with an unknown outcome, the check forces a metadata sync first.
func (u *user) contendedStep(ctx context.Context) error {
	some := func() dfs.Path { return contendedDir.Join(fmt.Sprintf("d%d", u.rng.IntN(contendedSubdirs))) }
	var err error
	switch dir := some(); u.rng.IntN(6) {
	case 0:
		err = u.c.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true})
	case 1, 2:
		err = u.c.Rename(ctx, string(dir), string(some().Join(fmt.Sprintf("m%d", u.rng.IntN(2)))))
	case 3:
		err = u.c.Rename(ctx, string(dir.Join(fmt.Sprintf("m%d", u.rng.IntN(2)))), string(some()))
	default:
		u.seq++
		c := oracle.Content{Name: dir.Join(fmt.Sprintf("%d-%d", u.id, u.seq)), Size: 100}
		err = u.createExclusive(ctx, c.Name, c.Bytes(), client.WithWriteType(dfs.WriteCacheThrough))
		if err != nil { // The failed write may have left an object that is not in the namespace.
			u.r.contendedFailedWrites[c.Name.Name()] = true
			return nil
		}
	}
	if err != nil && !slices.Contains(rejections, dfs.KindOf(err)) {
		u.r.contendedIndeterminate = true
		return err
	}
	return nil
}

// checkContendedDir compares the files under contendedDir in the namespace with those in the under
// store. It syncs the namespace first only if a mutation had an unknown outcome, because the under
// store may then be ahead.
func (j *checker) checkContendedDir(ctx context.Context) error {
	var opts []client.ListOption
	if j.r.contendedIndeterminate {
		opts = append(opts, client.WithSyncInterval(0))
	}
	known := map[dfs.Path]bool{}
	err := j.c.WalkDir(ctx, string(contendedDir), func(visited string, s *dfs.FileStatus, err error) error {
		p := dfs.Path(visited)
		if err == nil && !s.IsDir() && !j.r.contendedFailedWrites[s.Name] {
			known[p] = true
		}
		return err
	}, opts...)
	if err != nil {
		return err
	}
	stored := map[dfs.Path]bool{}
	if err := j.listStored(ctx, contendedDir, stored); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	oracle.StoreConsistency{Log: j.r.violations}.Check(known, stored)
	return nil
}

// listStored adds the under store's files below dir to all. Temporary objects are not listed.
func (j *checker) listStored(ctx context.Context, dir dfs.Path, all map[dfs.Path]bool) error {
	for e, err := range j.r.store.List(ctx, string(dir[1:]), "") {
		switch p := dir.Join(e.Name); {
		case err != nil:
			return err
		case e.Dir:
			if err := j.listStored(ctx, p, all); err != nil {
				return err
			}
		case !j.r.contendedFailedWrites[e.Name]:
			all[p] = true
		}
	}
	return nil
}
