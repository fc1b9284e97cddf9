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
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability"
	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
)

// Exit codes of the check commands. Any other failure exits with 1.
const (
	codeViolation = 2
	codeUndecided = 3
)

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

	// Only check run sets these minimums for the history.
	minOperations int
	needsFault    bool
}

// historyPartsHelp ends the help text of each check subcommand.
const historyPartsHelp = `A history consists of independent parts, called subjects, which are checked separately. A
"tree" holds the operations on one directory tree. A "key" holds the reads and writes of one
directory's extended attributes, which the test uses as registers. "Files" hold the operations on
the contents of a few files.

Exit codes: 0 linearizable, 2 violation, 3 undecided, 1 any other failure.`

// checkCommand returns the check command group. Recording and checking are separate so that a
// history can be checked again with a longer timeout or a changed checker.
func checkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check that a cluster is linearizable under faults",
		Long: `Test whether Forebay stays linearizable under faults: every operation must appear to take
effect at a single instant between its start and its end.

Clients run against real servers while those are killed, paused, partitioned and replaced, or
against your own cluster, mounted file system or S3 server.
Every operation is recorded with its start time, end time and result. This record is called the
history. The Porcupine checker then searches for a sequential order that explains all results.

Exit codes: 0 linearizable, 2 violation, 3 undecided, 1 any other failure. A check is undecided
if it exceeds --timeout, or if the operations that test a property never succeeded.
See docs/reference/linearizability.md for the history format.`,
	}

	cmd.AddCommand(checkRunCommand(), checkVerifyCommand(), checkReportCommand(), checkReadsCommand())
	cmd.AddCommand(checkReadersCommand(), checkMountCommand())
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
		RunE:    func(cmd *cobra.Command, args []string) error { return c.checkHistory(cmd, args[0], nil) },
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
		RunE:    func(cmd *cobra.Command, args []string) error { return c.checkHistory(cmd, args[0], nil) },
	}

	c.flags(cmd)
	cmd.Flags().StringVar(&c.out, "out", "check-results", "directory for the visualizations and timelines")
	return cmd
}

// checkHistory checks the history at path and prints the report. If c.out is set, it also writes
// junit.xml and files that explain each violation. runErr is the error of the run that recorded the
// history, for junit.xml.
//
// It returns the first of these errors: the output could not be written, the history is not
// linearizable, the check was undecided, or the history has too few operations or faults.
func (c *checkFlags) checkHistory(cmd *cobra.Command, path string, runErr error) error {
	h, err := linearizability.Read(path)
	if err != nil {
		return err
	}

	r := checker.Check(h, checker.Config{Timeout: c.timeout, Jobs: c.jobs, NoWitness: !c.witness})
	if len(h.Ops) == 0 && runErr != nil { // The run did not start, and the caller says why.
		return c.explain(cmd, h, r, runErr)
	}

	if c.asJSON {
		err = writeJSON(cmd.OutOrStdout(), r)
	} else {
		printReport(cmd.OutOrStdout(), r)
	}

	tooFew := c.shortfall(h)
	if err == nil && c.out != "" {
		err = c.explain(cmd, h, r, errors.Join(runErr, tooFew))
	}

	switch {
	case err != nil:
		return err
	case r.Verdict == checker.Violation:
		return &verdictError{
			codeViolation, fmt.Sprintf("check: %d of %d subjects are not linearizable; the history is in %s",
				len(r.Illegal), r.Operations.Subjects, path),
		}
	case len(r.Untested) > 0:
		return &verdictError{codeUndecided, "check: undecided, because " + strings.Join(r.Untested, ", and ")}
	case r.Verdict == checker.Undecided:
		return &verdictError{
			codeUndecided,
			fmt.Sprintf("check: %d of %d subjects are undecided; check %s again with a longer --timeout",
				len(r.Undecided), r.Operations.Subjects, path),
		}
	}
	return tooFew
}

// shortfall returns an error if h has fewer operations or faults than the flags ask for.
func (c *checkFlags) shortfall(h *history.History) error {
	if len(h.Ops) < c.minOperations {
		return fmt.Errorf("check: the history has only %d operations, want at least %d", len(h.Ops), c.minOperations)
	}

	injected := slices.ContainsFunc(h.Faults, func(f *history.Fault) bool { return f.Error == "" })
	if c.needsFault && !injected {
		return errors.New("check: none of the requested faults was injected: raise --duration")
	}
	return nil
}

// explain writes junit.xml, and violation-SUBJECT.html and .txt for each violation. It prints the
// first violation's timeline to standard error.
func (c *checkFlags) explain(cmd *cobra.Command, h *history.History, r *checker.Report, runErr error) error {
	if err := os.MkdirAll(c.out, 0o755); err != nil {
		return err
	}

	err := createFile(filepath.Join(c.out, "junit.xml"),
		func(to io.Writer) error { return r.JUnit(to, h.Faults, runErr) })
	if err != nil {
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

	if r.Masters > 0 {
		fmt.Fprintf(to, "%d masters, ", r.Masters)
	}
	fmt.Fprintf(to, "%d clients, %.1f s, seed %d\n\n", r.Clients, r.Seconds, r.Seed)

	if r.Files.All > 0 {
		printFileCounts(to, r)
	} else {
		printNamespaceCounts(to, r)
	}

	fmt.Fprintln(to)
	if len(r.Faults) > 0 {
		printFaultCounts(to, r)
		fmt.Fprintln(to)
	}
	if r.Files.All == 0 {
		fmt.Fprintf(to, "%d subjects verified by journal order, %d by Porcupine\n",
			r.Witnessed, r.Operations.Subjects-r.Witnessed)
	}
	fmt.Fprintf(to, "verdict: %s (in %.1f s and %d MiB)\n", r.Verdict, r.CheckSeconds, r.CheckMemoryMiB)

	for _, w := range r.Violations {
		fmt.Fprintf(to, "  %s, %d operations: %s\n", w.Subject, w.Operations, w.Last)
	}

	for _, subject := range r.Undecided {
		fmt.Fprintf(to, "  %s: undecided\n", subject)
	}
	for _, problem := range r.Untested {
		fmt.Fprintf(to, "  untested: %s\n", problem)
	}
}

// printFaultCounts prints how often each kind of fault was injected. For files, it adds the
// outcomes of the conditional writes that were in progress in the faulty cluster.
func printFaultCounts(to io.Writer, r *checker.Report) {
	table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "fault\tinjected\taffected")
	if r.Files.All > 0 {
		fmt.Fprint(table, "\tconditional writes: ok\tconflict\tunknown")
	}
	fmt.Fprintln(table)

	for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
		c := r.Faults[kind]
		fmt.Fprintf(table, "%s\t%d\t%d", kind, c.Injected, c.Affected)
		if r.Files.All > 0 {
			fmt.Fprintf(table, "\t%d\t%d\t%d", c.Conditional.OK, c.Conditional.Failed, c.Conditional.Unknown)
		}
		fmt.Fprintln(table)
	}
	_ = table.Flush() // As elsewhere in the report, errors of the terminal are ignored.
}

func printNamespaceCounts(to io.Writer, r *checker.Report) {
	fmt.Fprintf(to, "%-12s %9s %9s %9s %9s %9s\n", "operations", "subjects", "all", "ok", "failed", "unknown")
	for _, row := range []struct {
		name string
		checker.Count
	}{{"on trees", r.Trees}, {"on keys", r.Keys}, {"all", r.Operations}, {"by the CLI", r.CLI}} {
		fmt.Fprintf(to, "%-12s %9d %9d %9d %9d %9d\n",
			row.name, row.Subjects, row.All, row.OK, row.Failed, row.Unknown)
	}
}

// printFileCounts prints how often each kind of operation succeeded through each target, and the
// verdict on each workload.
func printFileCounts(to io.Writer, r *checker.Report) {
	cells := map[[2]string]string{}
	var targets, kinds []string
	for _, c := range r.Targets {
		cells[[2]string{c.Target, c.Kind}] = fmt.Sprintf("%d/%d", c.OK, c.All)
		targets = append(targets, c.Target)
		kinds = append(kinds, c.Kind)
	}
	slices.Sort(kinds)
	kinds = slices.Compact(kinds)

	table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "ok/all\t%s\n", strings.Join(kinds, "\t"))
	for _, name := range slices.Compact(targets) {
		row := []string{name}
		for _, kind := range kinds {
			row = append(row, cmp.Or(cells[[2]string{name, kind}], "-"))
		}
		fmt.Fprintln(table, strings.Join(row, "\t"))
	}

	fmt.Fprint(table, "\nworkload\toperations\tunknown\tsubjects\tviolations\tverdict\ttests that\n")
	for _, w := range r.Workloads {
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\t%s\t%s\n",
			w.Name, w.All, w.Unknown, w.Subjects, len(w.Illegal), w.Verdict, load.Purpose(w.Name))
	}
	_ = table.Flush() // As elsewhere in the report, errors of the terminal are ignored.
}
