package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client/admin"
)

// adminCommand groups the commands for operators. Most contact each master directly and need
// neither a leader nor a session.
func adminCommand(a *app) *cobra.Command {
	journal := group(&cobra.Command{
		Use: "journal", Short: "Manage the masters' Raft journal",
		Long: `Manage the journal, the log of all metadata changes that the masters replicate with Raft.`,
	},
		quorumCommand(a), checkpointCommand(a))
	return group(&cobra.Command{Use: "admin", Short: "Operate a cluster"},
		reportCommand(a), doctorCommand(a), backupCommand(a), restoreCommand(a), recoverCommand(a),
		upgradeCommand(a), collectCommand(a), cacheAdviceCommand(a), traceCommand(a), journal)
}

// onMasters returns a RunE function that calls do with the configured masters.
func (a *app) onMasters(do func(ctx context.Context, m *admin.Masters, args []string) error) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		h, err := a.secureHost()
		if err != nil {
			return err
		}
		m := admin.NewMasters(h, a.config.Config.Client.Masters, a.config.Config.Client.Timeout)
		defer m.Close()
		return a.withCluster(cmd, func(ctx context.Context) error { return do(ctx, m, args) })
	}
}

func reportCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "report", Short: "Summarize the state of the masters and workers", Args: cobra.NoArgs,
		Long: "Print an overview of the cluster: the leader's state, journal and namespace size, and " +
			"each\nworker's state and cache usage. If there is no leader, print the view of any master.",
		Example: "  forebay admin report\n  forebay admin report --json",
		RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			r, err := m.Report(ctx)
			if err != nil {
				return err
			}
			if a.asJSON() {
				return a.printJSON(r)
			}
			return printReport(a, r)
		}),
	}
}

func printReport(a *app, r *admin.Report) error {
	if err := a.table("MASTER\t"+r.Node, func(row func(...any)) { masterRows(r, row) }); err != nil {
		return err
	}
	a.printf("\n")
	err := a.table("WORKER\tADDRESS\tSTATE\tBLOCKS\tUSED\tCAPACITY\tLAST HEARTBEAT", func(row func(...any)) {
		for _, w := range r.Workers {
			row(w.ID, w.Address, w.State, w.Blocks, bytesText(w.UsedBytes, true), bytesText(w.CapacityBytes, true),
				a.ago(w.LastHeartbeat))
		}
	})
	for _, p := range r.Problems {
		a.printf("\nproblem: %s\n", escape(p))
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
	row("inode store", bytesText(r.InodeStoreBytes, true))
	row("inode cache", fmt.Sprintf("%s, %.1f%% hits", bytesText(r.InodeCacheBytes, true), hits))
	row("journal", fmt.Sprintf("%s, from index %d", bytesText(r.JournalBytes, true), r.FirstLogIndex))
	row("committed / applied / flushed", fmt.Sprintf("%d / %d / %d", r.CommitIndex, r.AppliedIndex, r.FlushedIndex))
	row("mounts", r.Mounts)
}

// ago formats the time elapsed since t. If t is from a master's clock, clock skew can make the
// result negative.
func (a *app) ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return a.h.Now().Sub(t).Round(100*time.Millisecond).String() + " ago"
}

func doctorCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "doctor", Short: "Check the cluster for problems", Args: cobra.NoArgs,
		Long: `Check every master, worker and under store, and print each problem with its remedy.
The exit code is 1 if there are any problems.`,
		Example: "  forebay admin doctor",
		RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			d, err := m.Doctor(ctx)
			switch {
			case err != nil:
				return err
			case a.asJSON():
				err = a.printJSON(d)
			case len(d.Problems) == 0:
				a.printf("no problems: %d masters answered\n", d.Masters)
			default:
				for _, p := range d.Problems {
					a.printf("%s\n", escape(p))
				}
			}
			if err == nil && len(d.Problems) > 0 {
				return errFalse
			}
			return err
		}),
	}
}

func checkpointCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "checkpoint", Short: "Take a checkpoint on each master and trim its journal",
		Long: `Reduce the disk space that the masters' journal (their log of metadata changes) uses. Each master
writes its current state to disk, and then deletes the journal entries that it no longer needs.`,
		Args:    cobra.NoArgs,
		Example: "  forebay admin journal checkpoint",
		RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			out := &listing{a: a}
			defer out.end()
			var failed failures
			for _, address := range m.Addresses() {
				index, err := m.Checkpoint(ctx, address)
				if err == nil {
					err = out.add(map[string]any{"master": address, "index": index}, func(w io.Writer) {
						fmt.Fprintf(w, "%s: checkpoint at index %d\n", address, index)
					})
				}
				failed.add(a, err)
			}
			return failed.result()
		}),
	}
}

func quorumCommand(a *app) *cobra.Command {
	type action func(ctx context.Context, m *admin.Masters, args []string) (*admin.Membership, error)
	command := func(use, short string, args int, do action) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: cobra.ExactArgs(args),
			RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
				membership, err := do(ctx, m, args)
				if err != nil {
					return err
				}
				return printMembership(a, membership)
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

func printMembership(a *app, q *admin.Membership) error {
	if a.asJSON() {
		return a.printJSON(q)
	}
	a.printf("term %d, leader for clients %s\n", q.Term, cmp.Or(q.Leader, "not yet known"))
	return a.table("ID\tJOURNAL ADDRESS\tVOTER\tLEADER", func(row func(...any)) {
		for _, m := range q.Members {
			row(m.ID, m.JournalAddress, m.Voter, m.Leader)
		}
	})
}

func upgradeCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "upgrade", Short: "Finish a rolling upgrade by enabling the new build's features", Args: cobra.NoArgs,
		Long: `Finish a rolling upgrade, after every master has been restarted with the new build. The command
raises the cluster version, which determines the features that the masters may use, to the latest
that the new build supports.

Until you run it, features that older masters do not understand are refused, and any master can
be rolled back to the older build. Afterwards, rollback is impossible. Nothing changes unless
every master responds and runs the new build.`,
		Example: "  forebay admin backup before.backup && forebay admin upgrade",
		RunE: a.onMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			from, to, err := m.Upgrade(ctx)
			switch {
			case err != nil:
				return err
			case a.asJSON():
				return a.printJSON(map[string]uint32{"from": from, "to": to})
			case from == to:
				a.printf("the cluster version is already %d\n", to)
			default:
				a.printf("raised the cluster version from %d to %d\n", from, to)
			}
			return nil
		}),
	}
}
