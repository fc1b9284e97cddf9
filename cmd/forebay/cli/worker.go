package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// workerCommands are what `forebay worker` has beside running one.
func workerCommands(a *app) []*cobra.Command {
	return []*cobra.Command{workerListCommand(a), decommissionCommand(a)}
}

// workerInfo is a worker as JSON has it. Scripts depend on its names: append only.
// A worker that leaves has the state of its leaving. "stopped" says only that it is away, and not that it could be stopped by then: what it
// alone had is lost for as long as it does not come back.
type workerInfo struct {
	ID            string            `json:"id"`
	Address       string            `json:"address"`
	State         admin.WorkerState `json:"state"` // live, registering, leaving, can be stopped, stopped, LOST
	Blocks        int64             `json:"blocks"`
	UsedBytes     int64             `json:"usedBytes"`
	CapacityBytes int64             `json:"capacityBytes"`
	LastHeartbeat time.Time         `json:"lastHeartbeat"`
	Version       string            `json:"version"`
	Leaving       *leavingInfo      `json:"decommission,omitempty"`
}

// leavingInfo is how far a worker is that was told to leave. The counts are of the last look, which may be some seconds old.
// A new leader looks anew: until its first round is over canStop is false and the counts are 0, also for workers that could be stopped before.
type leavingInfo struct {
	Since   time.Time `json:"since"`
	CanStop bool      `json:"canStop"`
	Files   int64     `json:"files"`   // that had too few copies elsewhere
	Writing int64     `json:"writing"` // files that are still being written, and have blocks there
	Job     uint64    `json:"job,omitempty"`
	Problem string    `json:"problem,omitempty"`
}

// describeWorker joins what two services of the master say of one worker: the registry, which knows whether it lives, and the list of those that
// leave, which outlives them. leaving is nil for one that stays.
func describeWorker(w *client.Worker, leaving *pb.LeavingWorker) workerInfo {
	info := workerInfo{
		ID: string(w.ID), Address: w.Address, State: admin.StateOf(w.Live, w.Registered, false), Blocks: w.Blocks,
		UsedBytes: w.UsedBytes(), CapacityBytes: w.CapacityBytes(), LastHeartbeat: w.LastHeartbeat.UTC(), Version: w.Version,
	}
	if leaving == nil {
		return info
	}
	info.Leaving = &leavingInfo{
		Since: time.Unix(0, leaving.Since).UTC(), CanStop: leaving.Ready, Files: leaving.Files, Writing: leaving.Writing, Job: leaving.Job, Problem: leaving.Problem,
	}
	switch {
	case !w.Live:
		info.State = admin.WorkerStopped
	case leaving.Ready:
		info.State = admin.WorkerDecommissioned
	default:
		info.State = admin.WorkerDecommissioning
	}
	return info
}

// waitsFor says what keeps a worker from being stopped; "" before the cluster has looked, and when nothing does.
// A problem comes first, since only that needs somebody to do something. Files to copy come before files under way: copies are made by
// the cluster, and what is being written mostly ends by itself.
func (l *leavingInfo) waitsFor() string {
	switch {
	case l == nil || l.CanStop:
		return ""
	case l.Problem != "":
		return l.Problem
	case l.Files > 0:
		return fmt.Sprintf("%d files have to be copied", l.Files)
	case l.Writing > 0:
		return fmt.Sprintf("%d files are still being written", l.Writing)
	}
	return ""
}

// workerColumns has room for ids of 36 characters, as UUIDs have, and for an IPv4 address with its port. What is longer pushes the rest of
// its line aside and is never cut: both are copied into commands.
const workerColumns = "%-36v  %-21v  %-15v  %-7v  %-9v  %-9v  %-14v  %v\n"

// workerListCommand asks twice, for the workers and for those that leave. One that comes or goes in between is shown as the first answer has
// it. A worker that the registry has forgotten is not listed, though it may still be noted as leaving.
func workerListCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List workers, and how far those are that leave", Args: cobra.NoArgs, Example: "  forebay worker ls --json",
		RunE: a.run(func(ctx context.Context, c *client.Client, _ []string) error {
			workers, err := c.Workers(ctx)
			if err != nil {
				return err
			}
			leaving, err := c.Decommission(ctx)
			if err != nil {
				return err
			}
			out := &listing{a: a}
			defer out.end()
			if !a.asJSON() {
				a.printf(workerColumns, "ID", "ADDRESS", "STATE", "BLOCKS", "USED", "CAPACITY", "LAST HEARTBEAT", "WAITING FOR")
			}
			for i := range workers {
				info := describeWorker(&workers[i], leavingOf(leaving, string(workers[i].ID)))
				if err := out.add(info, func(w io.Writer) {
					fmt.Fprintf(w, workerColumns, escape(info.ID), escape(info.Address), info.State, info.Blocks, bytesText(info.UsedBytes, true),
						bytesText(info.CapacityBytes, true), a.ago(workers[i].LastHeartbeat), escape(info.Leaving.waitsFor()))
				}); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// leavingOf finds a worker by id or address; nil: it stays. Of several at one address the last one is meant: those before it were stopped, and
// are still in the list since they could come back.
func leavingOf(all []*pb.LeavingWorker, name string) *pb.LeavingWorker {
	for _, w := range slices.Backward(all) {
		if w.Id == name || w.Address == name {
			return w
		}
	}
	return nil
}

// decommissionCommand changes all workers that are named or none. Whoever waits for it may give up: the cluster goes on.
// It returns as soon as the decision is on record, which outlives leaders and restarts of the workers.
func decommissionCommand(a *app) *cobra.Command {
	watch, cancel := false, false
	cmd := &cobra.Command{
		Use: "decommission ID|ADDRESS...", Short: "Have workers give up what only they have, so that they can be stopped for good", Args: cobra.MinimumNArgs(1),
		Long: "Have workers give up what only they have, so that they can be stopped for good.\n\n" +
			"From now on they take nothing new and are asked last. What the under store does not have yet is copied to other workers, as many\n" +
			"times as its writers asked for; nothing is removed. `forebay worker ls` says when a worker can be stopped, and what it waits for.\n" +
			"A worker that is started again still leaves, until --cancel. Cached copies of what an under store has are not moved: other workers\n" +
			"fetch it when it is read, or before that with `forebay job submit load`.",
		Example: "  forebay worker decommission 10.0.0.7:29999 --watch && ssh 10.0.0.7 systemctl disable --now forebay-worker\n" +
			"  forebay worker decommission --cancel 10.0.0.7:29999",
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "wait until all of them can be stopped")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "have them stay after all")
	cmd.RunE = a.run(func(ctx context.Context, c *client.Client, args []string) error {
		if cancel && watch {
			return dfs.Errorf(dfs.InvalidArgument, "decommission", "", "--cancel has workers stay, and leaves nothing to --watch")
		}
		if cancel {
			_, err := c.Recommission(ctx, args...)
			return err
		}
		all, err := c.Decommission(ctx, args...)
		if err == nil && watch {
			all, err = awaitLeaving(ctx, a, c, args)
		}
		if err != nil {
			return err
		}
		out := &listing{a: a}
		defer out.end()
		// The answer lists all that leave, whoever decided it. Only those that were named here are this command's.
		for _, name := range args {
			w := leavingOf(all, name)
			if w == nil {
				continue // somebody has just cancelled it
			}
			info := describeWorker(&client.Worker{Live: true}, w)
			if err := out.add(map[string]any{"id": w.Id, "address": w.Address, "state": info.State, "decommission": info.Leaving}, func(out io.Writer) {
				fmt.Fprintf(out, "%s at %s: %s\n", escape(w.Id), escape(w.Address), info.State)
			}); err != nil {
				return err
			}
		}
		return nil
	})
	return cmd
}

// awaitLeaving waits until workers can be stopped, and tells what they wait for when that changes. One that somebody has stay meanwhile will
// never come that far: Conflict.
// What they wait for goes to the error stream: the other one has the outcome alone, which scripts read. A change of leader shows as a worker
// that is not ready for some seconds more, and ends nothing.
func awaitLeaving(ctx context.Context, a *app, c *client.Client, names []string) ([]*pb.LeavingWorker, error) {
	for said := ""; ; {
		all, err := c.Decommission(ctx)
		if err != nil {
			return nil, err
		}
		ready, says := 0, ""
		for _, name := range names {
			w := leavingOf(all, name)
			if w == nil {
				return nil, dfs.Errorf(dfs.Conflict, "decommission", name, "somebody has it stay")
			}
			info := describeWorker(&client.Worker{Live: true}, w)
			if info.Leaving.CanStop {
				ready++
			} else if waits := info.Leaving.waitsFor(); waits != "" {
				says += fmt.Sprintf("%s: %s\n", escape(w.Address), escape(waits))
			}
		}
		if ready == len(names) {
			return all, nil
		}
		if says != said && !a.flags.quiet {
			said = says
			fmt.Fprint(a.Err, says)
		}
		if err := a.h.Sleep(ctx, watchPause); err != nil {
			return nil, dfs.Errorf(dfs.Canceled, "decommission", "", "the workers leave all the same: `forebay worker ls` says how far they are, --cancel has them stay")
		}
	}
}
