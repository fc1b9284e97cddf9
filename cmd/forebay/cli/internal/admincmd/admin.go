// Package admincmd implements `forebay admin` and `forebay top`.
package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
)

// Command groups the commands for operators. Most contact each master directly and need
// neither a leader nor a session.
func Command(con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host) *cobra.Command {
	journal := cmdline.Group(&cobra.Command{
		Use: "journal", Short: "Manage the masters' Raft journal",
		Long: `Manage the journal, the log of all metadata changes that the masters replicate with Raft.`,
	},
		quorumCommand(con, dialer), checkpointCommand(con, dialer))
	return cmdline.Group(&cobra.Command{Use: "admin", Short: "Operate a cluster"},
		reportCommand(con, dialer, h), doctorCommand(con, dialer), backupCommand(con, dialer, h),
		restoreCommand(con, conf, h), recoverCommand(con, conf, h), convertCommand(con, h),
		heldCommand(con, dialer),
		upgradeCommand(con, dialer), collectCommand(con, conf, dialer, h), cacheAdviceCommand(con, dialer, h),
		traceCommand(con, dialer, h), waitCommand(con, conf, dialer), journal)
}

func reportCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "report", Short: "Summarize the state of the masters and workers", Args: cobra.NoArgs,
		Long: "Print an overview of the cluster: the leader's state, journal and namespace size, and " +
			"each\nworker's state and cache usage. If there is no leader, print the view of any master.",
		Example: "  forebay admin report\n  forebay admin report --json",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			r, err := m.Report(ctx)
			if err != nil {
				return err
			}
			if con.AsJSON() {
				return con.PrintJSON(r)
			}
			return printReport(con, h, r)
		}),
	}
}

func printReport(con *console.Console, h host.Host, r *admin.Report) error {
	if err := con.Table("MASTER\t"+r.Node, func(row func(...any)) { masterRows(r, row) }); err != nil {
		return err
	}

	con.Printf("\n")
	err := con.Table("WORKER\tADDRESS\tSTATE\tBLOCKS\tUSED\tCAPACITY\tLAST HEARTBEAT", func(row func(...any)) {
		for _, w := range r.Workers {
			row(w.ID, w.Address, w.State, w.Blocks, console.BytesText(w.UsedBytes, true),
				console.BytesText(w.CapacityBytes, true),
				console.Ago(h, w.LastHeartbeat))
		}
	})

	for _, p := range r.Problems {
		con.Printf("\nproblem: %s\n", console.Escape(p))
	}
	return err
}

func masterRows(r *admin.Report, row func(...any)) {
	state := "follower"
	if r.Serving {
		state = "leader, serving"
	}

	hits := 0.0
	if lookups := r.InodeCacheHits + r.InodeCacheMisses; lookups > 0 {
		hits = 100 * float64(r.InodeCacheHits) / float64(lookups)
	}

	row("state", state)
	row("leader", r.Leader)
	row("cluster", r.Cluster)
	row("version", r.Version)
	row("cluster version", fmt.Sprintf("%d; this build supports up to %d", r.ClusterVersion, r.LatestClusterVersion))
	row("started", r.Started.Local().Format(time.DateTime))
	row("inodes", r.Inodes)
	row("blocks", r.Blocks)
	row("sessions", r.Sessions)
	row("files to persist", r.FilesToPersist)
	row("inode store", console.BytesText(r.InodeStoreBytes, true))
	row("inode cache", fmt.Sprintf("%s, %.1f%% hits", console.BytesText(r.InodeCacheBytes, true), hits))
	row("journal", fmt.Sprintf("%s, from index %d", console.BytesText(r.JournalBytes, true), r.FirstLogIndex))
	row("committed / applied / flushed", fmt.Sprintf("%d / %d / %d", r.CommitIndex, r.AppliedIndex, r.FlushedIndex))
	row("mounts", r.Mounts)
}

func doctorCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use: "doctor [PATH]", Short: "Check the cluster for problems", Args: cobra.MaximumNArgs(1),
		Long: `Check every master, worker and under store, and print each problem with its remedy.
The exit code is 1 if there are any problems. Advice on costly settings does not affect it.

A local PATH under a FUSE mount selects the cluster of that mount, and also checks the mount
for unsent files.`,
		Example: "  forebay admin doctor\n  forebay admin doctor ~/data",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			d, err := m.Doctor(ctx)
			if err == nil && dialer.MountProblems != nil {
				d.Problems = append(d.Problems, dialer.MountProblems(ctx)...)
			}

			switch {
			case err != nil:
				return err
			case con.AsJSON():
				err = con.PrintJSON(d)
			case len(d.Problems) == 0:
				con.Printf("no problems; masters that answered: %d\n", d.Masters)
			default:
				for _, p := range d.Problems {
					con.Printf("%s\n", console.Escape(p))
				}
			}

			if !con.AsJSON() {
				for _, advice := range d.Advice {
					con.Printf("advice: %s\n", console.Escape(advice))
				}
			}

			if err == nil && len(d.Problems) > 0 {
				return exitcode.ErrFalse
			}
			return err
		}),
	}

	cmd.RunE = dialer.Located(connection.AllPaths, cmd.RunE)
	return cmd
}

func checkpointCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "checkpoint", Short: "Take a checkpoint on each master and trim its journal",
		Long: `Reduce the disk space that the masters' journal (their log of metadata changes) uses. Each master
writes its current state to disk, and then deletes the journal entries that it no longer needs.`,
		Args:    cobra.NoArgs,
		Example: "  forebay admin journal checkpoint",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			out := con.NewListing()
			defer out.End()

			var failed console.Failures
			for _, address := range m.Addresses() {
				index, err := m.Checkpoint(ctx, address)
				if err == nil {
					err = out.Add(map[string]any{"master": address, "index": index}, func(w io.Writer) {
						fmt.Fprintf(w, "%s: checkpoint at index %d\n", address, index)
					})
				}
				failed.Add(con, err)
			}
			return failed.Result()
		}),
	}
}

func quorumCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	type action func(ctx context.Context, m *admin.Masters, args []string) (*admin.Membership, error)
	command := func(use, short string, args int, do action) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: cobra.ExactArgs(args),
			RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
				membership, err := do(ctx, m, args)
				if err != nil {
					return err
				}
				return printMembership(con, membership)
			}),
		}
	}

	quorum := command("quorum", "List, add or remove the members of the masters' Raft group", 0,
		func(ctx context.Context, m *admin.Masters, _ []string) (*admin.Membership, error) {
			return m.Membership(ctx)
		})
	quorum.Args = cobra.NoArgs
	quorum.Example = `  forebay admin journal quorum
  forebay admin journal quorum add master-4 10.0.0.4:19997
  forebay admin journal quorum remove master-1
  forebay admin journal quorum transfer any`

	quorum.AddCommand(
		command("add ID JOURNAL-ADDRESS",
			"Add a running master to the Raft group, given its master.id and master.journal.address", 2,
			func(ctx context.Context, m *admin.Masters, args []string) (*admin.Membership, error) {
				return m.AddMember(ctx, args[0], args[1])
			}),
		command("remove ID", "Remove the master with this ID from the Raft group", 1,
			func(ctx context.Context, m *admin.Masters, args []string) (*admin.Membership, error) {
				return m.RemoveMember(ctx, args[0])
			}),
		command("transfer ID|any", "Make the master with this ID the leader; with 'any', the current leader chooses", 1,
			func(ctx context.Context, m *admin.Masters, args []string) (*admin.Membership, error) {
				return m.TransferLeadership(ctx, args[0])
			}),
	)
	return quorum
}

func printMembership(con *console.Console, q *admin.Membership) error {
	if con.AsJSON() {
		return con.PrintJSON(q)
	}
	con.Printf("term %d, leader for clients %s\n", q.Term, cmp.Or(q.Leader, "not yet known"))
	return con.Table("ID\tJOURNAL ADDRESS\tVOTER\tLEADER", func(row func(...any)) {
		for _, m := range q.Members {
			row(m.ID, m.JournalAddress, m.Voter, m.Leader)
		}
	})
}

func upgradeCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "upgrade", Short: "Finish a rolling upgrade by enabling the new build's features", Args: cobra.NoArgs,
		Long: `Finish a rolling upgrade, after every master has been restarted with the new build. The command
raises the cluster version, which determines the features that the masters may use, to the latest
that the new build supports.

Until you run it, features that older masters do not understand are refused, and any master can
be rolled back to the older build. Afterwards, rollback is impossible. Nothing changes unless
every master responds and runs the new build.`,
		Example: "  forebay admin backup before.backup && forebay admin upgrade",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			from, to, err := m.Upgrade(ctx)
			switch {
			case err != nil:
				return err
			case con.AsJSON():
				return con.PrintJSON(map[string]uint32{"from": from, "to": to})
			case from == to:
				con.Printf("the cluster version is already %d\n", to)
			default:
				con.Printf("raised the cluster version from %d to %d\n", from, to)
			}
			return nil
		}),
	}
}
