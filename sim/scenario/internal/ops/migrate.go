package ops

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

const (
	// maxMigrationWrites bounds the files that a user writes during one migration.
	maxMigrationWrites = 20
	// thawLimit is how long a leader may take to thaw the mount of a migration that has ended.
	thawLimit = 30 * time.Second
)

// migrate moves a new under-store mount to another store while it writes files there, and sometimes
// cancels the job. Every acknowledged write must then be readable at its path, and the mount must
// become writable.
func migrate(ctx context.Context, u *user.User) error {
	name := "migrate-" + u.Scratch().Name()
	_, oldURI, err := u.Run.AddStore(name + "-old")
	if err != nil {
		return err
	}

	m := &admin.Migration{Path: dfs.Root.Join(name)}
	_, m.URI, err = u.Run.AddStore(name + "-new")
	if err != nil {
		return err
	}

	var acknowledged []*oracle.File
	writes := 0
	write := func() error {
		writes++
		f := u.NewFile(m.Path.Join(fmt.Sprint("f", writes)), 100)
		f.WriteType = dfs.WriteCacheThrough
		err := u.Put(ctx, f.Name, f)
		if err == nil {
			acknowledged = append(acknowledged, f)
		}
		return err
	}

	api := admin.For(u.Client)
	spec := &proto.JobSpec{Verify: u.Rand.IntN(2) == 0}
	cancelAfter := u.Rand.IntN(2 * maxMigrationWrites)
	var j *proto.Job
	return u.RunSteps("migrate", m.Path,
		func() error { return api.Mount(ctx, admin.Mount{Path: m.Path, URI: oldURI, SyncInterval: -1}) },
		write,
		func() error { return m.Prepare(ctx, u.Client, spec) },
		func() (err error) {
			j, err = api.SubmitJob(ctx, spec)
			for err == nil && j.Finished == 0 && writes < maxMigrationWrites {
				_ = write() // The mount may be read-only.
				if writes == cancelAfter {
					_, _ = api.ControlJob(ctx, j.Id, proto.ControlJobRequest_CANCEL) // It may have ended.
				}
				j, err = api.Job(ctx, j.Id)
			}

			if err == nil {
				j, err = u.AwaitJob(ctx, j)
			}
			if err == nil && j.State == proto.JobState_JOB_FAILED && u.Run.MustSucceed() {
				u.Run.Violations.Report("acknowledged", "client %d: a migration failed without faults: %v", u.ID, j)
			}
			return err
		},
		func() error { return awaitThawed(ctx, u, m) },
		func() error {
			for _, f := range acknowledged {
				if err := u.ReadAndCheck(ctx, f.Name, f); err != nil {
					return err
				}
			}
			return nil
		},
		func() error {
			return api.UnmountWith(ctx, m.Path, admin.UnmountOptions{Discard: true, DiscardSettings: true})
		},
		func() error {
			return api.UnmountWith(ctx, m.Path+admin.MigrationSuffix,
				admin.UnmountOptions{Discard: true, DiscardSettings: true})
		},
	)
}

// awaitThawed checks that the mount of a migration that has ended becomes writable.
func awaitThawed(ctx context.Context, u *user.User, m *admin.Migration) error {
	for range thawLimit / time.Second { // Only answers count, because there may be no leader.
		current, _, _, err := m.Mounts(ctx, u.Client)
		if err != nil || current == nil || !current.ReadOnly {
			return err
		}
		if err := u.Node.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}

	u.Run.Violations.Report("acknowledged", "client %d: %s stays read-only after its migration", u.ID, m.Path)
	return nil
}
