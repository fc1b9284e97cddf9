package fscmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

func migrateCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrate PATH URI", Short: "Move a mount to another under store while it is in use",
		Args: cobra.ExactArgs(2),
		Long: `Move the data of the under store that is mounted at PATH to another under store, for example from
NFS to S3, while applications keep using it.

A job copies all files to URI, which must be empty. PATH then becomes read-only while the job copies
what has changed, and finally the new store replaces the old one atomically. Paths do not change,
files that are open for reading stay open, and cached files stay cached.

The old store is left untouched and mounted read-only at PATH.migration. Unmount it once none
of its files are open.

Ctrl-C cancels the job. If it is canceled or fails, PATH keeps its old store and is writable again,
and running the command again skips what is already copied. If the command is killed, the job
continues; see 'forebay job'.`,
		Example: `  forebay fs migrate /data s3://bucket/data -O @s3.keys --verify
  forebay fs unmount /data.migration`,
	}

	v := jobcmd.NewJobVerb(con, h, cmd, job.Migrate)
	f := cmd.Flags()
	options := f.StringArrayP("option", "O", nil, cmdline.OptionUsage)
	f.BoolVar(&v.Spec.Verify, "verify", false, "compare the checksums of each file and its copy")
	f.BoolVar(&v.Spec.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)
	readOnly := f.Bool("read-only", false, "make the mount read-only afterwards (default: keep the current setting)")

	cmd.RunE = dialer.RunOn(connection.FirstPath, func(
		ctx context.Context, c *client.Client, args []string,
	) (err error) {
		m := &admin.Migration{URI: args[1]}
		m.Path, err = dfs.ParsePath(args[0])
		if err != nil {
			return err
		}

		if err := cmdline.CheckStoreURI(m.URI); err != nil {
			return err
		}
		m.Options, err = cmdline.StoreOptions(m.Path, *options)
		if err != nil {
			return err
		}

		if f.Changed("read-only") {
			m.ReadOnly = readOnly
		}

		j, err := startMigration(ctx, c, v, m)
		if err == nil && j != nil {
			if err = v.Follow(ctx, c, j); err != nil {
				explainMigration(ctx, con, h, c, m)
			}
		}

		if err == nil && !v.Background && !con.AsJSON() {
			con.Printf("%s\n", migratedText(m))
		}
		return err
	})
	return cmd
}

// startMigration submits the job that performs m. It returns nil if an earlier job has already
// switched the stores.
func startMigration(ctx context.Context, c *client.Client, v *jobcmd.Verb, m *admin.Migration) (*pb.Job, error) {
	current, old, _, err := m.Mounts(ctx, c)
	if err != nil || (current != nil && old != nil && current.URI == m.URI) {
		return nil, err
	}

	if err := m.Prepare(ctx, c, v.Spec); err != nil {
		return nil, err
	}
	return v.Submit(ctx, c, v.Spec.Paths...)
}

func migratedText(m *admin.Migration) string {
	return console.Escape(fmt.Sprintf("%s is now stored in %s. The old store is at %s until you unmount it.",
		m.Path, m.URI, m.Path+admin.MigrationSuffix))
}

// thawTimeout bounds the wait for the leader to make the mount of a stopped migration writable.
const thawTimeout = 5 * time.Second

// explainMigration tells the user in which state a migration that has not succeeded leaves the
// mount.
func explainMigration(ctx context.Context, con *console.Console, h host.Host, c *client.Client, m *admin.Migration) {
	ctx, cancel := h.WithTimeout(context.WithoutCancel(ctx), thawTimeout)
	defer cancel()

	current, _, _, err := m.Mounts(ctx, c)
	for err == nil && current != nil && current.FrozenBy != 0 {
		if err = h.Sleep(ctx, jobcmd.PollInterval); err == nil {
			current, _, _, err = m.Mounts(ctx, c)
		}
	}

	path := console.Escape(string(m.Path))
	switch {
	case err != nil || current == nil:
		fmt.Fprintf(con.Err, "%s may be read-only until its job has ended: see 'forebay fs mounts'.\n", path)
	case current.URI == m.URI:
		fmt.Fprintf(con.Err, "%s Some of its files may no longer be cached.\n", migratedText(m))
	default:
		fmt.Fprintf(con.Err, "%s is unchanged. Run the migration again to continue, or abandon it with "+
			"'forebay fs unmount %s'.\n", path, path+admin.MigrationSuffix)
	}
}
