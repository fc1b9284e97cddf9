package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/fuse"
	"github.com/forebay/forebay/bench/record"
)

// fuseCommand compares mounts with the local disk.
// A peer is a folder that is mounted already: what it takes to run other file systems is not this command's to know. The
// data set is written to it, and read there as everywhere else.
func fuseCommand() *cobra.Command {
	cfg := fuse.Config{}
	var out string
	var peers, pids, only []string
	cmd := &cobra.Command{
		Use:   "fuse",
		Short: "measure the mount beside the local disk and other file systems",
		Long: `Reads small and large files, lists, creates, renames and removes through a mount of a cluster of its own, in both profiles, beside the same on
the local disk, go-fuse's loopback, rclone, and in any other mounted folder. Compare the CPU time of an operation: it is summed over this process
and the daemons of what is measured. The machine must let this process mount.`,
		Example: `  forebay-lab fuse --rclone .bin/rclone --out results
  forebay-lab fuse --files 20000 --entries 1000000 --peer other=/mnt/other --peer-pid other=4711
  forebay-lab fuse --files 200000 --kib 32 --only small --without loopback`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Runs < 1 || cfg.Files < 1 {
				return fmt.Errorf("fuse: %d runs of %d files measure nothing: want at least 1 of each", cfg.Runs, cfg.Files)
			}
			if cfg.KiB < 1 || cfg.KiB > 1024 {
				return fmt.Errorf("fuse: files of %d KiB: want 1 to 1024", cfg.KiB)
			}
			if cfg.Names < 1 || cfg.Entries < 0 || !slices.Contains([]int{1, 3, 5}, cfg.Masters) {
				return fmt.Errorf("fuse: %d names, %d entries, %d masters: want at least 1, at least 0, and 1, 3 or 5", cfg.Names, cfg.Entries, cfg.Masters)
			}
			for _, part := range only {
				if cfg.Only = append(cfg.Only, fuse.Part(part)); !slices.Contains(fuse.Parts, fuse.Part(part)) {
					return fmt.Errorf("fuse: --only %q: want some of %v", part, fuse.Parts)
				}
			}
			for _, name := range cfg.Without {
				if !slices.Contains(fuse.Daemons, name) {
					return fmt.Errorf("fuse: --without %q: want some of %q", name, fuse.Daemons)
				}
			}
			self, err := os.Executable()
			if err != nil {
				return err
			}
			cfg.Loopback = []string{self, "loopback"}
			if cfg.Peers, err = parsePeers(peers, pids); err != nil {
				return err
			}
			cfg.Rec = record.New("fuse", cmd.ErrOrStderr())
			if err := fuse.Run(cmd.Context(), cfg); err != nil {
				return err
			}
			fmt.Fprint(cmd.OutOrStdout(), cfg.Rec.Table())
			if out == "" {
				return nil
			}
			dir, err := cfg.Rec.Write(out)
			fmt.Fprintln(cmd.ErrOrStderr(), "fuse: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().StringVar(&out, "out", "", "folder to write the manifest, raw data and table into (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "counted runs of each measurement, after one to warm up")
	cmd.Flags().IntVar(&cfg.Files, "files", 1000, "small files in the data set")
	cmd.Flags().IntVar(&cfg.KiB, "kib", 100, "size of each: a warm data set is in the machine's memory up to three times")
	cmd.Flags().StringSliceVar(&only, "only", nil, fmt.Sprintf("measure these `parts` alone, of %v", fuse.Parts))
	cmd.Flags().StringSliceVar(&cfg.Without, "without", nil, fmt.Sprintf("leave out these `targets`, of %q", fuse.Daemons))
	cmd.Flags().StringArrayVar(&peers, "peer", nil, "measure `NAME=PATH` as well: a mounted folder, which gets a copy of the data set")
	cmd.Flags().StringArrayVar(&pids, "peer-pid", nil, "count the CPU time of a process for a peer: `NAME=PID`, once for each of its daemons")
	cmd.Flags().IntVar(&cfg.Masters, "masters", 3, "of the cluster")
	cmd.Flags().IntVar(&cfg.Names, "names", 300, "files that each storm creates, renames or removes")
	cmd.Flags().IntVar(&cfg.Entries, "entries", 50_000, "of the huge directory; 0: none")
	cmd.Flags().StringVar(&cfg.Rclone, "rclone", "", "measure a mount by this `program` as well; it needs fusermount3")
	return cmd
}

// parsePeers makes targets of the values of --peer and --peer-pid.
func parsePeers(peers, pids []string) (all []fuse.Target, err error) {
	for _, peer := range peers {
		name, path, ok := strings.Cut(peer, "=")
		if !ok || name == "" || !filepath.IsAbs(path) {
			return nil, fmt.Errorf("fuse: --peer %q: want NAME=/MOUNTED/FOLDER", peer)
		}
		all = append(all, fuse.Target{Name: name, Dir: path})
	}
	for _, daemon := range pids {
		name, number, _ := strings.Cut(daemon, "=")
		pid, err := strconv.Atoi(number)
		i := slices.IndexFunc(all, func(t fuse.Target) bool { return t.Name == name })
		if err != nil || pid < 1 || i < 0 {
			return nil, fmt.Errorf("fuse: --peer-pid %q: want NAME=PID, with the name of a --peer", daemon)
		}
		all[i].Daemons = append(all[i].Daemons, pid)
	}
	return all, nil
}

// loopbackCommand is for fuseCommand alone: a daemon needs a process of its own for its CPU time to be told apart.
func loopbackCommand() *cobra.Command {
	return &cobra.Command{
		Use: "loopback FOLDER POINT", Hidden: true, Short: "mount go-fuse's loopback, for the fuse command", Example: "  forebay-lab loopback /data /mnt", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error { return fuse.Loopback(cmd.Context(), args[0], args[1]) },
	}
}
