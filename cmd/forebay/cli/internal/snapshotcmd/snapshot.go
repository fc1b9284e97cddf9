// Package snapshotcmd implements `forebay snapshot`, which manages dataset snapshots.
package snapshotcmd

import (
	"cmp"
	"context"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// commands builds the subcommands.
type commands struct {
	con    *console.Console
	dialer *connection.Dialer
	h      host.Host
}

// Command returns the snapshot command.
func Command(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	s := commands{con, dialer, h}
	return cmdline.Group(&cobra.Command{
		Use: "snapshot", Short: "Create and manage fixed versions of datasets",
		Long: `Manage dataset snapshots. A dataset snapshot is a fixed, read-only version of a directory tree, which
every interface can read at DIR/.snapshot/NAME. A read there returns the original bytes or an error,
however the tree changes.

A snapshot's manifest lists its files. It is kept in a repository, the hidden directory
.forebay-snapshots in an under store, from which other clusters can import it.`,
		Example: `  forebay snapshot create /data/imagenet v1
  forebay fs ls /data/imagenet/.snapshot/v1/train
  forebay snapshot diff /data/imagenet v1 v2`,
	}, s.create(), s.list(), s.show(), s.diff(), s.verify(), s.remove(), s.importStored(), s.chmod(), s.prune())
}

// onDirectory returns a RunE function for a command whose first argument is a directory, by default
// the root. do gets the other arguments.
func (s commands) onDirectory(do func(context.Context, *client.Client, dfs.Path, []string) error) cmdline.RunFunc {
	return s.dialer.RunOn(connection.FirstPath, func(ctx context.Context, c *client.Client, args []string) error {
		if len(args) == 0 {
			return do(ctx, c, dfs.Root, nil)
		}

		dir, err := dfs.ParsePath(args[0])
		if err != nil {
			return err
		}
		return do(ctx, c, dir, args[1:])
	})
}

// Limits of one completion.
const (
	completionTimeout = 2 * time.Second
	maxCompletions    = 1000
)

// complete completes a directory, and then up to the given number of its snapshots' names.
func (s commands) complete(names int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) (found []string, _ cobra.ShellCompDirective) {
		c, err := s.dialer.Connect()
		if err != nil || len(args) > names {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}

		ctx, cancel := s.h.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()

		if len(args) == 0 {
			return directories(ctx, c, typed), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		for record, err := range admin.For(c).Snapshots(ctx, dfs.Path(path.Clean(args[0])), false) {
			if err == nil && strings.HasPrefix(record.Name, typed) {
				found = append(found, console.Escape(record.Name))
			}
		}
		return found, cobra.ShellCompDirectiveNoFileComp
	}
}

func directories(ctx context.Context, c *client.Client, typed string) (found []string) {
	dir, prefix := path.Split(cmp.Or(typed, "/"))
	for e, err := range c.List(ctx, dir, client.WithoutSync()) {
		if err != nil || len(found) == maxCompletions {
			break
		}
		if e.IsDir() && strings.HasPrefix(e.Name, prefix) {
			found = append(found, dir+console.Escape(e.Name)+"/")
		}
	}
	return found
}

// directoryFlag adds a flag whose value is a directory of the namespace.
func (s commands) directoryFlag(cmd *cobra.Command, value *dfs.Path, name, usage string) {
	cmd.Flags().StringVar((*string)(value), name, "", usage)
	complete := func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return s.complete(0)(cmd, nil, typed)
	}
	_ = cmd.RegisterFlagCompletionFunc(name, complete) // The flag exists.
}
