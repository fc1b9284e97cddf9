package cli

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// persistCommand returns when the work is on the workers' lists. A script that needs the bytes in the under store asks with --status until
// they are there.
func (a *app) persistCommand() *cobra.Command {
	var recursive, status bool
	cmd := &cobra.Command{
		Use: "persist (PATH... | --status [PATH])", Short: "Write what only workers have to the under store",
		Long: "Begin writing what only workers have to the under store. It goes on in the background.\n\n" +
			"--status begins nothing, and lists what is on its way below PATH (default: /), in the directories that you may list.\n" +
			"Its exit code is that of the worst: 0 nothing is left, 1 files wait, 10 some fail and are tried again, 7 some are lost.",
		Example: "  forebay fs persist -r /results\n  forebay fs persist --status /results",
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "everything below directories")
	cmd.Flags().BoolVar(&status, "status", false, "list what waits, fails or is lost, and why")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if status {
			return cobra.MaximumNArgs(1)(cmd, args)
		}
		return cobra.MinimumNArgs(1)(cmd, args)
	}
	begin := a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		n, err := c.Persist(ctx, path, recursive)
		if err != nil {
			return err
		}
		return a.tell(affected{Path: string(path), Files: n}, "to be persisted")
	})
	look := a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		return a.printPending(path, c.PersistStatus(ctx, path))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !status:
			return begin(cmd, args)
		case len(args) == 0:
			args = []string{"/"}
		}
		return look(cmd, args)
	}
	return cmd
}

// pendingInfo is a file on its way to the under store, as JSON has it. Scripts depend on its names: append only.
type pendingInfo struct {
	Path     string `json:"path"`
	State    string `json:"state"` // waiting, failing, lost
	Length   int64  `json:"length"`
	Failures int32  `json:"failures"`
	Reason   string `json:"reason,omitempty"`
}

// printPending prints files as they come. Its error is of the worst state among them, for the exit code.
func (a *app) printPending(path dfs.Path, files iter.Seq2[*pb.PendingFile, error]) error {
	out := &listing{a: a}
	defer out.end()
	count := map[pb.PendingFile_State]int{}
	for f, err := range files {
		if err != nil {
			return err
		}
		count[f.State]++
		info := pendingInfo{f.Path, strings.ToLower(f.State.String()), f.Length, f.Failures, f.Reason}
		if err := out.add(info, info.line); err != nil {
			return err
		}
	}
	failing, lost := count[pb.PendingFile_FAILING], count[pb.PendingFile_LOST]
	if !a.asJSON() {
		a.printf("%s: %d waiting, %d failing, %d lost\n", escape(string(path)), count[pb.PendingFile_WAITING], failing, lost)
	}
	switch {
	case lost > 0:
		return dfs.Errorf(dfs.DataLost, "persist", string(path), "%d files are lost, unless their workers come back", lost)
	case failing > 0:
		return dfs.Errorf(dfs.UnderStore, "persist", string(path), "%d files fail: mend what is listed, and they are tried again within a minute", failing)
	case len(count) > 0:
		return printed{errFalse}
	}
	return nil
}

// line is the file for people.
func (i pendingInfo) line(w io.Writer) {
	text := i.Path
	if i.Reason != "" {
		text += ": " + i.Reason
	}
	fmt.Fprintf(w, "%-7s  %9s  %s\n", i.State, bytesText(i.Length, true), escape(text))
}
