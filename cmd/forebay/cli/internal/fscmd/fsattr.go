package fscmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// ParseMode parses an octal mode. Symbolic modes such as u+x are not supported. They depend on the
// current mode, and a client cannot read and change the mode atomically.
func ParseMode(text string) (uint32, error) {
	mode, err := strconv.ParseUint(text, 8, 32)
	if err != nil || mode > 0o7777 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "parse mode", text, "want octal permission bits, such as 644")
	}
	return uint32(mode), nil
}

// attributeCommand returns a command that sets attributes on paths. The function change parses the
// command's first argument into the attributes to set. With -R, the master walks the tree. An error
// can leave the tree partly changed, and repeating the command is safe.
func attributeCommand(
	con *console.Console, dialer *connection.Dialer, h host.Host, use, short, example string,
	change func(text string) (client.Attributes, error),
) *cobra.Command {
	var recursive bool
	cmd := &cobra.Command{Use: use, Short: short, Example: example, Args: cobra.MinimumNArgs(2)}
	cmd.Flags().BoolVarP(&recursive, "recursive", "R", false, "apply to everything below directories")

	trees := newTreeJob(con, h, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		attributes, err := change(args[0])
		if err != nil {
			return err
		}
		attributes.Recursive = recursive
		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return trees.setAttributes(ctx, c, path, attributes)
		})(cmd, args[1:])
	}
	return cmd
}

func chmodCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return attributeCommand(con, dialer, h, "chmod MODE PATH...", "Change permission bits (octal)",
		"  forebay fs chmod -R 750 /private",
		func(text string) (client.Attributes, error) {
			mode, err := ParseMode(text)
			return client.Attributes{Mode: &mode}, err
		})
}

func chownCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return attributeCommand(con, dialer, h, "chown USER[:GROUP] PATH...", "Change the owner",
		"  forebay fs chown -R ann:research /dataset",
		func(text string) (client.Attributes, error) {
			owner, group, both := strings.Cut(text, ":")
			var change client.Attributes
			if owner != "" {
				change.Owner = &owner
			}
			if both && group != "" {
				change.Group = &group
			}
			if change.Owner == nil && change.Group == nil {
				return change, dfs.Errorf(dfs.InvalidArgument, "chown", text, "want USER, USER:GROUP or :GROUP")
			}
			return change, nil
		})
}

func chgrpCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return attributeCommand(con, dialer, h, "chgrp GROUP PATH...", "Change the group",
		"  forebay fs chgrp -R research /dataset",
		func(text string) (client.Attributes, error) { return client.Attributes{Group: &text}, nil })
}

// pinCommand returns the pin or the unpin command.
func pinCommand(con *console.Console, dialer *connection.Dialer, h host.Host, pin bool) *cobra.Command {
	cmd := &cobra.Command{
		Use: "pin PATH...", Short: "Protect files' cached data from eviction", Args: cobra.MinimumNArgs(1),
		Long: "Protect the cached data of files, and of everything below directories, from eviction.\nPinning " +
			"does not load anything: use `fs load` for that.\n\nIf the files exceed what cache shares allow, " +
			"the command fails. The pins stay set, but protect\nonly what fits.",
		Example: "  forebay fs pin /models/current && forebay fs load /models/current",
	}

	if !pin {
		cmd.Use = "unpin PATH..."
		cmd.Short = "Allow files' cached data to be evicted again"
		cmd.Long = ""
		cmd.Example = "  forebay fs unpin /models/old"
	}

	trees := newTreeJob(con, h, cmd)
	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		set := func() error {
			return trees.setAttributes(ctx, c, path, client.Attributes{Recursive: true, Pinned: &pin})
		}
		if !pin {
			return set()
		}
		return pinWithinShares(ctx, con, c, path, set)
	})
	return cmd
}

// getXattrCommand returns the getfattr command. Attribute values are quoted in text output and
// base64-encoded in JSON.
func getXattrCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var name string
	cmd := &cobra.Command{
		Use: "getfattr PATH...", Short: "Print extended attributes", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs getfattr /dataset\n  forebay fs getfattr -n user.origin /dataset",
	}
	cmd.Flags().StringVarP(&name, "name", "n", "", "print only the attribute with this `name`; fail if it is missing")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			all, err := c.Xattrs(ctx, string(path))
			if err != nil {
				return err
			}

			if name != "" {
				value, err := c.Xattr(ctx, string(path), name)
				if err != nil {
					return err
				}
				all = map[string][]byte{name: value}
			}

			info := map[string]any{"path": string(path), "xattr": all}
			return out.Add(info, func(w io.Writer) {
				for _, key := range slices.Sorted(maps.Keys(all)) {
					fmt.Fprintf(w, "%s  %s=%q\n", console.Escape(string(path)), console.Escape(key), all[key])
				}
			})
		})(cmd, args)
	}
	return cmd
}

// lockInfo is the JSON form of a lock. Start and End are inclusive, and are set only for fcntl
// locks.
type lockInfo struct {
	Path string `json:"path"`
	// "flock", "fcntl", or "any" if the master has delegated the file's locks to Client.
	Kind      string  `json:"kind"`
	Exclusive bool    `json:"exclusive"`
	Start     *uint64 `json:"start,omitempty"`
	End       *uint64 `json:"end,omitempty"`
	PID       uint32  `json:"pid,omitempty"`
	Client    string  `json:"client"`
	Session   uint64  `json:"session"`
}

// locksCommand returns the locks command, which lists the locks that the master has recorded. If
// the master has delegated a file's locking to one client, that client's individual locks are not
// listed, because fetching them would revoke the delegation.
func locksCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use: "locks PATH...", Short: "List the holders of file locks", Args: cobra.MinimumNArgs(1),
		Long: `List the flock and fcntl locks on files: the type, byte range, process and client.

While only one client locks a file, the master lets that client manage the file's locks by itself.
The output then shows only that the file is "delegated" to that client, not the individual locks.`,
		Example: "  forebay fs locks /db/app.sqlite",
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			all, err := filelock.For(c).Locks(ctx, path)
			if err != nil {
				return err
			}

			for _, h := range all {
				if err := out.Add(DescribeLock(path, h), func(w io.Writer) {
					fmt.Fprintln(w, LockLine(path, h))
				}); err != nil {
					return err
				}
			}
			return nil
		})(cmd, args)
	}
	return cmd
}

// DescribeLock converts a lock for output.
func DescribeLock(path dfs.Path, h dfs.HeldLock) lockInfo {
	i := lockInfo{
		Path: string(path), Kind: "fcntl", Exclusive: h.Exclusive, PID: h.PID, Client: h.Client,
		Session: uint64(h.Session),
	}
	switch {
	case h.Delegated:
		i.Kind = "any"
	case h.Flock:
		i.Kind = "flock"
	default:
		i.Start, i.End = &h.Start, &h.End
	}
	return i
}

// LockLine formats a lock for text output.
func LockLine(path dfs.Path, h dfs.HeldLock) string {
	client := fmt.Sprintf("%s (session %d)", console.Escape(h.Client), h.Session)
	if h.Delegated {
		return fmt.Sprintf("%s  any  delegated to %s", console.Escape(string(path)), client)
	}

	mode, bytes := "shared", ""
	if h.Exclusive {
		mode = "exclusive"
	}

	switch {
	case h.Flock:
		return fmt.Sprintf("%s  flock  %s  process %d of %s", console.Escape(string(path)), mode, h.PID, client)
	case h.End >= dfs.LockEnd:
		bytes = fmt.Sprintf("bytes %d to the end", h.Start)
	default:
		bytes = fmt.Sprintf("bytes %d to %d", h.Start, h.End)
	}
	return fmt.Sprintf("%s  fcntl  %s  %s  process %d of %s", console.Escape(string(path)), mode, bytes, h.PID, client)
}

func setXattrCommand(dialer *connection.Dialer) *cobra.Command {
	var name, value, remove string
	cmd := &cobra.Command{
		Use: "setfattr (-n NAME -v VALUE | -x NAME) PATH...", Short: "Set or remove extended attributes",
		Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs setfattr -n user.origin -v sensor-7 /dataset\n  forebay fs setfattr -x " +
			"user.origin /dataset",
	}

	f := cmd.Flags()
	f.StringVarP(&name, "name", "n", "", "`name` of the attribute to set")
	f.StringVarP(&value, "value", "v", "", "`value` to set")
	f.StringVarP(&remove, "remove", "x", "", "`name` of the attribute to remove")

	cmd.PreRunE = func(*cobra.Command, []string) error {
		if (name == "") == (remove == "") {
			return dfs.Errorf(dfs.InvalidArgument, "setfattr", "", "give either -n NAME and -v VALUE, or -x NAME")
		}
		return nil
	}

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		if remove != "" {
			return c.RemoveXattr(ctx, string(path), remove)
		}
		return c.SetXattr(ctx, string(path), name, []byte(value), client.XattrAny)
	})
	return cmd
}
