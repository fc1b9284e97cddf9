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
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/linearizability/verdict"
)

// The exit codes of check, for scripts. Any other failure is 1.
const (
	codeViolation  = 2
	codeNotDecided = 3
)

// simulatedPause keeps a virtual minute to seconds: no machine is in the way of simulated clients.
const simulatedPause = 5 * time.Millisecond

// verdictError is a history that did not pass.
//
// The code is in the error and not decided by who prints it: a run can fail for two reasons at once, and the verdict
// must be found among them.
type verdictError struct {
	code int
	text string
}

// Error implements error.
func (e *verdictError) Error() string { return e.text }

// ExitCode is what the process ends with after err.
// The verdict counts more than what else went wrong, wherever it stands among joined errors.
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

// checker is the flags that run, verify and report share.
// timeout is for each tree or key by itself, of which jobs are judged at a time: the verdict may take much longer in
// all. Its memory grows with jobs.
type checker struct {
	timeout time.Duration
	jobs    int
	witness bool
	asJSON  bool
	out     string
}

// checkCommand groups what makes histories and what judges them. The two are apart so that a verdict can be had again,
// with more time or after a change of the checker, without the run.
func checkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "check by Porcupine that real masters under real faults are linearizable",
		Long: `check runs clients against a cluster of real masters, which it kills, stops, cuts off and moves about, writes down every operation
with its times, and looks for an order that explains all answers.

Exit codes: 0 linearizable, 2 a violation, 3 not decided within --timeout, 1 any other failure.
docs/linearizability.md has the format of histories, and what was found so far.`,
	}
	cmd.AddCommand(checkRunCommand(), checkVerifyCommand(), checkReportCommand())
	return cmd
}

// flags adds what all three have. --out is not among it: verify explains nothing in files, and the other two say
// different things of theirs.
func (c *checker) flags(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&c.timeout, "timeout", time.Minute, "for the verdict on one tree or key")
	cmd.Flags().IntVar(&c.jobs, "jobs", 0, "trees and keys to check at a time (default: the number of cores)")
	cmd.Flags().BoolVar(&c.witness, "witness", true, "try the journal's order first; false has Porcupine judge everything")
	cmd.Flags().BoolVar(&c.asJSON, "json", false, "print the report as JSON")
}

// checkRunCommand judges also the history of a run that failed: a cluster that did not come back may have lied before. A run that was
// interrupted is not judged, since nobody waits for the verdict.
func checkRunCommand() *cobra.Command {
	var c checker
	var cfg linearizability.Config
	least, simulated := 0, false
	cmd := &cobra.Command{
		Use:   "run",
		Short: "make a history and judge it",
		Example: `  forebay-lab check run
  forebay-lab check run --masters 5 --duration 10m --seed 7 --out /tmp/check
  forebay-lab check run --faults pause,stall --duration 5m
  forebay-lab check run --simulated --seed 7      # in virtual time, the same history each time
  forebay-lab check run --calm --duration 10s     # without faults`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Duration < 2*time.Second || cfg.Groups < 1 || cfg.Clients < 1 || cfg.Masters < 1 {
				return errors.New("check run: want at least 2s, one master, one group and one client")
			}
			if _, err := nemesis.NewSchedule(cfg.Seed, cfg.Masters, cfg.Faults...); err != nil {
				return err // before an older history is replaced
			}
			makeHistory := linearizability.Run
			if simulated {
				if _, err := linearizability.SimulatedSchedule(cfg); err != nil {
					return err
				}
				makeHistory, cfg.Pause = linearizability.Simulate, cmp.Or(cfg.Pause, simulatedPause)
			}
			if cfg.Seed == 0 {
				cfg.Seed = uint64(time.Now().UnixNano())
			}
			var err error
			// This program has the master whose disk can lose power (masterCommand): of a plain one nothing is lost
			// that the kernel has.
			if cfg.MasterBinary, err = os.Executable(); err != nil {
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
			judged := c.judge(cmd, path, least) // also of a cluster that did not come back
			return errors.Join(judged, run)
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	c.flags(cmd)
	cmd.Flags().StringVar(&c.out, "out", "check-results", "folder of the history, and of the pictures and timelines of violations")
	cmd.Flags().IntVar(&cfg.Masters, "masters", 3, "how many masters to run")
	cmd.Flags().IntVar(&cfg.Groups, "groups", 4, "groups of clients; each works on one tree or key at a time")
	cmd.Flags().IntVar(&cfg.Clients, "clients", 4, "clients in each group")
	cmd.Flags().DurationVar(&cfg.Duration, "duration", time.Minute, "how long to run")
	cmd.Flags().DurationVar(&cfg.Pause, "pause", 0, "of a client between two operations (default: none; simulated: "+simulatedPause.String()+")")
	cmd.Flags().Uint64Var(&cfg.Seed, "seed", 0, "of the faults and of what clients choose (default: the time)")
	cmd.Flags().BoolVar(&simulated, "simulated", false, "run masters and clients in the simulator, with the faults that it has")
	cmd.Flags().BoolVar(&cfg.Calm, "calm", false, "break nothing")
	cmd.Flags().StringSliceVar(&cfg.Faults, "faults", nil, "kinds of faults, of "+strings.Join(nemesis.Names(), ",")+" (default: all)")
	cmd.Flags().IntVar(&least, "least", 0, "fail with fewer operations than this")
	return cmd
}

// checkVerifyCommand writes no files: its report and exit code are all.
func checkVerifyCommand() *cobra.Command {
	var c checker
	cmd := &cobra.Command{
		Use: "verify HISTORY", Short: "judge a history again", Args: cobra.ExactArgs(1),
		Example: `  forebay-lab check verify check-results/history.jsonl --timeout 5m --json`,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.judge(cmd, args[0], 0) },
	}
	c.flags(cmd)
	return cmd
}

// checkReportCommand is verify with files for people. A history without a violation has none.
func checkReportCommand() *cobra.Command {
	var c checker
	cmd := &cobra.Command{
		Use: "report HISTORY", Short: "judge a history and write a picture and a timeline of each violation", Args: cobra.ExactArgs(1),
		Example: `  forebay-lab check report check-results/history.jsonl --out /tmp/why`,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.judge(cmd, args[0], 0) },
	}
	c.flags(cmd)
	cmd.Flags().StringVar(&c.out, "out", "check-results", "folder of the pictures and timelines")
	return cmd
}

// judge prints the report of a history, and explains violations in files when there is a folder for them.
//
// The order of the errors is what a script wants to know first: that a file could not be written, then the verdict, then
// that there was too little to judge. Too few operations are an error because a cluster that answers nobody is
// linearizable.
func (c *checker) judge(cmd *cobra.Command, path string, least int) error {
	h, err := linearizability.Read(path)
	if err != nil {
		return err
	}
	r := verdict.Check(h, verdict.Config{Timeout: c.timeout, Jobs: c.jobs, NoWitness: !c.witness})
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
	case r.Verdict == verdict.Violation:
		return &verdictError{codeViolation, fmt.Sprintf("check: %d trees and keys of %d are not linearizable; the history is %s", len(r.Illegal), r.Operations.Subjects, path)}
	case r.Verdict == verdict.NotDecided:
		return &verdictError{codeNotDecided, fmt.Sprintf("check: not decided: %d subjects of %d; try a longer --timeout on %s", len(r.Undecided), r.Operations.Subjects, path)}
	case r.Operations.All < least:
		return fmt.Errorf("check: %d operations are too few: want %d", r.Operations.All, least)
	}
	return nil
}

// explain writes violation-SUBJECT.html and .txt, and prints the first timeline.
// The first violation's timeline is printed too, on standard error, since that is what one looks at next; the others are
// only in files.
func (c *checker) explain(cmd *cobra.Command, h *history.History, r *verdict.Report) error {
	if err := os.MkdirAll(c.out, 0o755); err != nil {
		return err
	}
	for i, w := range r.Violations {
		name := filepath.Join(c.out, "violation-"+w.Subject)
		err := errors.Join(
			create(name+".txt", func(to io.Writer) error { return w.Timeline(to, h.Faults, 3*time.Second) }),
			create(name+".html", func(to io.Writer) error { return w.Picture(to, h.Faults, c.timeout) }))
		if err != nil {
			return err
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "check: %s.txt and .html show the violation\n", name)
		if i == 0 {
			if err := w.Timeline(cmd.ErrOrStderr(), h.Faults, 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// create has write fill a new file. An error of closing counts: a full disk may show only there.
func create(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// printReport is the report for people.
// "unknown" are operations without an answer, which may have taken effect or not: many of them leave the checker many
// orders to try.
func printReport(to io.Writer, r *verdict.Report) {
	if r.Simulated {
		fmt.Fprint(to, "simulated: ")
	}
	fmt.Fprintf(to, "%d masters, %d clients, %.1f s, seed %d\n\n", r.Masters, r.Clients, r.Seconds, r.Seed)
	fmt.Fprintf(to, "%-12s %9s %9s %9s %9s %9s\n", "operations", "subjects", "all", "ok", "refused", "unknown")
	for _, row := range []struct {
		name string
		verdict.Count
	}{{"on trees", r.Trees}, {"on keys", r.Keys}, {"all", r.Operations}, {"by the CLI", r.CLI}} {
		fmt.Fprintf(to, "%-12s %9d %9d %9d %9d %9d\n", row.name, row.Subjects, row.All, row.OK, row.Refused, row.Unknown)
	}
	fmt.Fprintln(to)
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		fmt.Fprintf(to, "%-12s %9d\n", name, r.Faults[name])
	}
	fmt.Fprintf(to, "\nthe witness settled %d subjects, and left %d to Porcupine\n", r.Witnessed, r.Operations.Subjects-r.Witnessed)
	fmt.Fprintf(to, "verdict: %s (in %.1f s and %d MiB)\n", r.Verdict, r.CheckSeconds, r.CheckMemoryMiB)
	for _, w := range r.Violations {
		fmt.Fprintf(to, "  %s, %d operations: %s\n", w.Subject, w.Operations, w.Last)
	}
	for _, subject := range r.Undecided {
		fmt.Fprintf(to, "  %s: not decided\n", subject)
	}
}
