package admin

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// MigrationSuffix is appended to the path of an under-store mount to name the temporary mount of a
// migration. The temporary mount holds the new store during the copy, and the old store afterwards.
const MigrationSuffix = ".migration"

// A Migration moves an under-store mount to another store while applications keep using it. Prepare
// mounts the new store, and a job does the rest.
type Migration struct {
	// Path is the mount to migrate. URI and Options describe the new store, which must be empty.
	Path    dfs.Path
	URI     string
	Options map[string]string
	// ReadOnly sets whether the mount is read-only afterwards. If it is nil, the setting is kept.
	ReadOnly *bool
}

// MigrationPass returns the name of the current pass of a migrate job, or "" for other jobs.
func MigrationPass(j *pb.Job) string {
	if j.GetSpec().GetKind() != job.Migrate {
		return ""
	}
	name := strings.TrimPrefix(j.Pass.String(), "MIGRATION_PASS_")
	return strings.ToLower(strings.ReplaceAll(name, "_", "-"))
}

// checkNotRunning returns Conflict if an unfinished job migrates m.Path.
func (m *Migration) checkNotRunning(ctx context.Context, c *client.Client) error {
	for j, err := range For(c).Jobs(ctx, false) {
		if err != nil {
			return err
		}
		if j.Spec.Kind == job.Migrate && j.Spec.Paths[0] == string(m.Path) {
			return dfs.Errorf(dfs.Conflict, "migrate", string(m.Path),
				"job %d is already migrating it: see 'forebay job watch %d'", j.Id, j.Id)
		}
	}
	return nil
}

// Mounts returns the mount at m.Path, the temporary mount, and one that is below m.Path. Each is
// nil if there is none.
func (m *Migration) Mounts(ctx context.Context, c *client.Client) (current, staging, nested *Mount, _ error) {
	mounts, err := For(c).Mounts(ctx)
	for i := range mounts {
		switch p := mounts[i].Path; {
		case p == m.Path:
			current = &mounts[i]
		case p == m.Path+MigrationSuffix:
			staging = &mounts[i]
		case m.Path.Contains(p):
			nested = &mounts[i]
		}
	}
	return current, staging, nested, err
}

// checkNoSnapshots returns the error with which the swap would fail, before anything is copied.
func (m *Migration) checkNoSnapshots(ctx context.Context, c *client.Client) error {
	for s, err := range For(c).Snapshots(ctx, dfs.Root, true) {
		if err != nil {
			return err
		}
		if m.Path.Contains(dfs.Path(s.Directory)) || m.Path.Contains(dfs.Path(s.Repository)) {
			return snapshot.ErrDepends("migrate", m.Path, s)
		}
	}
	return nil
}

// Prepare mounts the new store at Path + MigrationSuffix, and checks that it is empty. It then
// makes spec the job that migrates the mount, keeping options such as Verify and the rate limits.
//
// If an earlier job has failed or was canceled, the new store is still mounted, and the next job
// skips the files that are there.
func (m *Migration) Prepare(ctx context.Context, c *client.Client, spec *pb.JobSpec) error {
	const op = "migrate"
	c = parts.NoFollow(c)
	if err := cmp.Or(m.checkNotRunning(ctx, c), m.checkNoSnapshots(ctx, c)); err != nil {
		return err
	}

	staging := m.Path + MigrationSuffix
	old, next, nested, err := m.Mounts(ctx, c)
	switch {
	case err != nil:
	case m.Path.IsRoot():
		err = dfs.Errorf(dfs.InvalidArgument, op, "/",
			"the root mount cannot be migrated: migrate the mounts below it, or copy its files")
	case old == nil:
		err = dfs.Errorf(dfs.NotFound, op, string(m.Path),
			"it is not a mount point that you may see: run 'forebay fs mounts' as the superuser")
	case old.URI == m.URI:
		err = dfs.Errorf(dfs.AlreadyExists, op, string(m.Path), "its under store is already %s", m.URI)
	case nested != nil:
		err = dfs.Errorf(dfs.NotEmpty, op, string(m.Path), "the mount at %s is below it: unmount that first",
			nested.Path)
	case next == nil:
		next = &Mount{
			Path: staging, URI: m.URI, Options: m.Options, ReadOnly: true,
			Shared: old.Shared, SyncInterval: syncIntervalAfter(old),
		}
		err = For(c).Mount(ctx, *next)
	case next.URI != m.URI:
		err = dfs.Errorf(dfs.AlreadyExists, op, string(staging), "%s is mounted here: unmount it first", next.URI)
	case old.FrozenBy != 0: // Its own setting is hidden until the leader has noticed the end of that job.
		err = dfs.Errorf(dfs.Conflict, op, string(m.Path), "job %d still keeps it read-only: try again", old.FrozenBy)
	}

	if err != nil {
		return err
	}
	if next.ReadOnly { // The new store becomes writable only after it was found to be empty.
		err = m.requireEmpty(ctx, c, staging)
	} else {
		err = clearQuotas(ctx, c, staging)
	}

	spec.Kind = job.Migrate
	spec.Paths = []string{string(m.Path)}
	spec.Target = string(staging)
	spec.Migration = &pb.MigrationSpec{ReadOnly: old.ReadOnly}
	if m.ReadOnly != nil {
		spec.Migration.ReadOnly = *m.ReadOnly
	}
	return err
}

// clearQuotas removes the quotas that a failed switch has left in the tree root. The next copy
// could exceed them, because it removes deleted files last.
func clearQuotas(ctx context.Context, c *client.Client, root dfs.Path) error {
	for u, err := range For(c).Quotas(ctx) {
		if err == nil && root.Contains(dfs.Path(u.Path)) {
			err = For(c).SetQuota(ctx, dfs.Path(u.Path), new(int64(0)), new(int64(0)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// requireEmpty makes the new store writable if it is empty. Otherwise it unmounts the store and
// fails, because the copy would delete the existing files.
func (m *Migration) requireEmpty(ctx context.Context, c *client.Client, staging dfs.Path) error {
	var found []string
	unmappable := client.WithUnmappable(func(u dfs.Unmappable) { found = append(found, u.Entries[0].Name) })
	for s, err := range c.List(ctx, string(staging), unmappable) {
		if err != nil {
			return err
		}
		found = append(found, s.Name)
		break
	}

	if len(found) == 0 {
		return For(c).ChangeMount(ctx, staging, false, "")
	}
	if err := For(c).Unmount(ctx, staging); err != nil {
		return err
	}
	return dfs.Errorf(dfs.NotEmpty, "migrate", m.URI, "it contains %q: choose an empty directory or prefix", found[0])
}

// syncIntervalAfter returns the sync interval for the store that replaces old. A commit needs no
// syncs, but its copy can change.
func syncIntervalAfter(old *Mount) time.Duration {
	if old.Options[ufs.OptionCommit] != "" {
		return dfs.SyncAuto
	}
	return old.SyncInterval
}
