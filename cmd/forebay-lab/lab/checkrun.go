package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/target"
)

// simulatedThinkTime is the default delay between a simulated client's operations. Without it,
// simulating a minute would take far too long.
const simulatedThinkTime = 5 * time.Millisecond

const checkRunHelp = `Test whether Forebay stays linearizable under faults: every operation must appear to take
effect at a single instant between its start and its end.

The command runs clients, injects faults, and records every operation with its start time, end time
and result. It saves this record, called the history, and then checks it.

By default it starts masters and tests their namespace. The less obvious faults are: pause (SIGSTOP,
then SIGCONT), stall (a pause while responses from other masters are in flight), deaf (a master
cannot receive), mute (it cannot send) and slow (traffic between masters is delayed).

With --target, it starts nothing and tests the contents of files in your own system. It works only
in a scratch directory, which it creates and removes. All targets must lead to the same directory:

  forebay://HOST:PORT,.../DIRECTORY   a cluster; options write-type=TYPE and metadata-cache
  s3://BUCKET/PREFIX                  any S3 server; options endpoint=URL, profile=NAME and multipart
  PATH                                a FUSE mount, or any other directory

Options follow a "?" and are separated by "&". Every target also has name=NAME, write-only and
read-only=WORKLOAD,... Credentials come from the FOREBAY_* variables, or as for the AWS CLI.

With --store, it starts two clusters that share a bucket or directory, and tests the contents of
files through their Go clients, gateways and FUSE mounts, and directly in the store. It kills
and partitions their processes, and holds or loses their writes to a bucket with an http endpoint.

` + historyPartsHelp

// checkRun holds the flags of check run.
type checkRun struct {
	checkFlags
	cfg       linearizability.Config
	simulated bool
	targets   []string
	store     string
	deletes   string

	opened []*target.Target
}

// checkRunCommand returns the check run command.
func checkRunCommand() *cobra.Command {
	var c checkRun
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run clients under faults and check that the results are linearizable",
		Long:  checkRunHelp,
		Example: `  forebay-lab check run
  forebay-lab check run --masters 5 --duration 10m --seed 7 --out /tmp/check
  forebay-lab check run --faults pause,stall --duration 5m
  forebay-lab check run --simulated --seed 7    # deterministic, in virtual time

  # Are this server's conditional writes atomic?
  forebay-lab check run --target 's3://bucket?endpoint=http://minio:9000'

  # Your own cluster and its FUSE mount, under your own faults
  forebay-lab check run --target forebay://m1:19998/data --target '/mnt/forebay/data?write-only' \
    --fault-command 'ssh m1 systemctl restart forebay-master'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}

	cfg := &c.cfg
	flags := cmd.Flags()
	binaryFlag(cmd, &cfg.Binary)
	c.flags(cmd)
	flags.StringVar(&c.out, "out", "check-results",
		"directory for the history, junit.xml, and visualizations and timelines of violations")
	faultFlags(cmd, cfg)
	flags.IntVar(&cfg.Groups, "groups", 4, "number of client groups; the clients of a group all work on the same part")
	flags.IntVar(&cfg.Clients, "clients", 4, "number of clients per group; raised to the number of targets")
	flags.DurationVar(&cfg.Duration, "duration", time.Minute, "length of the run")
	flags.DurationVar(&cfg.ThinkTime, "think-time", 0,
		"delay between two operations of one client (default: 0; with --simulated: "+simulatedThinkTime.String()+")")
	flags.Uint64Var(&cfg.Seed, "seed", 0, "random seed for faults and operations (default: the current time)")
	flags.BoolVar(&c.simulated, "simulated", false,
		"run the masters and clients in the simulator, with the faults that it supports")
	flags.IntVar(&c.minOperations, "min-operations", 0, "fail if the history has fewer operations than this")

	flags.StringArrayVar(&c.targets, "target", nil, "test file contents through this `target`; may be repeated")
	flags.StringVar(&c.store, "store", "", "test file contents with two new clusters on this S3 or path `target`")
	flags.StringSliceVar(&cfg.Workloads, "workloads", nil,
		"workloads on file contents: "+strings.Join(load.Workloads(), ",")+" (default: all)")
	flags.StringVar(&c.deletes, "deletes", "atomic",
		"how a shared store deletes the source of a rename: atomic, or after a copy, conditional or unconditional")
	flags.BoolVar(&cfg.LenientIfMatch, "lenient-if-match", false,
		"the store lets If-Match pass if the object is absent, as MinIO does")

	cmd.MarkFlagsMutuallyExclusive("target", "store", "simulated")
	cmd.MarkFlagsMutuallyExclusive("target", "faults")
	cmd.MarkFlagsMutuallyExclusive("target", "masters")
	return cmd
}

// faultFlags adds the flags that check run and check reads share.
func faultFlags(cmd *cobra.Command, cfg *linearizability.Config) {
	flags := cmd.Flags()
	flags.IntVar(&cfg.Masters, "masters", 3, "number of masters")
	flags.BoolVar(&cfg.NoFaults, "no-faults", false, "inject no faults")
	flags.StringSliceVar(&cfg.Faults, "faults", nil,
		"faults to inject, as listed in docs/reference/linearizability.md (default: all that apply)")
	flags.StringVar(&cfg.FaultCommand, "fault-command", "",
		"shell `command` that injects one fault and heals it; runs repeatedly, and needs a check of file contents")
	cmd.MarkFlagsMutuallyExclusive("no-faults", "fault-command")
}

// run records a history and checks it. It does so even if the run failed, because a cluster that
// did not recover may have returned wrong results earlier. It skips the check if the run was
// interrupted.
func (c *checkRun) run(cmd *cobra.Command) error {
	defer func() {
		for _, t := range c.opened {
			_ = t.Close() // No operation is in flight.
		}
	}()

	// Reject bad flags before overwriting an earlier history file.
	record, err := c.prepare(cmd)
	if err != nil {
		return fmt.Errorf("check run: %w", err)
	}

	path := filepath.Join(c.out, "history.jsonl")
	fmt.Fprintf(cmd.ErrOrStderr(), "check: seed %d, history in %s\n", c.cfg.Seed, path)
	if err := os.MkdirAll(c.out, 0o755); err != nil {
		return err
	}

	f, err := os.Create(path)
	if err != nil {
		return err
	}

	runErr := errors.Join(record(cmd.Context(), c.cfg, f), f.Close())
	if cmd.Context().Err() != nil {
		return runErr
	}
	return errors.Join(c.checkHistory(cmd, path, runErr), runErr)
}

// recordFunc performs a run and writes its history.
type recordFunc func(context.Context, linearizability.Config, io.Writer) error

// prepare validates the flags, completes c.cfg, and returns the kind of run that they select.
func (c *checkRun) prepare(cmd *cobra.Command) (recordFunc, error) {
	cfg := &c.cfg
	if cfg.Duration < 2*time.Second || cfg.Groups < 1 || cfg.Clients < 1 || cfg.Masters < 1 {
		return nil, errors.New("want a duration of at least 2s, and at least one master, one group and one client")
	}
	if cfg.Seed == 0 {
		cfg.Seed = uint64(time.Now().UnixNano())
	}

	c.needsFault = !cfg.NoFaults && (len(cfg.Faults) > 0 || cfg.FaultCommand != "" || c.store != "")
	if cmd.Flags().Changed("target") || cmd.Flags().Changed("store") {
		return c.prepareContents(cmd.Context())
	}

	for _, name := range []string{"workloads", "deletes", "lenient-if-match", "fault-command"} {
		if cmd.Flags().Changed(name) {
			return nil, fmt.Errorf("--%s needs --target or --store", name)
		}
	}

	if c.simulated {
		cfg.ThinkTime = cmp.Or(cfg.ThinkTime, simulatedThinkTime)
		_, err := linearizability.SimulatedSchedule(*cfg)
		return linearizability.Simulate, err
	}

	// Run the masters from this binary (see masterCommand), which can simulate power loss. Killing
	// a plain master would lose nothing that reached the page cache.
	var err error
	cfg.LabBinary, err = os.Executable()
	if err != nil {
		return nil, err
	}

	_, err = linearizability.Schedule(*cfg)
	return linearizability.Run, err
}

// prepareContents is the part of prepare for --target and --store.
func (c *checkRun) prepareContents(ctx context.Context) (recordFunc, error) {
	switch c.deletes {
	case "atomic":
		c.cfg.Delete = history.DeleteAtomic
	case history.DeleteConditional, history.DeleteUnconditional:
		c.cfg.Delete = c.deletes
	default:
		return nil, fmt.Errorf("--deletes is %q: want atomic, conditional or unconditional", c.deletes)
	}

	if err := load.CheckWorkloads(c.cfg.Workloads); err != nil {
		return nil, err
	}

	if len(c.targets) > 0 {
		return func(ctx context.Context, cfg linearizability.Config, out io.Writer) error {
			return linearizability.RunTargets(ctx, cfg, c.opened, out)
		}, c.open(ctx, c.targets...)
	}

	c.cfg.LogDir = c.out
	if err := c.open(ctx, c.store); err != nil {
		return nil, err
	}
	return func(ctx context.Context, cfg linearizability.Config, out io.Writer) error {
		return linearizability.RunStore(ctx, cfg, c.opened[0], out)
	}, linearizability.CheckFaults(c.cfg, linearizability.StoreFaults(c.opened[0]))
}

// open opens targets and adds them to c.opened.
func (c *checkRun) open(ctx context.Context, specs ...string) error {
	for i, spec := range specs {
		t, err := target.Open(ctx, spec, i+1)
		if err != nil {
			return err
		}

		c.opened = append(c.opened, t)
		if err := load.CheckWorkloads(t.ReadOnlyIn); err != nil {
			return fmt.Errorf("target %q: %w", spec, err)
		}
	}

	if !slices.ContainsFunc(c.opened, func(t *target.Target) bool { return !t.WriteOnly }) && len(c.targets) > 0 {
		return errors.New("all targets are write-only, so nothing would be checked: add one that reads")
	}
	return nil
}
