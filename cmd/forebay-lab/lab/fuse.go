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

// fuseCommand returns the fuse command. A peer is a directory where the user has already mounted
// another file system; the command copies the data set into it.
func fuseCommand() *cobra.Command {
	cfg := fuse.Config{}
	var out string
	var peers, pids, only []string
	cmd := &cobra.Command{
		Use:   "fuse",
		Short: "Benchmark the FUSE mount against the local disk and other file systems",
		Long: `Measure how fast Forebay's FUSE mount is compared with the local disk and other file systems.

The command starts a cluster and mounts it with the general (read-write) profile and with the
dataset (read-only) profile. It reads small and large files, and lists, creates, renames and
removes files. It runs the same operations on the local disk, on go-fuse's loopback file system
(a minimal FUSE daemon), and optionally on an rclone mount and any directory given with --peer.

The most stable result is the CPU time per operation, which includes this process and the daemons
of the file system under test. The command needs permission to mount FUSE file systems.`,
		Example: `  forebay-lab fuse --rclone .bin/rclone --out results
  forebay-lab fuse --files 20000 --entries 1000000 --peer other=/mnt/other --peer-pid other=4711
  forebay-lab fuse --files 200000 --kib 32 --only small --exclude loopback`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Runs < 1 || cfg.Files < 1 {
				return fmt.Errorf("fuse: --runs %d, --files %d: want at least 1 of each", cfg.Runs, cfg.Files)
			}
			if cfg.KiB < 1 || cfg.KiB > 1024 {
				return fmt.Errorf("fuse: --kib %d: want 1 to 1024", cfg.KiB)
			}
			if cfg.MetadataFiles < 1 || cfg.Entries < 0 || !slices.Contains([]int{1, 3, 5}, cfg.Masters) {
				return fmt.Errorf("fuse: --metadata-files %d, --entries %d, --masters %d: want at least 1 file, at "+
					"least 0 entries, and 1, 3 or 5 masters", cfg.MetadataFiles, cfg.Entries, cfg.Masters)
			}
			for _, part := range only {
				if cfg.Only = append(cfg.Only, fuse.Part(part)); !slices.Contains(fuse.Parts, fuse.Part(part)) {
					return fmt.Errorf("fuse: --only %q: want any of %v", part, fuse.Parts)
				}
			}
			for _, name := range cfg.Exclude {
				if !slices.Contains(fuse.Daemons, name) {
					return fmt.Errorf("fuse: --exclude %q: want any of %q", name, fuse.Daemons)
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
	cmd.Flags().StringVar(&out, "out", "", "save the table and raw data in this directory (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "number of measured runs per benchmark, after one warm-up run")
	cmd.Flags().IntVar(&cfg.Files, "files", 1000, "number of small files in the data set")
	cmd.Flags().IntVar(&cfg.KiB, "kib", 100,
		"size of a small file in KiB; memory holds up to three copies of a warm data set")
	cmd.Flags().StringSliceVar(&only, "only", nil, fmt.Sprintf("run only these `groups` of benchmarks: %v", fuse.Parts))
	cmd.Flags().StringSliceVar(&cfg.Exclude, "exclude", nil,
		fmt.Sprintf("skip the FUSE mounts with these `names`: %q", fuse.Daemons))
	cmd.Flags().StringArrayVar(&peers, "peer", nil,
		"also measure another mounted file system, given as `NAME=PATH`; the data set is copied into it")
	cmd.Flags().StringArrayVar(&pids, "peer-pid", nil,
		"count a daemon's CPU time toward the --peer of that name, given as `NAME=PID` (repeatable)")
	cmd.Flags().IntVar(&cfg.Masters, "masters", 3, "number of masters")
	cmd.Flags().IntVar(&cfg.MetadataFiles, "metadata-files", 300,
		"number of files to create, rename and remove in the metadata benchmarks")
	cmd.Flags().IntVar(&cfg.Entries, "entries", 50_000,
		"number of entries in the directory of the listing benchmark; 0 skips that benchmark")
	cmd.Flags().StringVar(&cfg.Rclone, "rclone", "", "also measure a mount by this rclone `binary` (needs fusermount3)")
	return cmd
}

// parsePeers converts the values of --peer and --peer-pid into a list of additional file systems to
// measure.
func parsePeers(peers, pids []string) (all []fuse.Target, err error) {
	for _, peer := range peers {
		name, path, ok := strings.Cut(peer, "=")
		if !ok || name == "" || !filepath.IsAbs(path) {
			return nil, fmt.Errorf("fuse: --peer %q: want NAME=/ABSOLUTE/PATH", peer)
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

// loopbackCommand returns a hidden command that the fuse command runs, so that the loopback
// daemon's CPU time can be measured separately.
func loopbackCommand() *cobra.Command {
	return &cobra.Command{
		Use: "loopback DIR MOUNTPOINT", Hidden: true,
		Short:   "Mount go-fuse's loopback file system (used by the fuse command)",
		Example: "  forebay-lab loopback /data /mnt", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error { return fuse.Loopback(cmd.Context(), args[0], args[1]) },
	}
}
