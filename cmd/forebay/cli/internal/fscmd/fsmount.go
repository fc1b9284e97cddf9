package fscmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// mountCommand returns the fs mount command. It does not validate -O options; the under-store
// driver does.
func mountCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var m admin.Mount
	var options []string
	cmd := &cobra.Command{
		Use: "mount PATH URI", Short: "Mount an under store in the namespace", Args: cobra.ExactArgs(2),
		Long: `Make the contents of external storage (an "under store") available at PATH in Forebay's namespace.
URI begins with s3://, gs://, az://, swift:// or hdfs://, or is a directory that every master and worker
sees at the same path. docs/guide/stores lists the options of each store, and 'forebay ufs test' tries
them. An option NAME_file or NAME_env takes its value from a file or variable on each server.
-O @FILE reads lines such as secret_key=... from a local file, which keeps them off the command line.

URI may also be hf://[datasets/]ORG/NAME[@REVISION], a repository on the Hugging Face hub. It is
read-only, and keeps the commit that the revision has now. 'forebay fs mounts' shows that commit.

A bucket or repository that is mounted with credentials is private to you, until 'forebay fs chmod' or
the options dir_mode and file_mode give it modes. A directory admits only the users who can reach it on
its own file system, until you run 'forebay fs chmod' on PATH.

By default, listings and opens see other programs' changes at once, except in bulk work.
To access Forebay as a local file system, use 'forebay mount' instead.`,
		Example: `  forebay fs mount /nfs file:///mnt/nfs
  forebay fs mount /bucket s3://bucket/prefix -O access_key=K -O secret_key_file=/etc/forebay/secret
  forebay fs mount /warehouse hdfs://prod/warehouse -O conf_dir=/etc/hadoop/conf
  forebay fs mount /distilgpt2 hf://distilbert/distilgpt2

  # An immutable data set that consists of symbolic links
  forebay fs mount --read-only --sync never -O follow_symlinks=true /imagenet /data/imagenet

  # Limit the requests and bytes per second of each master and worker
  forebay fs mount -O max_requests=500 -O max_rate=100MiB /busy /mnt/busy`,
	}

	f := cmd.Flags()
	f.BoolVar(&m.ReadOnly, "read-only", false, "reject all changes below the mount point")
	f.BoolVar(&m.Shared, "shared", false, "let all users, not only the superuser, see it in 'fs mounts'")
	f.StringArrayVarP(&options, "option", "O", nil, cmdline.OptionUsage)
	m.SyncInterval = dfs.SyncAuto
	f.Var((*cmdline.SyncFlag)(&m.SyncInterval), "sync", cmdline.SyncUsage)
	cmd.AddCommand(mountUpdateCommand(dialer))

	cmd.RunE = dialer.RunOn(connection.FirstPath, func(
		ctx context.Context, c *client.Client, args []string,
	) (err error) {
		m.Path, err = dfs.ParsePath(args[0])
		if err != nil {
			return err
		}

		m.URI = args[1]
		if err := cmdline.CheckStoreURI(args[1]); err != nil {
			return err
		}

		m.Options, err = cmdline.StoreOptions(m.Path, options)
		if err != nil {
			return err
		}

		if err := admin.For(c).Mount(ctx, m); err != nil {
			return err
		}

		scheme, _, _ := ufs.SplitURI(m.URI)
		hasOwnModes := scheme == "file" || scheme == "hdfs"
		if !hasOwnModes && ufs.IsPrivate(m.Options) && !con.Quiet && !con.AsJSON() {
			fmt.Fprintf(con.Err, "forebay: %[1]s is private to its owner, because it has credentials and no modes: "+
				"to let all users read it, run 'forebay fs chmod 755 %[1]s'\n", console.Escape(string(m.Path)))
		}
		return nil
	})
	return cmd
}

func mountUpdateCommand(dialer *connection.Dialer) *cobra.Command {
	var u admin.MountUpdate
	var options []string
	var sync time.Duration
	cmd := &cobra.Command{
		Use: "update PATH", Short: "Change an under-store mount's credentials, options or sync interval",
		Args: cobra.ExactArgs(1),
		Long: `Change the settings of an under store that was mounted with 'forebay fs mount', without losing its
cached metadata and data. Settings that you do not specify stay as they are. New options are first
tested against the under store; if they do not work, nothing changes.

An update that may change where the credentials are sent, such as a new endpoint, region or CA, must
give all of them again.`,
		Example: "  forebay fs mount update -O @new.keys /bucket   # rotate credentials\n" +
			"  forebay fs mount update --sync never /imagenet\n" +
			"  forebay fs mount update --accept-store /nfs   # the share was replaced on purpose",
	}

	f := cmd.Flags()
	f.StringArrayVarP(&options, "option", "O", nil, cmdline.OptionUsage)
	f.StringArrayVar(&u.UnsetOptions, "unset", nil, "remove the option `key`; may be repeated")
	f.Var((*cmdline.SyncFlag)(&sync), "sync", cmdline.SyncUsage)
	f.Lookup("sync").DefValue = ""
	readOnly := f.Bool("read-only", false,
		"reject all changes below the mount point; --read-only=false makes it writable")
	shared := f.Bool("shared", false, "let all users see it in 'fs mounts'; --shared=false hides it")
	f.BoolVar(&u.AcceptStore, "accept-store", false,
		"confirm that the store's directory or endpoint was replaced; files missing from the new one disappear")

	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.Changed("sync") {
			u.SyncInterval = &sync
		}
		if f.Changed("read-only") {
			u.ReadOnly = readOnly
		}
		if f.Changed("shared") {
			u.Shared = shared
		}

		if len(options)+len(u.UnsetOptions) == 0 && u.SyncInterval == nil && u.ReadOnly == nil &&
			u.Shared == nil && !u.AcceptStore {
			return dfs.Errorf(dfs.InvalidArgument, "update mount", "",
				"give at least one setting to change: see --help")
		}
		return nil
	}

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) (err error) {
		u.SetOptions, err = cmdline.StoreOptions(path, options)
		if err != nil {
			return err
		}
		return admin.For(c).UpdateMount(ctx, path, u)
	})
	return cmd
}

func unmountCommand(dialer *connection.Dialer) *cobra.Command {
	var o admin.UnmountOptions
	cmd := &cobra.Command{
		Use: "unmount PATH...", Aliases: []string{"umount"}, Short: "Unmount under stores from the namespace",
		Args: cobra.MinimumNArgs(1),
		Long: `Remove under stores that were mounted with 'forebay fs mount' from the namespace. The data in the
under store is not changed. The command fails if a file below PATH has not been written to the
under store yet, because that file would be lost. It also fails if an entry has permissions that
the under store does not keep, and would be open to more users after the next mount.`,
		Example: "  forebay fs unmount /bucket\n  forebay fs unmount --force /hung-bucket",
		RunE: dialer.OnTargets(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return admin.For(c).UnmountWith(ctx, path, o)
		}),
	}

	cmd.Flags().BoolVarP(&o.Force, "force", "f", false,
		"do not wait for a store that hangs: the operations in progress there fail")
	cmd.Flags().BoolVar(&o.Discard, "discard", false, "drop the files that the under store does not have")
	cmd.Flags().BoolVar(&o.DiscardSettings, "discard-settings", false,
		"drop the permissions that the under store does not have, even those of private files")
	return cmd
}

// mountsCommand returns the fs mounts command. It can print the mounts' options, because the master
// has already masked the secrets in them.
func mountsCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "mounts", Short: "List under-store mounts", Args: cobra.NoArgs, Example: "  forebay fs mounts --json",
		RunE: dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, _ []string) error {
			mounts, err := admin.For(c).Mounts(ctx)
			if err != nil {
				return err
			}

			infos := make([]admin.MountInfo, len(mounts))
			for i, m := range mounts {
				infos[i] = admin.DescribeMount(m)
			}

			if con.AsJSON() {
				return con.PrintJSON(infos)
			}

			return con.Table("PATH\tUNDER STORE\tID\tREAD-ONLY\tSHARED\tSYNC", func(row func(...any)) {
				for _, m := range infos {
					if commit := m.Options[ufs.OptionCommit]; commit != "" {
						m.URI += " (commit " + commit + ")"
					}

					readOnly := fmt.Sprint(m.ReadOnly)
					if m.FrozenBy != 0 {
						readOnly += fmt.Sprintf(" (during job %d)", m.FrozenBy)
					}
					row(m.Path, m.URI, m.ID, readOnly, m.Shared, m.SyncInterval)
				}
			})
		}),
	}
}
