package servercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// workerCommands returns the subcommands of "forebay worker".
func workerCommands(con *console.Console, dialer *connection.Dialer, h host.Host) []*cobra.Command {
	return []*cobra.Command{workerListCommand(con, dialer, h), decommissionCommand(con, dialer, h)}
}

// workerInfo is the JSON form of a worker.
type workerInfo struct {
	ID            string            `json:"id"`
	Address       string            `json:"address"`
	Machine       string            `json:"machine,omitempty"`
	Zone          string            `json:"zone,omitempty"`
	State         admin.WorkerState `json:"state"`
	Blocks        int64             `json:"blocks"`
	UsedBytes     int64             `json:"usedBytes"`
	CapacityBytes int64             `json:"capacityBytes"`
	LastHeartbeat time.Time         `json:"lastHeartbeat"`
	Version       string            `json:"version"`
	Decommission  *decommissionInfo `json:"decommission,omitempty"`
}

// decommissionInfo is the progress of a worker's decommissioning, as of the last time that the
// leader checked the worker's files. After a master failover, CanStop is false and the counts are
// zero until the new leader has checked them.
type decommissionInfo struct {
	Since   time.Time `json:"since"`
	CanStop bool      `json:"canStop"`
	Files   int64     `json:"files"`   // files that do not yet have enough replicas on other workers
	Writing int64     `json:"writing"` // incomplete files with blocks on the worker
	Job     uint64    `json:"job,omitempty"`
	Problem string    `json:"problem,omitempty"`

	RemainingBlocks int64 `json:"remainingBlocks,omitempty"` // cached blocks still to be handed over
	SkippedBlocks   int64 `json:"skippedBlocks,omitempty"`   // cached blocks that no worker has taken
}

// DescribeWorker combines a worker's registry entry with its decommissioning state, which is nil
// for a worker in service.
func DescribeWorker(w *admin.Worker, decommission *pb.DecommissioningWorker) workerInfo {
	info := workerInfo{
		ID: string(w.ID), Address: w.Address, State: admin.StateOf(w.Live, w.Registered, false), Blocks: w.Blocks,
		UsedBytes: w.UsedBytes(), CapacityBytes: w.CapacityBytes(), LastHeartbeat: w.LastHeartbeat.UTC(),
		Version: w.Version, Machine: w.Machine, Zone: w.Zone,
	}

	if decommission == nil {
		return info
	}

	info.Decommission = &decommissionInfo{
		Since: time.Unix(0, decommission.Since).UTC(), CanStop: decommission.Ready, Files: decommission.Files,
		Writing: decommission.Writing, Job: decommission.Job, Problem: decommission.Problem,
		RemainingBlocks: decommission.Handover.GetRemainingBlocks(),
		SkippedBlocks:   decommission.Handover.GetSkippedBlocks(),
	}

	switch {
	case !w.Live:
		info.State = admin.WorkerStopped
	case decommission.Ready:
		info.State = admin.WorkerDecommissioned
	default:
		info.State = admin.WorkerDecommissioning
	}
	return info
}

// WaitsFor returns the most important reason why the worker cannot be stopped yet, or "" if none is
// known. l.Problem takes precedence, because it needs an operator's attention.
func (l *decommissionInfo) WaitsFor() string {
	switch {
	case l == nil || l.CanStop:
		return ""
	case l.Problem != "":
		return l.Problem
	case l.Files > 0:
		return fmt.Sprintf("%d files have to be copied", l.Files)
	case l.Writing > 0:
		return fmt.Sprintf("%d files are still being written", l.Writing)
	case l.RemainingBlocks > 0:
		return fmt.Sprintf("%d cached blocks have to be handed over", l.RemainingBlocks)
	}
	return ""
}

// workerColumns is the format of a row in the worker list. The first two columns fit a UUID and an
// IPv4 address with a port. Longer values are not truncated.
const workerColumns = "%-36v  %-21v  %-15v  %-7v  %-9v  %-9v  %-14v  %-14v  %v\n"

func workerListCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List workers and their decommissioning progress", Args: cobra.NoArgs,
		Example: "  forebay worker ls --json",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			workers, err := admin.For(c).Workers(ctx)
			if err != nil {
				return err
			}

			decommission, err := admin.For(c).Decommission(ctx)
			if err != nil {
				return err
			}

			out := con.NewListing()
			defer out.End()

			if !con.AsJSON() {
				con.Printf(workerColumns, "ID", "ADDRESS", "STATE", "BLOCKS", "USED", "CAPACITY",
					"LAST HEARTBEAT", "ZONE", "WAITING FOR")
			}

			for i := range workers {
				info := DescribeWorker(&workers[i], findDecommission(decommission, string(workers[i].ID)))
				if err := out.Add(info, func(w io.Writer) {
					fmt.Fprintf(w, workerColumns, console.Escape(info.ID), console.Escape(info.Address), info.State,
						info.Blocks,
						console.BytesText(info.UsedBytes, true),
						console.BytesText(info.CapacityBytes, true), console.Ago(h, workers[i].LastHeartbeat),
						console.Escape(cmp.Or(info.Zone, "-")), console.Escape(info.Decommission.WaitsFor()))
				}); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// findDecommission returns the entry with the given worker ID or address, or nil. If several
// workers have used the address, it returns the latest.
func findDecommission(all []*pb.DecommissioningWorker, name string) *pb.DecommissioningWorker {
	for _, w := range slices.Backward(all) {
		if w.Id == name || w.Address == name {
			return w
		}
	}
	return nil
}

// decommissionCommand returns the worker decommission command. If any named worker is unknown, no
// worker is decommissioned. The master records the decision in its journal, so it survives
// failovers and worker restarts.
func decommissionCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	watch, cancel := false, false
	cmd := &cobra.Command{
		Use: "decommission ID|ADDRESS...", Short: "Drain workers so that they can be removed safely",
		Args: cobra.MinimumNArgs(1),
		Long: `Prepare workers for removal from the cluster, so that no data is lost when you stop them.

The workers stop accepting new data, and clients prefer other workers for reads. Data that is not
yet in the under store is copied to other workers; nothing is deleted. 'forebay worker ls' shows
when a worker is decommissioned and can be stopped. A worker stays decommissioned, even across
restarts, until you use --cancel.

Cached copies of files that are in the under store are handed over too, as far as the other workers
have free or idle space.`,
		Example: "  forebay worker decommission 10.0.0.7:29999 --watch && ssh 10.0.0.7 systemctl disable --now " +
			"forebay-worker\n" +
			"  forebay worker decommission --cancel 10.0.0.7:29999",
	}

	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "wait until all of the workers can be stopped")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "return the workers to service")

	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		if cancel && watch {
			return dfs.Errorf(dfs.InvalidArgument, "decommission", "", "--cancel cannot be combined with --watch")
		}
		if cancel {
			_, err := admin.For(c).Recommission(ctx, args...)
			return err
		}

		all, err := admin.For(c).Decommission(ctx, args...)
		if err == nil && watch {
			all, err = awaitDecommission(ctx, con, h, c, args)
		}
		if err != nil {
			return err
		}

		out := con.NewListing()
		defer out.End()

		// The response lists all decommissioning workers. Print only the named ones.
		for _, name := range args {
			w := findDecommission(all, name)
			if w == nil {
				continue // Another user has canceled this worker's decommissioning.
			}

			info := DescribeWorker(&admin.Worker{Live: true}, w)
			if err := out.Add(map[string]any{
				"id": w.Id, "address": w.Address, "state": info.State, "decommission": info.Decommission,
			}, func(out io.Writer) {
				fmt.Fprintf(out, "%s at %s: %s\n", console.Escape(w.Id), console.Escape(w.Address), info.State)
				if n := info.Decommission.SkippedBlocks; n > 0 {
					fmt.Fprintf(out, "  %d cached blocks were not moved: the other workers are full or failing\n", n)
				}
			}); err != nil {
				return err
			}
		}
		return nil
	})
	return cmd
}

// awaitDecommission polls until all named workers can be stopped, printing progress to standard
// error. It returns Conflict if a decommissioning is canceled meanwhile.
func awaitDecommission(
	ctx context.Context, con *console.Console, h host.Host, c *client.Client, names []string,
) ([]*pb.DecommissioningWorker, error) {
	for said := ""; ; {
		all, err := admin.For(c).Decommission(ctx)
		if err != nil {
			return nil, err
		}

		ready, message := 0, ""
		for _, name := range names {
			w := findDecommission(all, name)
			if w == nil {
				return nil, dfs.Errorf(dfs.Conflict, "decommission", name, "the decommissioning was canceled")
			}
			info := DescribeWorker(&admin.Worker{Live: true}, w)
			if info.Decommission.CanStop {
				ready++
			} else if waits := info.Decommission.WaitsFor(); waits != "" {
				message += fmt.Sprintf("%s: %s\n", console.Escape(w.Address), console.Escape(waits))
			}
		}

		if ready == len(names) {
			return all, nil
		}
		if message != said && !con.Quiet {
			said = message
			fmt.Fprint(con.Err, message)
		}
		if err := h.Sleep(ctx, jobcmd.PollInterval); err != nil {
			return nil, dfs.Errorf(dfs.Canceled, "decommission", "",
				"the decommissioning continues: see `forebay worker ls`, or undo it with --cancel")
		}
	}
}
