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
	con     *console.Console
	dialer  *connection.Dialer
	h       host.Host
	options *[]string // of a store
}

// Command returns the snapshot command.
func Command(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	s := commands{con, dialer, h, new([]string)}
	cmd := cmdline.Group(&cobra.Command{
		Use: "snapshot", Short: "Create and manage fixed versions of datasets",
		Long: `Manage dataset snapshots. A dataset snapshot is a fixed, read-only version of a directory tree, which
every interface can read at DIR/.snapshot/NAME. A read there returns the original bytes or an error,
however the tree changes.

DIR is the URI of a store, which needs no cluster and no mount. It can also be a local path under a FUSE
mount, or a path of a cluster.

The store holds the snapshots, in the hidden directory DIR/.forebay-snapshots, so every mount and cluster
over DIR sees them. That directory is called a repository. It has a manifest of each snapshot's files.`,
		Example: `  forebay snapshot create s3://bucket/imagenet v1
  forebay mount s3://bucket/imagenet/.snapshot/v1 ~/imagenet
  forebay snapshot diff s3://bucket/imagenet v1 v2
  forebay snapshot ls ~/data`,
	}, s.create(), s.list(), s.show(), s.diff(), s.verify(), s.remove(), s.importStored(), s.chmod(), s.prune())

	cmd.PersistentFlags().StringArrayVarP(s.options, "option", "O", nil, cmdline.OptionUsage)
	return cmd
}

// Limits of one completion.
const (
	completionTimeout = 2 * time.Second
	maxCompletions    = 1000
)

// complete completes a directory, and then up to the given number of its snapshots' names.
func (s commands) complete(names int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) (found []string, _ cobra.ShellCompDirective) {
		if len(args) == 0 && !strings.HasPrefix(typed, "/") {
			return nil, cobra.ShellCompDirectiveFilterDirs
		}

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

// directoryFlag adds a flag whose value names a directory as DIR does.
func (s commands) directoryFlag(cmd *cobra.Command, name, usage string) {
	cmd.Flags().String(name, "", usage)
	complete := func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return s.complete(0)(cmd, nil, typed)
	}
	_ = cmd.RegisterFlagCompletionFunc(name, complete) // The flag exists.
}
