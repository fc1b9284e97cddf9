package scenario

import (
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// crowd is where all users make, rename and remove the same few directories, and write files below them, each a name of its own.
// What each is told depends on the others; what must hold is that namespace and under store are one in the end.
const crowd = dfs.Path("/crowd")

// Few, so that users meet at nearly every step.
const crowdDirs = 3

// refusals are the errors of a change that was refused and did not happen. Any other leaves its outcome open.
var refusals = []dfs.Kind{dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.NotDirectory, dfs.IsDirectory, dfs.InvalidArgument}

// jostle changes a few things in the crowd, one after the other and without a pause, so that users meet.
func (u *user) jostle(ctx context.Context) error {
	for range 4 {
		if err := u.push(ctx); err != nil {
			return err
		}
	}
	return nil
}

// push removes a directory, moves one into another or out of it, or writes a file. Nobody remembers what should be
// there. One answer that leaves a change of directories open therefore makes the judge sync the crowd first, while a
// failed write only takes out its own name.
func (u *user) push(ctx context.Context) error {
	some := func() dfs.Path { return crowd.Join(fmt.Sprintf("d%d", u.rng.IntN(crowdDirs))) }
	var err error
	switch dir := some(); u.rng.IntN(6) {
	case 0:
		err = u.c.Remove(ctx, dir, client.RemoveOptions{Recursive: true})
	case 1, 2:
		err = u.c.Rename(ctx, dir, some().Join(fmt.Sprintf("m%d", u.rng.IntN(2))))
	case 3:
		err = u.c.Rename(ctx, dir.Join(fmt.Sprintf("m%d", u.rng.IntN(2))), some())
	default:
		u.made++
		c := oracle.Content{Name: dir.Join(fmt.Sprintf("%d-%d", u.id, u.made)), Size: 100}
		err = u.make(ctx, c.Name, c.Bytes(), client.WithWriteType(dfs.WriteCacheThrough))
		if err != nil { // its object may be where it was written: the next sync takes it in
			u.r.crowdLeft[c.Name.Name()] = true
			return nil
		}
	}
	if err != nil && !slices.Contains(refusals, dfs.KindOf(err)) {
		u.r.crowdInDoubt = true
		return err
	}
	return nil
}

// crowd compares the crowd's files in the namespace, which looks for nothing new, with those in the under store.
// After a change with an unknown outcome the store may be ahead, so the namespace is synced first.
func (j *judge) crowd(ctx context.Context) error {
	var opts []client.Option
	if j.r.crowdInDoubt {
		opts = append(opts, client.WithSyncInterval(0))
	}
	known := map[dfs.Path]bool{}
	err := j.c.WalkDir(ctx, crowd, func(p dfs.Path, s *dfs.FileStatus, err error) error {
		if err == nil && !s.IsDir() && !j.r.crowdLeft[s.Name] {
			known[p] = true
		}
		return err
	}, opts...)
	if err != nil {
		return err
	}
	stored := map[dfs.Path]bool{}
	if err := j.storedBelow(ctx, crowd, stored); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	oracle.Same{Book: j.r.book}.Files(known, stored)
	return nil
}

// storedBelow gathers the files of the under store. Those that wait for their names are not listed.
func (j *judge) storedBelow(ctx context.Context, dir dfs.Path, all map[dfs.Path]bool) error {
	for e, err := range j.r.store.List(ctx, string(dir[1:]), "") {
		switch p := dir.Join(e.Name); {
		case err != nil:
			return err
		case e.Dir:
			if err := j.storedBelow(ctx, p, all); err != nil {
				return err
			}
		case !j.r.crowdLeft[e.Name]:
			all[p] = true
		}
	}
	return nil
}
