package cli

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/ufs"
)

// backupCommand saves what the masters know. Files' contents are not in it: those lie in the under stores.
func backupCommand(a *app) *cobra.Command {
	anyMaster := false
	var options []string
	cmd := &cobra.Command{
		Use: "backup FILE|URI", Short: "Save the masters' state to a file, or to an under store", Args: cobra.ExactArgs(1),
		Long: "Saves the namespace, mounts and attributes as they are at this moment, while the cluster goes on. Contents that only\n" +
			"workers have are not in it. 'forebay admin restore' founds a new cluster from the file.",
		Example: "  forebay admin backup /backup/forebay-$(date +%F).backup\n" +
			"  forebay admin backup s3://bucket/forebay-$(date +%F).backup -O access_key=K -O secret_key=S",
		RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
			var info admin.BackupInfo
			write := func(w io.Writer) (err error) {
				bar := a.newProgress("backup")
				defer bar.end()
				info, err = m.Backup(ctx, bar.writer(w), admin.BackupOptions{AnyMaster: anyMaster, OnStart: bar.expect})
				return err
			}
			var err error
			if inStore(args[0]) {
				err = backupToStore(ctx, a, args[0], options, write)
			} else {
				err = backupToFile(args[0], write)
			}
			if err != nil {
				return err
			}
			target := args[0]
			if a.asJSON() {
				return a.printJSON(map[string]any{"file": target, "index": info.Index, "bytes": info.SizeBytes})
			}
			a.printf("%s: the state at index %d, %d bytes\n", target, info.Index, info.SizeBytes)
			return nil
		}),
	}
	cmd.Flags().BoolVar(&anyMaster, "any", false, "take it from the first master that answers, though it may be behind: for when no leader can be elected")
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, "`key=value` for the under store of a URI, as for 'fs mount'; may be repeated")
	return cmd
}

// backupToFile passes write a temporary file, and renames it to target once it is complete and
// synced. An interrupted backup therefore never leaves a file that looks usable.
func backupToFile(target string, write func(io.Writer) error) error {
	const op = "back up"
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) {
		return errBackupExists(target)
	}
	part, err := os.CreateTemp(filepath.Dir(target), ".forebay-*.part")
	if err != nil {
		return dfs.Errorf(dfs.Unavailable, op, target, "%v", err)
	}
	defer func() {
		_ = part.Close()
		_ = os.Remove(part.Name())
	}()
	if err := write(part); err != nil {
		return err
	}
	return localError(op, target, keep(part, target))
}

func errBackupExists(target string) error {
	return dfs.Errorf(dfs.AlreadyExists, "back up", target, "a backup never replaces a file: give another name")
}

// keep gives a whole backup its name, step by step: one that the disk did not take has none, since nobody would look at it again
// before the day on which it is needed; and one of another run that ended first stays.
func keep(part *os.File, target string) error {
	if err := errors.Join(part.Sync(), part.Close()); err != nil {
		return err
	}
	if err := nameNew(part.Name(), target); err != nil {
		return err
	}
	return syncFolder(filepath.Dir(target))
}

// syncFolder makes the names in a folder durable.
func syncFolder(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// restoreCommand works on this machine's folders alone, before the master's first start.
func restoreCommand(a *app) *cobra.Command {
	var set, options []string
	cmd := &cobra.Command{
		Use: "restore FILE|URI", Short: "Give a new master on this machine the state of a backup", Args: cobra.ExactArgs(1),
		Long: "Fills the empty folders master.journal.dir and master.metadata.dir of this machine's configuration, for a new cluster.\n" +
			"Run it for each of master.peers with the same file, then start them all. They wait until all of them are restored.",
		Example: "  forebay admin restore /backup/forebay.backup --config /etc/forebay/forebay.yaml && systemctl start forebay-master",
		RunE: func(cmd *cobra.Command, args []string) error {
			flags, err := settings(set)
			if err != nil {
				return err
			}
			loaded, err := a.load(flags)
			if err != nil {
				return err
			}
			restore := func(backup io.Reader, size int64) error { return restoreBackup(a, backup, size, loaded.Config) }
			if inStore(args[0]) {
				return readFromStore(cmd.Context(), a, args[0], options, restore)
			}
			return readFromFile(args[0], restore)
		},
	}
	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, "`key=value` for the under store of a URI, as for 'fs mount'; may be repeated")
	return cmd
}

// readFromFile is readFromStore for this machine's files.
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
		return localError("restore", file, err)
	}
	return use(f, info.Size())
}

// restore reads a backup once; its checksums are compared before anything counts.
// One that is cut off leaves folders with which a master refuses to start.
func restoreBackup(a *app, backup io.Reader, size int64, cfg *config.Config) error {
	bar := a.newProgress("restore")
	bar.expect(size)
	index, err := node.RestoreMaster(a.h, cfg, bar.reader(bufio.NewReaderSize(backup, 1<<20)))
	bar.end()
	if err != nil {
		return err
	}
	if a.asJSON() {
		return a.printJSON(map[string]any{"master": cfg.Master.ID, "index": index})
	}
	a.printf("master %s has the state at index %d: start it once all of its peers are restored\n", cfg.Master.ID, index)
	return nil
}

// Backups in under stores. The command reaches the store itself, and not through a mount: at a restore there is no cluster.

// inStore tells a URI from the name of a local file.
func inStore(place string) bool { return strings.Contains(place, "://") }

// withObject calls use with the store that a URI leads to, and the object's name in it.
// The store is opened at the folder of the object, with the retries that masters and workers have, and is closed when use returns.
func withObject(ctx context.Context, a *app, op, uri string, options []string, use func(s ufs.Store, name string) error) error {
	shown, at := config.MaskURI(uri), strings.LastIndex(uri, "/")
	if shown != uri { // they would be taken for a part of the name, and be shown with it
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "give credentials with -O, and not in the URI")
	}
	if at < strings.Index(uri, "://")+len("://") || at == len(uri)-1 {
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "name the object, as in s3://bucket/forebay.backup")
	}
	parsed, err := storeOptions(dfs.Path(shown), options)
	if err != nil {
		return err
	}
	s, err := node.OpenStore(ctx, a.h, uri[:at+1], parsed)
	if err != nil {
		return err
	}
	defer s.Close()
	return use(s, uri[at+1:])
}

// backupToStore streams a backup into an object, which is there only when it is whole. Stores cannot create on condition: of two backups that
// run at the same time under one name, the later stays.
func backupToStore(ctx context.Context, a *app, uri string, options []string, write func(io.Writer) error) error {
	return withObject(ctx, a, "back up", uri, options, func(s ufs.Store, name string) error {
		if _, err := s.Stat(ctx, name); err == nil {
			return errBackupExists(uri)
		} else if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
		w, err := s.Create(ctx, name, ufs.CreateOptions{Mode: 0o600}) // it has the mounts' credentials
		if err != nil {
			return err
		}
		defer w.Abort()
		if err = write(w); err == nil {
			_, err = w.Commit(ctx)
		}
		return err
	})
}

// readFromStore calls use with a backup's bytes and their number.
func readFromStore(ctx context.Context, a *app, uri string, options []string, use func(io.Reader, int64) error) error {
	return withObject(ctx, a, "restore", uri, options, func(s ufs.Store, name string) error {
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

// recoverCommand returns the command "admin recover", which operates on the directories of this
// machine's stopped master.
func recoverCommand(a *app) *cobra.Command {
	var set []string
	cmd := &cobra.Command{
		Use: "recover", Short: "Continue from a surviving master after the majority is lost for good", Args: cobra.NoArgs,
		Long: "Makes the stopped master of this machine's configuration the only member of its cluster. Everything in its\n" +
			"journal is kept; changes that only the lost masters had are gone. Workers keep their data. Run it on one\n" +
			"master only, start that master, and then add empty masters with 'forebay admin journal quorum add'.\n" +
			"It refuses if a majority is still available, or if a running master has a more recent journal.",
		Example: "  systemctl stop forebay-master && forebay admin recover --config /etc/forebay/forebay.yaml",
		RunE: func(*cobra.Command, []string) error {
			flags, err := settings(set)
			if err != nil {
				return err
			}
			loaded, err := a.load(flags)
			if err != nil {
				return err
			}
			r, err := node.RecoverMaster(a.h, loaded.Config)
			if err != nil {
				return err
			}
			id := loaded.Config.Master.ID
			if a.asJSON() {
				return a.printJSON(map[string]any{"master": id, "cluster": r.Cluster.ID.String(),
					"generation": r.Cluster.Generation, "index": r.Index, "removed": r.Removed})
			}
			a.printf("master %s is now the only member of cluster %v, with all entries up to %d: start it\n", id, r.Cluster, r.Index)
			if len(r.Removed) > 0 {
				a.printf("removed %s: start each with empty directories, and add it with 'forebay admin journal quorum add'\n",
					strings.Join(r.Removed, ", "))
			}
			return nil
		},
	}
	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	return cmd
}
