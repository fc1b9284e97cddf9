package ops

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// jobOutput is the output of one job, in a directory of its own.
type jobOutput struct {
	u        *user.User
	dir      dfs.Path
	isBucket bool
	files    map[string]*oracle.File // by their paths below the output directory
}

// commitOutput writes a job's output with ASYNC_THROUGH, and publishes it with a marker or by
// renaming its directory. A quarter of the jobs write to a bucket of their own.
func commitOutput(ctx context.Context, u *user.User) error {
	j := &jobOutput{u: u, dir: u.Scratch(), isBucket: u.Rand.IntN(4) == 0, files: map[string]*oracle.File{}}
	if err := j.watchStore(ctx); err != nil {
		return err
	}

	out := j.dir.Join("out")
	if u.Rand.IntN(3) > 0 {
		return u.RunSteps("commit-output", out,
			func() error { return j.writeData(ctx, out) },
			func() error { return j.announce(ctx, out) })
	}

	staging := j.dir.Join("out.tmp")
	return u.RunSteps("commit-output", out,
		func() error { return j.writeData(ctx, staging) },
		func() error { return j.renameDirectory(ctx, staging, out) })
}

// watchStore mounts the job's bucket, if it has one, and connects its store to the oracle.
func (j *jobOutput) watchStore(ctx context.Context) error {
	r := j.u.Run
	watch := func(s *store.Store, mount dfs.Path) {
		s.OnAppear(func(path string) {
			r.Outputs.Appeared(mount.Join(path), func(p dfs.Path, f *oracle.File) bool {
				// A recovery may have lost the file's metadata.
				return r.Cluster.Recovered() || s.HasContent(mount.Relative(p), f.ID(), f.Size)
			})
		})
	}

	if !j.isBucket {
		watch(r.Cluster.Store, dfs.Root)
		return nil
	}

	j.dir = dfs.Root.Join("output-" + j.dir.Name())
	bucket, uri, err := r.AddStore(j.dir.Name())
	if err != nil {
		return err
	}

	bucket.MakeBucket()
	watch(bucket, j.dir)
	return admin.For(j.u.Client).Mount(ctx, admin.Mount{Path: j.dir, URI: uri, SyncInterval: -1})
}

// writeData writes a few files to dir and its partitions. It moves some there from a temporary
// directory, as Hadoop's committer does.
func (j *jobOutput) writeData(ctx context.Context, dir dfs.Path) error {
	u := j.u
	for i := range 1 + u.Rand.IntN(3) {
		name := fmt.Sprint("part-", i)
		if u.Rand.IntN(2) == 0 {
			name = fmt.Sprintf("day=%d/%s", i, name)
		}

		final := dir.Join(name)
		first := final
		if u.Rand.IntN(3) == 0 {
			first = final.Parent().Join("_temporary").Join(final.Name())
		}

		f := u.NewFile(final, 1+u.Rand.Int64N(50_000))
		f.WriteType = dfs.WriteAsyncThrough
		err := u.Put(ctx, first, f)
		if err == nil && first != final {
			err = u.Client.Rename(ctx, string(first), string(final))
		}
		if err != nil {
			return err
		}
		j.files[name] = f
	}
	return nil
}

// expect tells the oracle that the data must be in dir when p appears.
func (j *jobOutput) expect(p, dir dfs.Path) *oracle.Output {
	out := &oracle.Output{Client: j.u.ID, Files: map[dfs.Path]*oracle.File{}}
	for name, f := range j.files {
		out.Files[dir.Join(name)] = f
	}
	j.u.Run.Outputs.Expect(p, out)
	return out
}

// announce puts a marker into dir, with a random name, length and write type. It writes some
// markers elsewhere, and renames them.
func (j *jobOutput) announce(ctx context.Context, dir dfs.Path) error {
	u := j.u
	name, _ := user.Choose(u, []string{"_SUCCESS", "_SUCCESS", "_metadata", "table.done", "flag"})
	marker := dir.Join(name)
	f := u.NewFile(marker, 0)
	if name != "flag" && u.Rand.IntN(2) == 0 {
		f.Size = 100
	}

	first := marker
	if u.Rand.IntN(3) == 0 {
		first = j.dir.Join("marker.tmp")
	}

	out := j.expect(marker, dir)
	err := u.Put(ctx, first, f)
	if err == nil && first != marker {
		err = u.Client.Rename(ctx, string(first), string(marker))
	}
	if err == nil && f.WriteType == dfs.WriteMustCache {
		_, err = u.Client.Persist(ctx, string(marker))
	}

	out.Acknowledged = err == nil
	return err
}

// renameDirectory publishes the data in staging as dir. A bucket cannot do that at one instant, so
// there the job adds a marker, which must be copied last.
func (j *jobOutput) renameDirectory(ctx context.Context, staging, dir dfs.Path) error {
	sign := dir
	if j.isBucket || j.u.Run.Spec.Store.Bucket {
		sign = dir.Join("_SUCCESS")
		marker := staging.Join(sign.Name())
		_, err := j.u.Client.CreateEmpty(ctx, string(marker), client.WithWriteType(dfs.WriteAsyncThrough))
		if err != nil {
			return err
		}
	}

	out := j.expect(sign, dir)
	err := j.u.Client.Rename(ctx, string(staging), string(dir))
	out.Acknowledged = err == nil
	return err
}
