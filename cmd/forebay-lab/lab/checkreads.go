package lab

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability"
	"github.com/forebay/forebay/linearizability/target"
)

// checkReads holds the flags of check reads.
type checkReads struct {
	cfg      linearizability.Config
	store    string
	minReads int
}

// checkReadsCommand returns the check reads command.
func checkReadsCommand() *cobra.Command {
	var c checkReads
	cmd := &cobra.Command{
		Use:   "reads",
		Short: "Check that reads through FUSE mounts return exactly one version",
		Long: `Test whether a read through a FUSE mount can return anything but one whole version of a file.

The command starts a cluster on --store, with two FUSE mounts of each profile. It reads files there
with read and mmap, while the Go client, FUSE mounts and a direct writer replace them with other
lengths. With the general profile, an open must also see each write that Forebay acknowledged
before it. A read that fails is counted, but is not a violation.

Meanwhile it kills masters, workers and FUSE daemons, and partitions them from each other and from
the store. The run fails if no fault took place.

Exit codes: 0 no violation, 2 violation, 1 any other failure.`,
		Example: `  forebay-lab check reads --store /tmp/store
  forebay-lab check reads --store 's3://bucket?endpoint=http://minio:9000' --forebay ./forebay`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}

	flags := cmd.Flags()
	binaryFlag(cmd, &c.cfg.Binary)
	faultFlags(cmd, &c.cfg)
	flags.StringVar(&c.store, "store", "", "the under store, as an S3 or path `target` of check run")
	flags.DurationVar(&c.cfg.Duration, "duration", time.Minute, "minimum length of the run")
	flags.IntVar(&c.minReads, "min-reads", 100_000,
		"continue for up to five more minutes until this many reads have succeeded")
	flags.Uint64Var(&c.cfg.Seed, "seed", 0,
		"random seed for faults, lengths and operations (default: the current time)")
	flags.StringVar(&c.cfg.LogDir, "out", "check-results", "directory for the logs of the cluster and the mounts")
	return cmd
}

func (c *checkReads) run(cmd *cobra.Command) error {
	if c.store == "" {
		return errors.New("check reads: --store is required")
	}
	if c.cfg.Masters < 1 {
		return errors.New("check reads: want at least one master")
	}

	store, err := target.Open(cmd.Context(), c.store, 1)
	if err != nil {
		return err
	}
	defer store.Close()

	c.cfg.LabBinary, err = os.Executable()
	if err != nil {
		return err
	}

	if err := os.MkdirAll(c.cfg.LogDir, 0o755); err != nil {
		return err
	}

	c.cfg.Seed = cmp.Or(c.cfg.Seed, uint64(time.Now().UnixNano()))
	fmt.Fprintf(cmd.ErrOrStderr(), "check: seed %d, logs in %s\n", c.cfg.Seed, c.cfg.LogDir)
	result, err := linearizability.RunMountReads(cmd.Context(), c.cfg, store, c.minReads)
	if result == nil {
		return err
	}

	printReads(cmd.OutOrStdout(), result)
	if n := result.Violations; n > 0 {
		return errors.Join(&verdictError{codeViolation, fmt.Sprintf("check: %d reads returned wrong contents", n)}, err)
	}
	return err
}

func printReads(to io.Writer, r *linearizability.ReadsResult) {
	if len(r.Faults) > 0 {
		table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
		fmt.Fprintln(table, "fault\tinjected\taffected\treads meanwhile")
		for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
			c := r.Faults[kind]
			fmt.Fprintf(table, "%s\t%d\t%d\t%d\n", kind, c.Injected, c.Affected, c.Reads)
		}
		_ = table.Flush() // Errors of the terminal are ignored.
		fmt.Fprintln(to)
	}
	fmt.Fprint(to, r.Text)
}

// checkReadersCommand returns the hidden command with which check reads starts its readers.
func checkReadersCommand() *cobra.Command {
	return &cobra.Command{
		Use: linearizability.ReadersCommand, Short: "Run the readers of check reads", Hidden: true, Args: cobra.NoArgs,
		Example: "  forebay-lab check readers < readers.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return linearizability.RunReaders(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout())
		},
	}
}
