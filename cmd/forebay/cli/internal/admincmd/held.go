package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

func heldCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	list := &cobra.Command{
		Use: "ls [KIND [NAME]]", Short: "List held orders",
		Long:    `List each held order with its kind, its name, and what it would do.`,
		Example: "  forebay admin held ls\n  forebay admin held ls persist /logs --json",
	}

	release := &cobra.Command{
		Use: "release [KIND [NAME]]", Short: "Let held orders take effect",
		Long: `Let held orders take effect. Jobs and policies act on the files that exist now, including
those that were written after the backup. An entry that was closed gets the permissions that 'held ls'
shows, and the contents of a directory inherit them.`,
		Example: "  forebay admin held release job 7\n  forebay admin held release --all",
	}

	discard := &cobra.Command{
		Use: "discard [KIND [NAME]]", Short: "Drop held orders without changing an under store",
		Long: `Cancel held jobs and remove held policies. A file that was waiting to be
persisted gets the content that its under store has. If the store has none, it becomes cache-only.
An entry that was closed stays so, until 'forebay fs chown' and 'forebay fs chmod' give it permissions.`,
		Example: "  forebay admin held discard job 7\n  forebay admin held discard persist /results",
	}

	return cmdline.Group(&cobra.Command{
		Use: "held", Short: "Review the orders that a restore or recovery has held",
		Long: `A restored or recovered cluster does not act on old orders until they are released. It also
closes the entries of buckets that its metadata lacks, because they may have been private. KIND is job,
policy, persist, interrupted or access. NAME is a job's ID, a policy's name, or a file or directory.`,
	},
		withHeldAction(con, dialer, list, pb.HeldOrdersRequest_LIST),
		withHeldAction(con, dialer, release, pb.HeldOrdersRequest_RELEASE),
		withHeldAction(con, dialer, discard, pb.HeldOrdersRequest_DISCARD))
}

// withHeldAction makes cmd apply action to the orders that its arguments select.
func withHeldAction(
	con *console.Console, dialer *connection.Dialer, cmd *cobra.Command, action pb.HeldOrdersRequest_Action,
) *cobra.Command {
	changes := action != pb.HeldOrdersRequest_LIST
	all := false
	if changes {
		cmd.Flags().BoolVar(&all, "all", false, "select the orders of every kind")
	}

	cmd.Args = cobra.MaximumNArgs(2)
	cmd.RunE = dialer.OnMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
		op := cmd.Name() + " held orders"
		if changes && (all == (len(args) > 0) || slices.Contains(args, "")) {
			return dfs.Errorf(dfs.InvalidArgument, op, "", "give either a kind with an optional name, or --all")
		}
		args = append(args, "", "")

		out := con.NewListing()
		defer out.End()

		var found, failed int
		for o, err := range m.HeldOrders(ctx, action, args[0], args[1]) {
			if err != nil {
				return err
			}
			found++
			if o.Error != "" {
				failed++
			}

			line := func(w io.Writer) {
				fmt.Fprintf(w, "%-11s  %s  %s\n", o.Kind, console.Escape(o.Name),
					console.Escape(cmp.Or(o.Error, o.Detail)))
			}
			if err := out.Add(o, line); err != nil {
				return err
			}
		}

		switch {
		case failed > 0:
			return dfs.Errorf(dfs.Conflict, op, "", "%d of %d are still held: fix their errors and retry",
				failed, found)
		case changes && found == 0 && args[1] != "":
			return dfs.Errorf(dfs.NotFound, op, args[1], "no such order is held: see 'forebay admin held ls'")
		}
		return nil
	})
	return cmd
}
