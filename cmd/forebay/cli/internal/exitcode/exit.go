// Package exitcode maps errors to the exit codes of the forebay command.
package exitcode

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
)

// Exit codes. Scripts depend on them, so existing values must not change.
const (
	OK          = 0
	Error       = 1
	Usage       = 2
	NotFound    = 3
	Exists      = 4
	Permission  = 5
	Unavailable = 6
	DataLost    = 7
	WrongState  = 8
	NoSpace     = 9
	UnderStore  = 10
	Unsupported = 11
	// 128 + SIGINT, as in shells.
	Interrupted = 130
)

// Meanings maps each error kind to an exit code, and is the source of 'forebay help
// exit-codes'. Give a new kind its own code only if scripts would handle it differently.
var Meanings = []struct {
	Code    int
	Meaning string
	Kinds   []dfs.Kind
}{
	{OK, "success; for `fs test`, true", nil},
	{Error,
		"other error, or a negative result of `fs test`, `admin doctor`, `job watch` or `fs persist --status`",
		[]dfs.Kind{dfs.Unknown}},
	{Usage, "invalid command line or configuration", []dfs.Kind{dfs.InvalidArgument, dfs.NameTooLong}},
	{NotFound, "the path does not exist", []dfs.Kind{dfs.NotFound}},
	{Exists, "the target already exists", []dfs.Kind{dfs.AlreadyExists}},
	{
		Permission, "permission denied, or read-only",
		[]dfs.Kind{dfs.PermissionDenied, dfs.Unauthenticated, dfs.ReadOnly},
	},
	{Unavailable, "the cluster did not respond in time; try again", []dfs.Kind{
		dfs.Unavailable, dfs.NotLeader, dfs.DeadlineExceeded, dfs.ResourceExhausted, dfs.SessionExpired,
	}},
	{DataLost, "data is lost or corrupted", []dfs.Kind{dfs.DataLost, dfs.Corrupted}},
	{WrongState,
		"the path is in the wrong state (is or is not a directory, not empty, incomplete, changed)", []dfs.Kind{
			dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty, dfs.Incomplete, dfs.CrossMount, dfs.Conflict, dfs.Stale,
		}},
	{NoSpace, "no space is left, or a quota is exceeded", []dfs.Kind{dfs.NoSpace, dfs.QuotaExceeded}},
	{UnderStore, "the under store returned an error", []dfs.Kind{dfs.UnderStore, dfs.StoreUnavailable}},
	{Unsupported, "not supported by this build or under store", []dfs.Kind{dfs.UnsupportedFeature}},
	{Interrupted, "interrupted", []dfs.Kind{dfs.Canceled}},
}

// ErrFalse produces exit code 1 without a message.
var ErrFalse = errors.New("false")

// HasKind reports whether err wraps a *dfs.Error.
func HasKind(err error) bool {
	var e *dfs.Error
	return errors.As(err, &e)
}

// Of returns the exit code for err's kind, or Error for an unknown kind.
func Of(err error) int {
	kind := dfs.KindOf(err)
	for _, m := range Meanings {
		if slices.Contains(m.Kinds, kind) {
			return m.Code
		}
	}
	return Error
}

// Topic returns the help topic "exit-codes".
func Topic() *cobra.Command {
	var text strings.Builder
	text.WriteString("Exit codes of all commands. They are stable: scripts may rely on them.\n\n")
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, m := range Meanings {
		fmt.Fprintf(table, "  %d\t%s\n", m.Code, m.Meaning)
	}
	_ = table.Flush() // A strings.Builder never fails.
	text.WriteString("\nA command with several paths continues after an error and exits with the code of the first.")
	return &cobra.Command{Use: "exit-codes", Short: "Meaning of the exit codes", Long: text.String()}
}
