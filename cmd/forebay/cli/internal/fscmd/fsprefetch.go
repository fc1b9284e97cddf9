package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// planJSON is the JSON form of a plan that was announced or canceled.
type planJSON struct {
	Plan  string `json:"plan"`
	Files int    `json:"files,omitempty"`
}

func prefetchCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var order, cancel string
	cmd := &cobra.Command{
		Use: "prefetch --order FILE [DIR]", Short: "Tell the workers in which order files will be read",
		Args: cobra.MaximumNArgs(1),
		Long: `Tell the workers in which order a program is about to read files, such as a training job's shuffle.
They fetch each file shortly before its turn, and evict the files that are needed last, so the files
need not fit into the cache. To cache files now, use 'forebay fs load' instead.

FILE is a local file with one Forebay path on each line. Relative paths are relative to DIR. A path
may be repeated. The command returns when the workers have the plan. They follow it by watching the
reads of any client, and forget it at its end or after 15 minutes without progress.`,
		Example: `  forebay fs prefetch --order epoch-1.txt /datasets/imagenet
  python shuffle.py | forebay fs prefetch --order -
  forebay fs prefetch --cancel 5f3a9c0e12b47d68`,
	}

	cmd.Flags().StringVar(&order, "order", "", "read the paths from this local `file`, or - for standard input")
	cmd.Flags().StringVar(&cancel, "cancel", "", "make the workers forget the plan with this `ID`")
	cmd.MarkFlagsOneRequired("order", "cancel")
	cmd.MarkFlagsMutuallyExclusive("order", "cancel")

	cmd.RunE = dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, args []string) error {
		if cmd.Flags().Changed("cancel") {
			return cancelPlan(ctx, con, c, cancel)
		}

		dir := dfs.Root
		if len(args) > 0 {
			var err error
			dir, err = dfs.ParsePath(args[0])
			if err != nil {
				return err
			}
		}

		var failed console.Failures
		names, err := readOrder(con, order, dir, &failed)
		if err != nil {
			return cmp.Or(failed.Result(), err)
		}

		failed.Add(con, announcePlan(ctx, con, c, names))
		return failed.Result()
	})
	return cmd
}

// maxOrderBytes bounds an order file to over ten million paths.
const maxOrderBytes = 1 << 30

// readOrder returns the absolute paths in an order file. It skips empty lines.
func readOrder(con *console.Console, file string, dir dfs.Path, failed *console.Failures) ([]string, error) {
	names, err := readList(con, file, maxOrderBytes, failed)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read the order from", file,
			"it is empty: give one path on each line")
	}

	for i, name := range names {
		if !strings.HasPrefix(name, "/") {
			names[i] = path.Join(string(dir), name)
		}
	}
	return names, nil
}

func announcePlan(ctx context.Context, con *console.Console, c *client.Client, names []string) error {
	bar := con.NewStepProgress("looking up files", len(names))
	id, err := c.Prefetch(ctx, func(yield func(string) bool) {
		for i := 0; i < len(names) && yield(names[i]); i++ {
			bar.Advance(1)
		}
	})

	bar.End()
	if err != nil {
		return err
	}

	plan := planJSON{fmt.Sprintf("%016x", uint64(id)), len(names)}
	if con.AsJSON() {
		return con.PrintJSON(plan)
	}

	con.Printf("plan %s: %d files\n", plan.Plan, plan.Files)
	return nil
}

func cancelPlan(ctx context.Context, con *console.Console, c *client.Client, text string) error {
	const op = "cancel plan"
	id, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, op, text, "want the ID that 'forebay fs prefetch --order' printed")
	}

	switch existed, err := c.CancelPrefetch(ctx, client.PlanID(id)); {
	case err != nil:
		return err
	case !existed:
		return dfs.Errorf(dfs.NotFound, op, text, "no worker has this plan: it has ended or expired")
	case con.AsJSON():
		return con.PrintJSON(planJSON{Plan: text})
	}

	con.Printf("plan %s: canceled\n", text)
	return nil
}
