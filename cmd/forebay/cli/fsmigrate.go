package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// migrationSuffix ends the name of the place beside a mount where its next store is filled, and where its old one is afterwards.
// It is a place of the namespace, so that both stores are looked at and copied like any others.
const migrationSuffix = ".migration"

const skipUnmappableUsage = "only warn about under-store entries that no path can name, such as the key a//b, instead of failing"

// migrateCommand moves a mount's files to another store under the eyes of its readers.
func (a *app) migrateCommand() *cobra.Command {
	var options []string
	var readOnly bool
	spec := &pb.JobSpec{Kind: job.Copy, Delete: true}
	cmd := &cobra.Command{
		Use: "migrate PATH URI", Short: "Move a mount to another under store while it is being read", Args: cobra.ExactArgs(2),
		Long: "Move a mount to another under store while it is being read. Its files are copied to URI, which must be empty; then the new store\n" +
			"takes the old one's place in one step. Paths stay, and files that are open stay open. Writing is refused during the last copy,\n" +
			"which takes what changed during the first.\n\n" +
			"The old store stays as it is, read-only, at PATH" + migrationSuffix + ": unmount it when nobody has files of it open any more. After an interruption\n" +
			"the same command goes on where it was.",
		Example: "  forebay fs migrate /data s3://bucket/data -O endpoint=http://127.0.0.1:9000 -O access_key=K -O secret_key=S\n" +
			"  forebay fs unmount /data" + migrationSuffix,
	}
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, "`key=value` for the new under store; may be repeated")
	cmd.Flags().BoolVar(&spec.Verify, "verify", false, "compare the checksums of both stores before the new one takes over")
	cmd.Flags().BoolVar(&spec.SkipUnmappable, "skip-unmappable", false, skipUnmappableUsage)
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "refuse every change below PATH afterwards (default: as it is now)")
	cmd.RunE = a.run(func(ctx context.Context, c *client.Client, args []string) error {
		path, err := dfs.ParsePath(args[0])
		if err != nil {
			return err
		}
		next := client.Mount{Path: path + migrationSuffix, URI: args[1], ReadOnly: true}
		if next.Options, err = storeOptions(next.Path, options); err != nil {
			return err
		}
		var after *bool
		if cmd.Flags().Changed("read-only") {
			after = &readOnly
		}
		return a.migrate(ctx, c, path, next, spec, after)
	})
	return cmd
}

// migrate goes on from where the mount table says that an earlier one stopped: the new store is read-only until it was seen to be empty.
// There are six steps, of which each can be done again:
//
//   - The new store is mounted beside the old one, read-only.
//   - It is seen to be empty, and made writable: from here on an interrupted migration knows it for its own.
//   - A job copies everything while programs go on to write. This is what takes long.
//   - The mount becomes read-only. What was written before goes on its way to the old store.
//   - A second job copies what has changed since, and removes what has gone.
//   - The two mounts change places in one step of the namespace, once nothing is on its way.
//
// After an error in the last two the mount is made as writable as it was. A process that is killed there cannot do that, and the next run
// cannot know how the mount was: it has to be told by after, which is nil when nothing was said.
func (a *app) migrate(ctx context.Context, c *client.Client, path dfs.Path, next client.Mount, spec *pb.JobSpec, after *bool) error {
	const what = "migrate"
	mounts, err := c.Mounts(ctx)
	if err != nil {
		return err
	}
	// What an interrupted run left is read from the mount table alone: this machine keeps no notes, so that the
	// command can be repeated from another one.
	var old, begun *client.Mount
	for i, m := range mounts {
		switch m.Path {
		case path:
			old = &mounts[i]
		case next.Path:
			begun = &mounts[i]
		}
	}
	switch {
	case path.IsRoot():
		return dfs.Errorf(dfs.InvalidArgument, what, "/", "the root has one place: migrate the mounts below it, or copy its files")
	case old == nil:
		return dfs.Errorf(dfs.NotFound, what, string(path), "no mount begins here: see 'forebay fs mounts'")
	case old.URI == next.URI:
		return dfs.Errorf(dfs.AlreadyExists, what, string(path), "it lies in %s already", next.URI)
	case begun != nil && begun.URI != next.URI:
		return dfs.Errorf(dfs.AlreadyExists, what, string(next.Path), "%s is mounted here: unmount it first", begun.URI)
	case begun != nil && !begun.ReadOnly && old.ReadOnly && after == nil:
		return dfs.Errorf(dfs.InvalidArgument, what, string(path), "it is read-only, perhaps since an earlier migration was interrupted: "+
			"say how it shall be afterwards, with --read-only or --read-only=false")
	case begun == nil:
		next.Shared, next.SyncInterval = old.Shared, old.SyncInterval
		if err := c.Mount(ctx, next); err != nil {
			return err
		}
		begun = &next
	}
	if after == nil {
		after = &old.ReadOnly
	}
	// Read-only means that nobody has seen yet whether the store is empty: emptyStore ends with making it writable.
	if begun.ReadOnly {
		if err := a.emptyStore(ctx, c, next); err != nil {
			return err
		}
	}
	spec.Paths, spec.Target = []string{string(path)}, string(next.Path)
	first := protobuf.CloneOf(spec)
	first.Verify = false // the last copy verifies everything
	if err := a.copyMount(ctx, c, first); err != nil {
		fmt.Fprintf(a.Err, "%s is unchanged. Run this command again to continue, or give up with 'forebay fs unmount %s'.\n", path, next.Path)
		return err
	}
	if err := a.changeMount(ctx, c, path, true, ""); err != nil {
		return err
	}
	err = a.copyMount(ctx, c, spec)
	if err == nil {
		err = a.changeMount(ctx, c, next.Path, *after, path)
	}
	if err != nil {
		// The error may be an interrupt, which must not keep the mount from being given back to its writers.
		if back := c.ChangeMount(context.WithoutCancel(ctx), path, *after, ""); back != nil {
			fmt.Fprintf(a.Err, "%s stays read-only: %v\n", path, back)
		}
		return err
	}
	a.printf("%s lies in %s now. The old store is at %s until you unmount it.\n", path, next.URI, next.Path)
	return nil
}

// emptyStore makes a store writable that has nothing in it: what else is there would be removed by the last copy.
// What is not empty is unmounted again, so that a refused migration leaves nothing behind.
func (a *app) emptyStore(ctx context.Context, c *client.Client, next client.Mount) error {
	var found []string
	unmappable := client.WithUnmappable(func(u dfs.Unmappable) { found = append(found, u.Entries[0].Name) })
	for s, err := range c.List(ctx, next.Path, unmappable) {
		if err != nil {
			return err
		}
		found = append(found, s.Name)
		break
	}
	if len(found) == 0 {
		return c.ChangeMount(ctx, next.Path, false, "")
	}
	if err := c.Unmount(ctx, next.Path); err != nil {
		return err
	}
	return dfs.Errorf(dfs.NotEmpty, "migrate", next.URI, "it has %q: choose an empty directory or prefix", found[0])
}

// copyMount submits a job that makes the target a copy of the source, and waits for it.
// The job goes on when this command is interrupted. The next run submits another one, which finds what the first has
// copied.
func (a *app) copyMount(ctx context.Context, c *client.Client, spec *pb.JobSpec) error {
	j, err := c.SubmitJob(ctx, spec)
	if err != nil {
		return err
	}
	return a.watchJob(ctx, c, j.Id)
}

// changeMount waits for files that are still on their way to the store.
// The master refuses with Conflict while there are such files. After the time for patience its error is the command's.
func (a *app) changeMount(ctx context.Context, c *client.Client, path dfs.Path, readOnly bool, swap dfs.Path) error {
	const patience = 10 * time.Minute
	for end := a.h.Now().Add(patience); ; {
		err := c.ChangeMount(ctx, path, readOnly, swap)
		if !dfs.IsKind(err, dfs.Conflict) || a.h.Now().After(end) {
			return err
		}
		if err := a.h.Sleep(ctx, watchPause); err != nil {
			return err
		}
	}
}
