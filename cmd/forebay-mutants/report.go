package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"text/tabwriter"
	"time"
)

// campaignReport is the JSON report of one invocation of the command.
type campaignReport struct {
	Command       string    `json:"command"`
	Commit        string    `json:"commit"`
	Machine       string    `json:"machine"`
	Time          time.Time `json:"time"`
	Reached       int       `json:"reached"`
	Killed        int       `json:"killed"` // number of bugs that a simulated or real run detected
	KilledByTests int       `json:"killedByTests"`
	Explained     int       `json:"explained"`
	Mutants       []result  `json:"mutants"`
}

func newReport(commit string, args []string, results []result) campaignReport {
	r := campaignReport{
		Command: strings.Join(append([]string{"mutants"}, args...), " "),
		Time:    time.Now().UTC().Truncate(time.Second), Mutants: results,
		Machine: fmt.Sprintf("%s/%s, %d CPUs, %s", runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version()),
	}

	r.Commit = commit
	r.Reached = countReached(results)
	r.Killed = count(results, killed)
	r.KilledByTests = count(results, killedByTest)
	r.Explained = count(results, explained)
	return r
}

// commitOf describes the commit of the checkout at root. It returns "" if git fails. As in the
// Makefile, new results do not make the tree dirty.
func commitOf(ctx context.Context, root string) string {
	text, err := exec.CommandContext(ctx, "git", "-C", root, "describe", "--always").Output()
	if err != nil {
		return ""
	}

	commit := strings.TrimSpace(string(text))
	if exec.CommandContext(ctx, "git", "-C", root, "diff", "--quiet", "HEAD", "--", ".", ":!results").Run() != nil {
		commit += "-dirty"
	}
	return commit
}

func count(results []result, outcome string) (n int) {
	for _, r := range results {
		if r.Outcome == outcome {
			n++
		}
	}
	return n
}

func countReached(results []result) (n int) {
	for _, r := range results {
		if r.reached() {
			n++
		}
	}
	return n
}

func writeJSON(path string, r campaignReport) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644) //nolint:gosec // the report is meant to be world-readable
}

// printTable prints one row per mutant, the details of unexpected outcomes, and the totals.
func printTable(out io.Writer, results []result, took time.Duration) {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "mutant\tcontract\toutcome\treached by\tseed\tseconds\tmessage")

	for _, r := range results {
		seed := "-"
		if r.Seed > 0 {
			seed = fmt.Sprint(r.Seed)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%.1f\t%s\n",
			r.Name, r.Contract, r.Outcome, r.ReachedBy, seed, r.Seconds, shorten(r.Message))
	}

	_ = t.Flush()
	for _, r := range results {
		if !r.expected() {
			fmt.Fprintf(out, "%s: %s: %s: %s\n", r.Outcome, r.Name, r.Bug, r.Message)
		} else if r.Outcome == killed && r.Why != "" {
			fmt.Fprintf(out, "%s is killed now: remove why and shown-by from its file\n", r.Name)
		}
	}

	fmt.Fprintf(out, "%d mutants in %.0f s: the sweep reached %d and killed %d (%.1f%%)\n", len(results),
		took.Seconds(), countReached(results), count(results, killed),
		100*float64(count(results, killed))/float64(len(results)))
	fmt.Fprintf(out, "of the others: %d killed by a test, %d explained, %d survived, %d invalid\n",
		count(results, killedByTest), count(results, explained), count(results, survived), count(results, invalid))
}

// shorten truncates a message to its first line and to a width that fits in the table.
func shorten(message string) string {
	const limit = 90
	message, _, _ = strings.Cut(message, "\n")
	if r := []rune(message); len(r) > limit {
		return string(r[:limit-3]) + "..."
	}
	return message
}

// checkResults returns an error unless every bug was detected, or its file says why not.
func checkResults(results []result) error {
	bad := len(results) - count(results, killed) - count(results, killedByTest) - count(results, explained)
	if bad > 0 {
		return fmt.Errorf("%d of %d mutants had an unexpected outcome: strengthen an oracle or the workload, or "+
			"correct the .mutant file", bad, len(results))
	}
	return nil
}
