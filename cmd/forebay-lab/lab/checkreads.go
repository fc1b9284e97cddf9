package lab

import (
	"cmp"
	"errors"
	"fmt"
	"os"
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

Exit codes: 0 no violation, 2 violation, 1 any other failure.`,
		Example: `  forebay-lab check reads --store /tmp/store
  forebay-lab check reads --store 's3://bucket?endpoint=http://minio:9000' --forebay ./forebay`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}

	flags := cmd.Flags()
	binaryFlag(cmd, &c.cfg.Binary)
	flags.StringVar(&c.store, "store", "", "the under store, as an S3 or path `target` of check run")
	flags.DurationVar(&c.cfg.Duration, "duration", time.Minute, "minimum length of the run")
	flags.IntVar(&c.minReads, "min-reads", 100_000,
		"continue for up to five more minutes until this many reads have succeeded")
	flags.Uint64Var(&c.cfg.Seed, "seed", 0, "random seed for lengths and operations (default: the current time)")
	flags.StringVar(&c.cfg.LogDir, "out", "check-results", "directory for the logs of the cluster and the mounts")
	return cmd
}

func (c *checkReads) run(cmd *cobra.Command) error {
	if c.store == "" {
		return errors.New("check reads: --store is required")
	}

	store, err := target.Open(cmd.Context(), c.store, 1)
	if err != nil {
		return err
	}
	defer store.Close()

	if err := os.MkdirAll(c.cfg.LogDir, 0o755); err != nil {
		return err
	}

	c.cfg.Seed = cmp.Or(c.cfg.Seed, uint64(time.Now().UnixNano()))
	fmt.Fprintf(cmd.ErrOrStderr(), "check: seed %d, logs in %s\n", c.cfg.Seed, c.cfg.LogDir)
	report, err := linearizability.RunMountReads(cmd.Context(), c.cfg, store, c.minReads)
	if report == nil {
		return err
	}

	err = errors.Join(err, report.Print(cmd.OutOrStdout()))
	if n := report.Violations(); n > 0 {
		return errors.Join(&verdictError{codeViolation, fmt.Sprintf("check: %d reads returned wrong contents", n)}, err)
	}
	return err
}
