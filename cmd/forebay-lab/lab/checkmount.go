package lab

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability/mountcheck"
	"github.com/forebay/forebay/linearizability/target"
)

// checkMount holds the flags of check mount.
type checkMount struct {
	cfg    mountcheck.Config
	expect string
	asJSON bool
}

// checkMountCommand returns the check mount command.
func checkMountCommand() *cobra.Command {
	var c checkMount
	cmd := &cobra.Command{
		Use:   "mount DIR1 DIR2",
		Short: "Find out what two mounts of one store guarantee",
		Long: `Find out what programs can rely on when they share files through two mounts of any file system.

DIR1 and DIR2, which the report calls A and B, must lead to the same directory of one store. DIR1
must be writable. Either may be s3://BUCKET/PREFIX?endpoint=URL, for a program that uses the bucket
directly. The command works in a new directory named forebay-check-*, keeps less than 64 MiB there,
and removes it, also after Ctrl-C. Both mounts write and read in these tests:

` + mountcheck.DescribeTests() + `
Each kind of anomaly is counted, and shown with the operations that prove it:

  stale read      a mount shows the state before a change that had completed
  torn read       a read returns a content that the file never had
  lost write      a change succeeded, but neither mount shows it after --wait
  vanished file   a mount misses a file that it has shown, and that was not removed
  two winners     an exclusive create, a mkdir or a lock succeeds through both mounts

The verdict is the strongest model that the run did not refute:

  linearizable        no anomaly
  close-to-open       no anomaly in the tests of closed files
  bounded staleness   only stale reads there; the report gives the longest delay
  no bound found      a change was not visible within --wait, but may appear later
  no model holds      a closed file was torn or vanished, or a file's only writer lost a write

A test is "unsupported" if the mounts refuse its operation, and has "too few operations" if they
were too slow, hung or kept failing. A call that fails is never an anomaly.

Exit codes: 0 the model of --expect holds, 2 it is violated, 3 a test that it needs is unsupported
or has too few operations, 1 any other failure. Every model must also pass the tests of atomic
operations, so --skip those that your system does not offer.`,
		Example: `  forebay-lab check mount /mnt/a /mnt/b
  forebay-lab check mount /mnt/a /mnt/b --expect close-to-open --json
  forebay-lab check mount /mnt/a /mnt/b --expect close-to-open --skip mkdir,flock,fcntl
  forebay-lab check mount /mnt/bucket 's3://bucket?endpoint=http://minio:9000'`,
		Args: cobra.ExactArgs(2),
		RunE: c.run,
	}

	flags := cmd.Flags()
	flags.DurationVar(&c.cfg.Duration, "duration", 15*time.Second,
		"time during which the tests make changes; up to four times as long on slow mounts")
	flags.DurationVar(&c.cfg.Wait, "wait", 30*time.Second, "time that a change may take to become visible")
	flags.DurationVar(&c.cfg.Timeout, "timeout", 20*time.Second, "time limit for one system call")
	flags.StringSliceVar(&c.cfg.Skip, "skip", nil, "`tests` to leave out, separated by commas")
	flags.StringVar(&c.expect, "expect", string(mountcheck.Linearizable),
		"the `model` that decides the exit code: linearizable, close-to-open, or a bound on staleness such as 5s")
	flags.BoolVar(&c.asJSON, "json", false, "print the report as JSON")
	return cmd
}

func (c *checkMount) run(cmd *cobra.Command, args []string) error {
	expected, err := mountcheck.ParseExpectation(c.expect)
	if err != nil {
		return fmt.Errorf("check mount: --expect: %w", err)
	}
	if expected.MaxDelay > 0 && expected.MaxDelay >= c.cfg.Wait {
		return fmt.Errorf("check mount: --wait must be longer than the %v of --expect", expected.MaxDelay)
	}

	var mounts [2]mountcheck.Mount
	for i, arg := range args {
		mounts[i], err = openMount(cmd.Context(), arg)
		if err != nil {
			return fmt.Errorf("check mount: %w", err)
		}
	}

	c.cfg.Progress = cmd.ErrOrStderr()
	report, err := mountcheck.Run(cmd.Context(), mounts[0], mounts[1], c.cfg)
	if err != nil {
		err = fmt.Errorf("check mount: %w", err)
	}
	if report == nil {
		return err
	}

	if c.asJSON {
		err = errors.Join(err, writeJSON(cmd.OutOrStdout(), report))
	} else {
		fmt.Fprintf(cmd.OutOrStdout(), "A is %s\nB is %s\n\n%v", args[0], args[1], report)
	}
	return errors.Join(compareMounts(report, expected), err)
}

// openMount returns the mount that an argument names. It does not touch a path, which may hang.
func openMount(ctx context.Context, arg string) (mountcheck.Mount, error) {
	if !strings.HasPrefix(arg, "s3://") {
		if arg == "" || strings.Contains(arg, "://") {
			return nil, fmt.Errorf("%q: want a directory or s3://BUCKET/PREFIX", arg)
		}
		return mountcheck.Dir(arg), nil
	}

	t, err := target.Open(ctx, arg, 1)
	if err != nil {
		return nil, err
	}
	return mountcheck.Bucket{Objects: t.Files.(*target.Bucket)}, nil
}

// compareMounts returns an error with an exit code unless the report confirms the expectation.
func compareMounts(report *mountcheck.Report, expected mountcheck.Expectation) error {
	violated, undecided := report.Compare(expected)
	switch {
	case len(violated) > 0:
		return &verdictError{codeViolation, fmt.Sprintf("check: expected %v, but these tests found anomalies: %s",
			expected, strings.Join(violated, ", "))}
	case len(undecided) > 0:
		return &verdictError{codeUndecided, "check: undecided, because these tests could not be judged: " +
			strings.Join(undecided, ", ") + "; see their errors, raise --duration if they have none, or --skip them"}
	}
	return nil
}
