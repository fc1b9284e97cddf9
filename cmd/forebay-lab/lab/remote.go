package lab

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/bench/remote"
)

// bareCommand is the name of the hidden command that serves the baseline gRPC stream.
const bareCommand = "bare-stream"

// remoteCommand returns the remote command. The baseline server runs in a separate process, as the
// worker does, so that the comparison is fair.
func remoteCommand() *cobra.Command {
	cfg := remote.Config{}
	var out, profile string
	var mebibytes int64
	cmd := &cobra.Command{
		Use:   "remote",
		Short: "Compare reads from a worker with a bare gRPC stream",
		Long: `Measure how much overhead Forebay adds when a client reads cached data over the network.

The command reads a file from a worker in another process, both with raw gRPC calls and through
the Go client. As a baseline, it reads the same number of bytes from a minimal gRPC server that
sends them from memory.

Compare throughput and CPU time only within one run. In the table, one operation is one read of
the whole file.`,
		Example: `  forebay-lab remote --out results
  forebay-lab remote --mib 256 --runs 9`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			stop, err := startProfile(profile)
			if err != nil {
				return err
			}
			defer func() { _ = stop() }()
			cfg.Bare, cfg.Bytes, cfg.Rec = []string{self, bareCommand}, mebibytes<<20,
				record.New("remote", cmd.ErrOrStderr())
			if err := remote.Run(cmd.Context(), cfg); err != nil {
				return err
			}
			remote.Note(cfg.Rec)
			fmt.Fprint(cmd.OutOrStdout(), cfg.Rec.Table())
			if out == "" {
				return nil
			}
			dir, err := cfg.Rec.Write(out)
			fmt.Fprintln(cmd.ErrOrStderr(), "remote: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().IntVar(&cfg.Runs, "runs", 7, "number of measured runs per benchmark, after one warm-up run")
	cmd.Flags().Int64Var(&mebibytes, "mib", 512, "size of the file in MiB")
	cmd.Flags().StringVar(&profile, "cpuprofile", "", "write a CPU profile of the client to `file`")
	cmd.Flags().StringVar(&out, "out", "", "save the table and raw data in this directory (default: print only)")
	return cmd
}

// bareStreamCommand returns the hidden command that the remote command runs as its baseline server.
func bareStreamCommand() *cobra.Command {
	return &cobra.Command{
		Use: bareCommand, Hidden: true, Short: "Serve chunks from memory (used by the remote command)",
		Example: "  forebay-lab " + bareCommand, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return remote.Serve(cmd.Context(), cmd.OutOrStdout()) },
	}
}
