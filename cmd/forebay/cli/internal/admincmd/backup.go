package admincmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/ufs"
)

// leaderTimeout is how long a backup with --any waits for a leader.
const leaderTimeout = 5 * time.Second

func backupCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	anyMaster := false
	var options []string
	cmd := &cobra.Command{
		Use: "backup FILE|URI", Short: "Back up the masters' metadata to a file or an under store",
		Args: cobra.ExactArgs(1),
		Long: `Save a consistent copy of the namespace, mounts and attributes while the cluster keeps
running. File contents are not included. 'forebay admin restore' creates a new cluster from
the backup.`,
		Example: "  forebay admin backup /backup/forebay-$(date +%F).backup\n" +
			"  forebay admin backup s3://bucket/forebay-$(date +%F).backup -O @s3.keys",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
			if err := checkNotMounted(ctx, con, dialer, args[0], anyMaster); err != nil {
				return err
			}

			var info admin.BackupInfo
			write := func(w io.Writer) (err error) {
				bar := con.NewProgress("backup")
				defer bar.End()
				info, err = m.Backup(ctx, bar.Writer(w), admin.BackupOptions{AnyMaster: anyMaster, OnStart: bar.Expect})
				return err
			}

			var err error
			if isURI(args[0]) {
				err = backupToStore(ctx, h, args[0], options, write)
			} else {
				err = backupToFile(args[0], write)
			}

			if err != nil {
				return err
			}

			target := args[0]
			if con.AsJSON() {
				return con.PrintJSON(map[string]any{"file": target, "index": info.Index, "bytes": info.SizeBytes})
			}

			con.Printf("%s: backed up the state at index %d, %d bytes\n", target, info.Index, info.SizeBytes)
			return nil
		}),
	}

	cmd.Flags().BoolVar(&anyMaster, "any", false,
		"accept a possibly stale backup from any master; use this when no leader can be elected")
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, cmdline.OptionUsage)
	return cmd
}

// checkNotMounted refuses a target in a bucket that the cluster has mounted. An object has no mode,
// so the cluster's users could read it. Endpoints are not compared, because they have aliases.
// Only a leader lists the mounts, so with anyMaster a failure to list them is only a warning.
func checkNotMounted(
	ctx context.Context, con *console.Console, dialer *connection.Dialer, target string, anyMaster bool,
) error {
	scheme, rest, _ := ufs.SplitURI(target)
	if scheme == "file" || scheme == "hdfs" {
		return nil
	}

	c, err := dialer.Connect()
	if err != nil {
		return err
	}

	if anyMaster {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
	}

	mounts, err := admin.For(c).Mounts(ctx)
	if err != nil && anyMaster {
		fmt.Fprintf(con.Err, "forebay: warning: make sure that %s is not mounted, or users can read the backup; "+
			"the check failed: %v\n", config.MaskURI(target), err)
		return nil
	}
	if err != nil {
		return err
	}

	bucket, key, _ := strings.Cut(rest, "/")
	for _, m := range mounts {
		mountScheme, _, _ := ufs.SplitURI(m.URI)
		if _, inside := ufs.PathForKey(m.URI, bucket, key); inside && mountScheme == scheme {
			return dfs.Errorf(dfs.PermissionDenied, "back up", config.MaskURI(target),
				"users could read it below %s: choose a bucket or a prefix that is not mounted", m.Path)
		}
	}
	return nil
}

// backupToFile calls write with a temporary file, and renames that file to target once it is
// complete and synced. An interrupted backup therefore never leaves a file that looks usable.
func backupToFile(target string, write func(io.Writer) error) error {
	const op = "back up"
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) {
		return errBackupExists(target)
	}

	part, err := os.CreateTemp(filepath.Dir(target), ".forebay-*.part")
	if err != nil {
		return localfile.Error(op, target, err)
	}
	defer func() {
		_ = part.Close()
		_ = os.Remove(part.Name())
	}()

	if err := write(part); err != nil {
		return err
	}
	return localfile.Error(op, target, CommitFile(part, target))
}

func errBackupExists(target string) error {
	return dfs.Errorf(dfs.AlreadyExists, "back up", target, "a backup never replaces a file: choose another name")
}

// CommitFile syncs and closes the temporary file part, and then gives it the name target. It fails
// if target exists, for example because a concurrent backup finished first.
func CommitFile(part *os.File, target string) error {
	if err := errors.Join(part.Sync(), part.Close()); err != nil {
		return err
	}
	if err := localfile.LinkNoReplace(part.Name(), target); err != nil {
		return err
	}
	return syncDir(filepath.Dir(target))
}

// syncDir makes the entries of a directory durable.
func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func restoreCommand(con *console.Console, conf *settings.Loader, h host.Host) *cobra.Command {
	var set, options []string
	convert := false
	cmd := &cobra.Command{
		Use: "restore FILE|URI", Short: "Initialize a new master on this machine from a backup",
		Args: cobra.ExactArgs(1),
		Long: `Create a new cluster from a backup made with 'forebay admin backup'. The command writes the backup
into this machine's master.journal.dir and master.metadata.dir, which must be empty.

Run it with the same backup on each master in master.peers, and then start the masters. They wait
until every one of them has been restored. They need the secrets.key of the original masters.
Later changes of permissions and revocations of credentials are undone, so repeat them.`,
		Example: "  forebay admin restore /backup/forebay.backup --config /etc/forebay/forebay.yaml && systemctl " +
			"start forebay-master",
		RunE: func(cmd *cobra.Command, args []string) error {
			flags, err := settings.ParseOverrides(set)
			if err != nil {
				return err
			}

			loaded, err := conf.Load(flags)
			if err != nil {
				return err
			}

			restore := func(backup io.Reader, size int64) error {
				return restoreBackup(con, h, backup, size, loaded.Config, convert)
			}
			if isURI(args[0]) {
				return readFromStore(cmd.Context(), h, args[0], options, restore)
			}
			return readFromFile(args[0], restore)
		},
	}

	cmd.Flags().BoolVar(&convert, "convert", false,
		"accept the changes that a backup of an earlier format needs; see 'forebay admin convert'")
	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, cmdline.OptionUsage)
	return cmd
}

// readFromFile calls use with the contents and size of a local file.
func readFromFile(file string, use func(io.Reader, int64) error) error {
	f, err := os.Open(file)
	if err != nil {
		kind := dfs.Unavailable
		if errors.Is(err, fs.ErrNotExist) {
			kind = dfs.NotFound
		}
		return dfs.Errorf(kind, "restore", file, "%v", err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return localfile.Error("restore", file, err)
	}
	return use(f, info.Size())
}

// restoreBackup restores a backup into the configured journal and metadata directories. If the
// backup is truncated or fails its checksums, the master refuses to start from those directories.
func restoreBackup(
	con *console.Console, h host.Host, backup io.Reader, size int64, cfg *config.Config, convert bool,
) error {
	bar := con.NewProgress("restore")
	bar.Expect(size)
	index, err := node.RestoreMaster(h, cfg, bar.Reader(bufio.NewReaderSize(backup, 1<<20)))
	bar.End()
	if err != nil {
		return err
	}

	changes, err := node.ConvertRestored(h, &cfg.Master, convert)
	if err != nil {
		return err
	}
	if con.AsJSON() {
		return con.PrintJSON(map[string]any{"master": cfg.Master.ID, "index": index, "changes": changes.Count})
	}

	printChanges(con, changes)
	con.Printf("master %s has the state at index %d: start it once all of its peers are restored\n", cfg.Master.ID,
		index)
	printUndone(con, "after the backup")
	return nil
}

// printUndone says what the operator must review or repeat, because the changes from the given
// period are lost.
func printUndone(con *console.Console, period string) {
	con.Printf("old jobs, policies and uploads will be held, and new entries of buckets closed to users: " +
		"see 'forebay admin held ls'\n")
	con.Printf("credentials that were revoked %s will work again: repeat those revocations\n", period)
	con.Printf("changes of owners, modes, ACLs, mounts, quotas, pins, policies and dataset snapshots %s are "+
		"undone: repeat those that restricted access before you admit users\n", period)
}

// isURI reports whether its argument is a URI rather than a local path.
func isURI(place string) bool { return strings.Contains(place, "://") }

// withObject opens the store that contains the object at uri, and calls use with the store and the
// object's name. It bypasses the cluster, which does not exist yet during a restore.
func withObject(
	ctx context.Context, h host.Host, op, uri string, options []string, use func(s ufs.Store, name string) error,
) error {
	shown := config.MaskURI(uri)
	at := strings.LastIndex(uri, "/")
	if shown != uri { // Credentials in the URI would become part of the object's name.
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "pass credentials with -O, not in the URI")
	}
	if at < strings.Index(uri, "://")+len("://") || at == len(uri)-1 {
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "name the object, as in s3://bucket/forebay.backup")
	}

	parsed, err := cmdline.StoreOptions(dfs.Path(shown), options)
	if err != nil {
		return err
	}

	s, err := node.OpenStore(ctx, h, uri[:at+1], parsed)
	if err != nil {
		return err
	}
	defer s.Close()
	return use(s, uri[at+1:])
}

// backupToStore streams a backup into a new object, which appears only once it is complete. If two
// backups to the same name run concurrently, the later one fails.
func backupToStore(ctx context.Context, h host.Host, uri string, options []string, write func(io.Writer) error) error {
	return withObject(ctx, h, "back up", uri, options, func(s ufs.Store, name string) error {
		if _, err := s.Stat(ctx, name); err == nil {
			return errBackupExists(uri)
		} else if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}

		w, err := s.Create(ctx, name, ufs.CreateOptions{})
		if err != nil {
			return err
		}
		defer w.Abort()

		if err = write(w); err == nil {
			// Use mode 0600, because a backup contains under-store credentials.
			_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o600, If: ufs.Condition{Absent: true}})
		}
		return err
	})
}

// readFromStore calls use with the contents and size of the object at uri.
func readFromStore(
	ctx context.Context, h host.Host, uri string, options []string, use func(io.Reader, int64) error,
) error {
	return withObject(ctx, h, "restore", uri, options, func(s ufs.Store, name string) error {
		entry, err := s.Stat(ctx, name)
		if err != nil {
			return dfs.Wrap(err, "restore", uri)
		}
		r, err := s.Open(ctx, name, 0, entry.Size)
		if err != nil {
			return err
		}
		defer r.Close()
		return use(r, entry.Size)
	})
}

func recoverCommand(con *console.Console, conf *settings.Loader, h host.Host) *cobra.Command {
	var set []string
	cmd := &cobra.Command{
		Use: "recover", Short: "Recover a cluster from one surviving master after losing the majority",
		Args: cobra.NoArgs,
		Long: `Bring a cluster back after most of its masters are permanently lost, so that no leader can be
elected. The command makes the stopped master on this machine the only member of the cluster.
Everything in this master's journal is kept, but changes that only the lost masters had are gone.
Workers keep their data.

Run this on one master only, start that master, and then add empty masters with
'forebay admin journal quorum add'. The command refuses to run if a majority is still
available, or if a running master has a more recent journal.`,
		Example: "  systemctl stop forebay-master && forebay admin recover --config /etc/forebay/forebay.yaml",
		RunE: func(*cobra.Command, []string) error {
			flags, err := settings.ParseOverrides(set)
			if err != nil {
				return err
			}

			loaded, err := conf.Load(flags)
			if err != nil {
				return err
			}

			r, err := node.RecoverMaster(h, loaded.Config)
			if err != nil {
				return err
			}

			id := loaded.Config.Master.ID
			if con.AsJSON() {
				return con.PrintJSON(map[string]any{"master": id, "cluster": r.Cluster.ID.String(),
					"generation": r.Cluster.Generation, "index": r.Index, "removed": r.Removed})
			}

			con.Printf("master %s is now the only member of cluster %v, with all entries up to %d: start it\n",
				id, r.Cluster, r.Index)
			printUndone(con, "after that entry")

			if len(r.Removed) > 0 {
				con.Printf("removed %s: start each with empty directories, and add it with 'forebay admin journal "+
					"quorum add'\n",
					strings.Join(r.Removed, ", "))
			}
			return nil
		},
	}

	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	return cmd
}
