package cli

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// backupCommand saves what the masters know. Files' contents are not in it: those lie in the under stores.
func (a *app) backupCommand() *cobra.Command {
	anyMaster := false
	var options []string
	cmd := &cobra.Command{
		Use: "backup FILE|URI", Short: "Save the masters' state to a file, or to an under store", Args: cobra.ExactArgs(1),
		Long: "Saves the namespace, mounts and attributes as they are at this moment, while the cluster goes on. Contents that only\n" +
			"workers have are not in it. 'forebay admin restore' founds a new cluster from the file.",
		Example: "  forebay admin backup /backup/forebay-$(date +%F).backup\n" +
			"  forebay admin backup s3://bucket/forebay-$(date +%F).backup -O access_key=K -O secret_key=S",
		RunE: func(cmd *cobra.Command, args []string) error {
			last, err := a.backup(cmd.Context(), args[0], options, anyMaster)
			if err != nil {
				return err
			}
			target := args[0]
			if a.asJSON() {
				return a.printJSON(map[string]any{"file": target, "index": last.Index, "bytes": last.TotalBytes})
			}
			a.printf("%s: the state at index %d, %d bytes\n", target, last.Index, last.TotalBytes)
			return nil
		},
	}
	cmd.Flags().BoolVar(&anyMaster, "any", false, "take it from the first master that answers, though it may be behind: for when no leader can be elected")
	cmd.Flags().StringArrayVarP(&options, "option", "O", nil, "`key=value` for the under store of a URI, as for 'fs mount'; may be repeated")
	return cmd
}

// backup writes a temporary file beside the target, which gets its name when it is whole and on the disk.
// Whatever ends it before that leaves no file, so that each backup with a name is one that can be restored.
func (a *app) backup(ctx context.Context, target string, options []string, anyMaster bool) (*pb.BackupChunk, error) {
	const op = "back up"
	if inStore(target) {
		return a.backupToStore(ctx, target, options, anyMaster)
	}
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) {
		return nil, errBackupExists(target)
	}
	part, err := os.CreateTemp(filepath.Dir(target), ".forebay-*.part")
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, op, target, "%v", err)
	}
	defer func() {
		_ = part.Close()
		_ = os.Remove(part.Name()) // it is gone after a success
	}()
	last, err := a.receiveBackup(ctx, part, anyMaster)
	if err != nil {
		return nil, err
	}
	if err := keep(part, target); err != nil {
		return nil, localError(op, target, err)
	}
	return last, nil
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

// receiveBackup asks master after master until one of them sends a backup, and returns its last piece. Another one is asked only
// while nothing was written.
// What was written stays written: the state of a second master may be another one, and its pieces would not fit to those
// of the first.
func (a *app) receiveBackup(ctx context.Context, to io.Writer, anyMaster bool) (last *pb.BackupChunk, err error) {
	err = a.withMasters(func(doors []masterDoor) error {
		var failed error // what a leader says counts more than that the others do not lead
		for _, m := range doors {
			var written int64
			var err error
			last, written, err = a.backupFrom(ctx, m, to, anyMaster)
			if err == nil || written > 0 {
				return err
			}
			if failed == nil || dfs.IsKind(failed, dfs.NotLeader) {
				failed = err
			}
		}
		return withHint(failed)
	})
	return last, err
}

// backupFrom copies one master's backup, which must be as long as it says.
// The length is what tells a whole stream from one whose master ended in good order, but early.
func (a *app) backupFrom(ctx context.Context, m masterDoor, to io.Writer, anyMaster bool) (last *pb.BackupChunk, written int64, err error) {
	const op = "back up"
	ctx, cancel := a.h.WithCancel(ctx)
	defer cancel() // ends the stream after a failure of ours
	stream, err := m.admin.Backup(ctx, &pb.BackupRequest{Any: anyMaster})
	if err != nil {
		return nil, 0, dfs.Wrap(rpc.FromStatus(err), op, m.address)
	}
	bar := a.newProgress("backup")
	defer bar.end()
	for {
		chunk, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && last != nil && written == last.TotalBytes:
			return last, written, nil
		case errors.Is(err, io.EOF):
			return nil, written, dfs.Errorf(dfs.Unavailable, op, m.address, "the master ended after %d bytes: try again", written)
		case err != nil:
			return nil, written, dfs.Wrap(rpc.FromStatus(err), op, m.address)
		}
		if last == nil {
			bar.expect(chunk.TotalBytes)
		}
		last = chunk
		n, err := to.Write(chunk.Data)
		written += int64(n)
		bar.moved(n)
		if err != nil {
			return nil, written, dfs.Errorf(dfs.Unavailable, op, "", "%v", err)
		}
	}
}

// restoreCommand works on this machine's folders alone, before the master's first start.
func (a *app) restoreCommand() *cobra.Command {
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
			restore := func(backup io.Reader, size int64) error { return a.restore(backup, size, loaded.Config) }
			if inStore(args[0]) {
				return a.readFromStore(cmd.Context(), args[0], options, restore)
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
func (a *app) restore(backup io.Reader, size int64, cfg *config.Config) error {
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
