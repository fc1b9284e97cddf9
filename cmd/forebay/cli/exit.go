package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
)

// Exit codes. Scripts depend on them, so existing values must not change.
const (
	exitOK          = 0
	exitError       = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitExists      = 4
	exitPermission  = 5
	exitUnavailable = 6
	exitDataLost    = 7
	exitWrongState  = 8
	exitNoSpace     = 9
	exitUnderStore  = 10
	exitUnsupported = 11
	// 128 + SIGINT, as in shells.
	exitInterrupted = 130
)

// exitMeanings maps each error kind to an exit code, and is the source of 'forebay help
// exit-codes'. Give a new kind its own code only if scripts would handle it differently.
var exitMeanings = []struct {
	code    int
	meaning string
	kinds   []dfs.Kind
}{
	{exitOK, "success; for `fs test`, true", nil},
	{exitError,
		"other error, or a negative result of `fs test`, `admin doctor`, `job watch` or `fs persist --status`",
		[]dfs.Kind{dfs.Unknown}},
	{exitUsage, "invalid command line or configuration", []dfs.Kind{dfs.InvalidArgument, dfs.NameTooLong}},
	{exitNotFound, "the path does not exist", []dfs.Kind{dfs.NotFound}},
	{exitExists, "the target already exists", []dfs.Kind{dfs.AlreadyExists}},
	{
		exitPermission, "permission denied, or read-only",
		[]dfs.Kind{dfs.PermissionDenied, dfs.Unauthenticated, dfs.ReadOnly},
	},
	{exitUnavailable, "the cluster did not respond in time; try again", []dfs.Kind{
		dfs.Unavailable, dfs.NotLeader, dfs.DeadlineExceeded, dfs.ResourceExhausted, dfs.SessionExpired,
	}},
	{exitDataLost, "data is lost or corrupted", []dfs.Kind{dfs.DataLost, dfs.Corrupted}},
	{exitWrongState,
		"the path is in the wrong state (is or is not a directory, not empty, incomplete, changed)", []dfs.Kind{
			dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty, dfs.Incomplete, dfs.CrossMount, dfs.Conflict, dfs.Stale,
		}},
	{exitNoSpace, "no space is left, or a quota is exceeded", []dfs.Kind{dfs.NoSpace, dfs.QuotaExceeded}},
	{exitUnderStore, "the under store returned an error", []dfs.Kind{dfs.UnderStore}},
	{exitUnsupported, "not supported by this build or under store", []dfs.Kind{dfs.UnsupportedFeature}},
	{exitInterrupted, "interrupted", []dfs.Kind{dfs.Canceled}},
}

// errFalse produces exit code 1 without a message.
var errFalse = errors.New("false")

// exit prints err, unless it has already been printed, and returns the exit code. Errors from
// parsing the command line become usage errors. If err reports the exit of a child process, exit
// returns the child's code and prints nothing, because the child has printed its own error.
func (a *app) exit(err error) int {
	switch {
	case err == nil:
		return exitOK
	case errors.Is(err, errFalse):
		return exitError
	}
	if code, ok := childExitCode(err); ok {
		return code
	}
	if !a.started && !isDFS(err) {
		err = dfs.Errorf(dfs.InvalidArgument, "parse command line", "", "%v; see `forebay help`", err)
	}
	if !wasPrinted(err) {
		a.printError(err)
	}
	return exitCode(err)
}

// isDFS reports whether err wraps a *dfs.Error.
func isDFS(err error) bool {
	var e *dfs.Error
	return errors.As(err, &e)
}

// exitCode returns the exit code for err's kind, or exitError for an unknown kind.
func exitCode(err error) int {
	kind := dfs.KindOf(err)
	for _, m := range exitMeanings {
		for _, k := range m.kinds {
			if k == kind {
				return m.code
			}
		}
	}
	return exitError
}

// printError prints err as one escaped line to standard error.
func (a *app) printError(err error) {
	if errors.Is(err, context.Canceled) && !isDFS(err) {
		err = errors.New("interrupted")
	}
	fmt.Fprintf(a.Err, "forebay: %s\n", escape(err.Error()))
}

// exitCodesTopic returns the help topic "exit-codes".
func exitCodesTopic() *cobra.Command {
	var text strings.Builder
	text.WriteString("Exit codes of all commands. They are stable: scripts may rely on them.\n\n")
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, m := range exitMeanings {
		fmt.Fprintf(table, "  %d\t%s\n", m.code, m.meaning)
	}
	_ = table.Flush() // A strings.Builder never fails.
	text.WriteString("\nA command with several paths continues after an error and exits with the code of the first.")
	return &cobra.Command{Use: "exit-codes", Short: "Meaning of the exit codes", Long: text.String()}
}
