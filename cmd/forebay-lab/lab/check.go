package lab

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability"
	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/nemesis"
)

// Exit codes of the check commands. Any other failure exits with 1.
const (
	codeViolation = 2
	codeUndecided = 3
)

// simulatedThinkTime is the default delay between a simulated client's operations. Without it,
// simulating a minute would take far too long.
const simulatedThinkTime = 5 * time.Millisecond

// verdictError reports a history that is not linearizable or could not be decided, or a benchmark
// that got worse. It carries the exit code so that ExitCode can find it among joined errors.
type verdictError struct {
	code int
	text string
}

// Error implements error.
func (e *verdictError) Error() string { return e.text }

// ExitCode returns the process exit code for err. If err contains a linearizability violation or an
// undecided check, that determines the code, even if other errors are joined with it.
func ExitCode(err error) int {
	var v *verdictError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &v):
		return v.code
	}
	return 1
}

// checkFlags holds the flags that check run, check verify and check report share. A history is
// checked in independent parts, one for each directory tree or key that clients worked on. timeout
// applies to each part, so the whole check can take much longer. jobs is the number of parts that
// are checked at once; memory use grows with it.
type checkFlags struct {
	timeout time.Duration
	jobs    int
	witness bool
	asJSON  bool
	out     string
}

// historyPartsHelp ends the help text of each check subcommand.
const historyPartsHelp = `A history consists of independent parts, which are checked separately. The report calls a
part a "tree" if it holds the operations on one directory tree. It calls a part a "key" if it holds
the reads and writes of one directory's extended attributes, which the test uses as registers.

Exit codes: 0 linearizable, 2 violation, 3 undecided within --timeout, 1 any other failure.`

// checkCommand returns the check command group. Recording and checking are separate so that a
// history can be checked again with a longer timeout or a changed checker.
func checkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check that a cluster is linearizable under faults",
		Long: `Test whether the masters stay linearizable under faults: every operation must appear to take
effect at a single instant between its start and its end.

Clients run against real masters while the masters are killed, paused, partitioned and replaced.
Every operation is recorded with its start time, end time and result. This record is called the
history. The Porcupine checker then searches for a sequential order that explains all results.

Exit codes: 0 linearizable, 2 violation, 3 undecided within --timeout, 1 any other failure.
See docs/guide/linearizability.md for the history format and past results.`,
	}

	cmd.AddCommand(checkRunCommand(), checkVerifyCommand(), checkReportCommand())
	return cmd
}

// flags adds the shared flags to cmd. --out is not among them because its meaning differs by
// command.
func (c *checkFlags) flags(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&c.timeout, "timeout", time.Minute, "time limit for checking one part of the history")
	cmd.Flags().IntVar(&c.jobs, "jobs", 0,
		"number of parts of the history to check concurrently (default: the number of cores)")
	cmd.Flags().BoolVar(&c.witness, "witness", true,
		"save time by first trying the order in which the masters committed the operations")
	cmd.Flags().BoolVar(&c.asJSON, "json", false, "print the report as JSON")
}

// checkRunCommand returns the check run command. It checks the history even if the run failed,
// because a cluster that did not recover may have returned wrong results earlier. It skips the
// check if the run was interrupted.
func checkRunCommand() *cobra.Command {
	var c checkFlags
	var cfg linearizability.Config
	minOperations, simulated := 0, false
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run clients under faults and check that the results are linearizable",
		Long: `Test whether the masters stay linearizable under faults: every operation must appear to take
effect at a single instant between its start and its end.

The command starts masters and clients, injects faults, and records every operation with its start
time, end time and result. It saves this record, called the history, and then checks it.

The less obvious faults are: pause (SIGSTOP, then SIGCONT), stall (a pause while responses from
other masters are in flight), deaf (a master cannot receive), mute (it cannot send) and slow
(traffic between masters is delayed).

` + historyPartsHelp,
		Example: `  forebay-lab check run
  forebay-lab check run --masters 5 --duration 10m --seed 7 --out /tmp/check
  forebay-lab check run --faults pause,stall --duration 5m
  forebay-lab check run --simulated --seed 7    # deterministic, in virtual time
  forebay-lab check run --no-faults --duration 10s`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Duration < 2*time.Second || cfg.Groups < 1 || cfg.Clients < 1 || cfg.Masters < 1 {
				return errors.New(
					"check run: want a duration of at least 2s, and at least one master, one group and one client")
			}
			if _, err := nemesis.NewSchedule(cfg.Seed, cfg.Masters, cfg.Faults...); err != nil {
				return err // reject bad flags before overwriting an earlier history file
			}

			makeHistory := linearizability.Run
			if simulated {
				if _, err := linearizability.SimulatedSchedule(cfg); err != nil {
					return err
				}
				makeHistory = linearizability.Simulate
				cfg.ThinkTime = cmp.Or(cfg.ThinkTime, simulatedThinkTime)
			}

			if cfg.Seed == 0 {
				cfg.Seed = uint64(time.Now().UnixNano())
			}

			var err error
			// Run the masters from this binary (see masterCommand), which can simulate power loss.
			// Killing a plain master would lose nothing that reached the page cache.
			cfg.MasterBinary, err = os.Executable()
			if err != nil {
				return err
			}

			path := filepath.Join(c.out, "history.jsonl")
			fmt.Fprintf(cmd.ErrOrStderr(), "check: seed %d, history in %s\n", cfg.Seed, path)
			if err := os.MkdirAll(c.out, 0o755); err != nil {
				return err
			}

			f, err := os.Create(path)
			if err != nil {
				return err
			}

			run := errors.Join(makeHistory(cmd.Context(), cfg, f), f.Close())
			if cmd.Context().Err() != nil {
				return run
			}

			checkErr := c.checkHistory(cmd, path, minOperations)
			return errors.Join(checkErr, run)
		},
	}

	binaryFlag(cmd, &cfg.Binary)
	c.flags(cmd)
	cmd.Flags().StringVar(&c.out, "out", "check-results",
		"directory for the history and for visualizations and timelines of violations")
	cmd.Flags().IntVar(&cfg.Masters, "masters", 3, "number of masters")
	cmd.Flags().IntVar(&cfg.Groups, "groups", 4,
		"number of client groups; the clients of a group all work on the same part")
	cmd.Flags().IntVar(&cfg.Clients, "clients", 4, "number of clients per group")
	cmd.Flags().DurationVar(&cfg.Duration, "duration", time.Minute, "length of the run")
	cmd.Flags().DurationVar(&cfg.ThinkTime, "think-time", 0,
		"delay between two operations of one client (default: 0; with --simulated: "+simulatedThinkTime.String()+")")
	cmd.Flags().Uint64Var(&cfg.Seed, "seed", 0, "random seed for faults and operations (default: the current time)")
	cmd.Flags().BoolVar(&simulated, "simulated", false,
		"run the masters and clients in the simulator, with the faults that it supports")
	cmd.Flags().BoolVar(&cfg.NoFaults, "no-faults", false, "inject no faults")
	cmd.Flags().StringSliceVar(&cfg.Faults, "faults", nil,
		"faults to inject, as described in docs/guide/linearizability.md: "+strings.Join(nemesis.Names(), ",")+
			" (default: all)")
	cmd.Flags().IntVar(&minOperations, "min-operations", 0, "fail if the history has fewer operations than this")
	return cmd
}

// checkVerifyCommand returns the check verify command, which writes no files.
func checkVerifyCommand() *cobra.Command {
	var c checkFlags
	cmd := &cobra.Command{
		Use: "verify HISTORY", Short: "Check a recorded history for linearizability",
		Long: `Find out whether an earlier run was linearizable, for example to repeat an undecided check with a
longer --timeout. HISTORY is the file of recorded operations that 'check run' wrote.

` + historyPartsHelp,
		Args:    cobra.ExactArgs(1),
		Example: `  forebay-lab check verify check-results/history.jsonl --timeout 5m --json`,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.checkHistory(cmd, args[0], 0) },
	}

	c.flags(cmd)
	return cmd
}

// checkReportCommand returns the check report command, which is verify plus output files for each
// violation.
func checkReportCommand() *cobra.Command {
	var c checkFlags
	cmd := &cobra.Command{
		Use: "report HISTORY", Short: "Check a recorded history and explain each violation",
		Long: `Find out why an earlier run was not linearizable. HISTORY is the file of recorded operations that
'check run' wrote. The command checks it again. For each violation it writes a text timeline and
an HTML visualization of the operations and faults involved.

` + historyPartsHelp,
		Args:    cobra.ExactArgs(1),
		Example: `  forebay-lab check report check-results/history.jsonl --out /tmp/why`,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.checkHistory(cmd, args[0], 0) },
	}

	c.flags(cmd)
	cmd.Flags().StringVar(&c.out, "out", "check-results", "directory for the visualizations and timelines")
	return cmd
}

// checkHistory checks the history at path and prints the report. If c.out is set, it also writes
// files that explain each violation.
//
// It returns the first of these errors: the output could not be written, the history is not
// linearizable, the check was undecided, or the history has fewer than minOperations operations.
// The minimum exists because a cluster that never responds is trivially linearizable.
func (c *checkFlags) checkHistory(cmd *cobra.Command, path string, minOperations int) error {
	h, err := linearizability.Read(path)
	if err != nil {
		return err
	}

	r := checker.Check(h, checker.Config{Timeout: c.timeout, Jobs: c.jobs, NoWitness: !c.witness})
	if c.asJSON {
		err = writeJSON(cmd.OutOrStdout(), r)
	} else {
		printReport(cmd.OutOrStdout(), r)
	}

	if err == nil && c.out != "" {
		err = c.explain(cmd, h, r)
	}

	switch {
	case err != nil:
		return err
	case r.Verdict == checker.Violation:
		return &verdictError{
			codeViolation, fmt.Sprintf("check: %d of %d trees and keys are not linearizable; the history is in %s",
				len(r.Illegal), r.Operations.Subjects, path),
		}
	case r.Verdict == checker.Undecided:
		return &verdictError{
			codeUndecided,
			fmt.Sprintf("check: %d of %d trees and keys are undecided; check %s again with a longer --timeout",
				len(r.Undecided), r.Operations.Subjects, path),
		}
	case r.Operations.All < minOperations:
		return fmt.Errorf("check: the history has only %d operations, want at least %d",
			r.Operations.All, minOperations)
	}
	return nil
}

// explain writes violation-SUBJECT.html and .txt for each violation, and prints the first
// violation's timeline to standard error.
func (c *checkFlags) explain(cmd *cobra.Command, h *history.History, r *checker.Report) error {
	if err := os.MkdirAll(c.out, 0o755); err != nil {
		return err
	}

	for i, w := range r.Violations {
		name := filepath.Join(c.out, "violation-"+w.Subject)
		err := errors.Join(
			createFile(name+".txt", func(to io.Writer) error { return w.Timeline(to, h.Faults, 3*time.Second) }),
			createFile(name+".html", func(to io.Writer) error { return w.Visualize(to, h.Faults, c.timeout) }))
		if err != nil {
			return err
		}

		fmt.Fprintf(cmd.ErrOrStderr(), "check: violation details are in %s.txt and .html\n", name)
		if i == 0 {
			if err := w.Timeline(cmd.ErrOrStderr(), h.Faults, 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// createFile creates a file and fills it with write. It also returns the error from Close, which
// may be the only sign of a full disk.
func createFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// printReport prints r as text. The "unknown" column counts operations that got no response and may
// or may not have taken effect. Many of them make the check slow.
func printReport(to io.Writer, r *checker.Report) {
	if r.Simulated {
		fmt.Fprint(to, "simulated: ")
	}

	fmt.Fprintf(to, "%d masters, %d clients, %.1f s, seed %d\n\n", r.Masters, r.Clients, r.Seconds, r.Seed)
	fmt.Fprintf(to, "%-12s %9s %9s %9s %9s %9s\n", "operations", "subjects", "all", "ok", "failed", "unknown")

	for _, row := range []struct {
		name string
		checker.Count
	}{{"on trees", r.Trees}, {"on keys", r.Keys}, {"all", r.Operations}, {"by the CLI", r.CLI}} {
		fmt.Fprintf(to, "%-12s %9d %9d %9d %9d %9d\n",
			row.name, row.Subjects, row.All, row.OK, row.Failed, row.Unknown)
	}

	fmt.Fprintln(to)
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		fmt.Fprintf(to, "%-12s %9d\n", name, r.Faults[name])
	}

	fmt.Fprintf(to, "\n%d subjects verified by journal order, %d by Porcupine\n",
		r.Witnessed, r.Operations.Subjects-r.Witnessed)
	fmt.Fprintf(to, "verdict: %s (in %.1f s and %d MiB)\n", r.Verdict, r.CheckSeconds, r.CheckMemoryMiB)

	for _, w := range r.Violations {
		fmt.Fprintf(to, "  %s, %d operations: %s\n", w.Subject, w.Operations, w.Last)
	}

	for _, subject := range r.Undecided {
		fmt.Fprintf(to, "  %s: undecided\n", subject)
	}
}
