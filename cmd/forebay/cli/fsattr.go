package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// parseMode takes octal bits only. Symbolic modes (u+x) depend on the mode before, which only the master could apply in
// one step.
func parseMode(text string) (uint32, error) {
	mode, err := strconv.ParseUint(text, 8, 32)
	if err != nil || mode > 0o7777 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "parse mode", text, "want octal permission bits, such as 644")
	}
	return uint32(mode), nil
}

// attributeCommand makes a command that changes attributes of paths; its first argument says how.
// The first argument is read before anybody is asked. With -R the master goes through the tree, and not this process; an
// error leaves a part changed, and the same command goes through all of it again, which does no harm.
func attributeCommand(a *app, use, short, example string, change func(text string) (client.Attributes, error)) *cobra.Command {
	var recursive bool
	cmd := &cobra.Command{Use: use, Short: short, Example: example, Args: cobra.MinimumNArgs(2)}
	cmd.Flags().BoolVarP(&recursive, "recursive", "R", false, "everything below directories too")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		attributes, err := change(args[0])
		if err != nil {
			return err
		}
		attributes.Recursive = recursive
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return c.SetAttr(ctx, path, attributes)
		})(cmd, args[1:])
	}
	return cmd
}

// chmodCommand sets all twelve bits: what is not in MODE is off afterwards.
func chmodCommand(a *app) *cobra.Command {
	return attributeCommand(a, "chmod MODE PATH...", "Change permission bits (octal)", "  forebay fs chmod -R 750 /private",
		func(text string) (client.Attributes, error) {
			mode, err := parseMode(text)
			return client.Attributes{Mode: &mode}, err
		})
}

// chownCommand changes owner and group in one operation: both or none.
func chownCommand(a *app) *cobra.Command {
	return attributeCommand(a, "chown USER[:GROUP] PATH...", "Change the owner", "  forebay fs chown -R ann:research /dataset",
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

// chgrpCommand leaves the check whether the group exists to the cluster: this machine may not know it.
func chgrpCommand(a *app) *cobra.Command {
	return attributeCommand(a, "chgrp GROUP PATH...", "Change the group", "  forebay fs chgrp -R research /dataset",
		func(text string) (client.Attributes, error) { return client.Attributes{Group: &text}, nil })
}

// pinCommand makes pin and unpin, which differ in words alone. Pinning caches nothing: what is not cached yet is pinned when it
// comes.
func pinCommand(a *app, pin bool) *cobra.Command {
	cmd := &cobra.Command{
		Use: "pin PATH...", Short: "Keep cached pages from eviction", Args: cobra.MinimumNArgs(1),
		Long:    "Keep cached pages of files, and of everything below directories, from eviction. Use `fs load` to cache them.",
		Example: "  forebay fs pin /models/current && forebay fs load /models/current",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return c.Pin(ctx, path)
		}),
	}
	if !pin {
		cmd.Use, cmd.Short, cmd.Long, cmd.Example = "unpin PATH...", "Undo pin", "", "  forebay fs unpin /models/old"
		cmd.RunE = a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return c.Unpin(ctx, path)
		})
	}
	return cmd
}

// ttlCommand takes "0" for none, which time.ParseDuration reads without a unit.
func ttlCommand(a *app) *cobra.Command {
	var action string
	cmd := attributeCommand(a, "set-ttl DURATION PATH...", "Give paths a time to live (0: none)",
		"  forebay fs set-ttl 72h /scratch/run-17\n  forebay fs set-ttl --action free 24h /dataset   # drop cached copies only\n  forebay fs set-ttl 0 /scratch/keep",
		func(text string) (client.Attributes, error) {
			ttl, err := time.ParseDuration(text)
			if err != nil || ttl < 0 {
				return client.Attributes{}, dfs.Errorf(dfs.InvalidArgument, "set TTL", text, "want a duration such as 90m or 72h, or 0")
			}
			at, err := dfs.ParseTTLAction(action)
			return client.Attributes{TTL: &ttl, TTLAction: &at}, err
		})
	cmd.Aliases = []string{"setTtl"}
	cmd.Flags().StringVar(&action, "action", "delete", "what happens at the end: delete, or free the cached copies")
	return cmd
}

// getXattrCommand quotes values: they are bytes. JSON has them in base64, exactly.
func getXattrCommand(a *app) *cobra.Command {
	var name string
	cmd := &cobra.Command{
		Use: "getfattr PATH...", Short: "Print extended attributes", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs getfattr /dataset\n  forebay fs getfattr -n user.origin /dataset",
	}
	cmd.Flags().StringVarP(&name, "name", "n", "", "only the attribute of this `name`; an error when there is none")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := &listing{a: a}
		defer out.end()
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			all, err := c.Xattrs(ctx, path)
			if err != nil {
				return err
			}
			if name != "" {
				value, err := c.Xattr(ctx, path, name)
				if err != nil {
					return err
				}
				all = map[string][]byte{name: value}
			}
			info := map[string]any{"path": string(path), "xattr": all}
			return out.add(info, func(w io.Writer) {
				for _, key := range slices.Sorted(maps.Keys(all)) {
					fmt.Fprintf(w, "%s  %s=%q\n", escape(string(path)), escape(key), all[key])
				}
			})
		})(cmd, args)
	}
	return cmd
}

// lockInfo is a lock as JSON has it. end is the last byte; start and end are left out of a flock, which is of the whole file, and of a client that decides alone.
type lockInfo struct {
	Path      string  `json:"path"`
	Kind      string  `json:"kind"` // flock, fcntl; any: the client decides by itself who of its programs gets a lock
	Exclusive bool    `json:"exclusive"`
	Start     *uint64 `json:"start,omitempty"`
	End       *uint64 `json:"end,omitempty"`
	PID       uint32  `json:"pid,omitempty"`
	Client    string  `json:"client"`
	Session   uint64  `json:"session"`
}

// locksCommand lists what the masters know. A client that decides alone is not asked: that would take the decision from it.
func locksCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "locks PATH...", Short: "List who holds locks of files", Args: cobra.MinimumNArgs(1),
		Long: "List who holds locks of files (flock, fcntl): the kind, the bytes, the process and its client. While one client alone\n" +
			"locks a file, it decides by itself, and the masters know no more than that.",
		Example: "  forebay fs locks /db/app.sqlite",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := &listing{a: a}
		defer out.end()
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			all, err := c.Locks(ctx, path)
			if err != nil {
				return err
			}
			for _, h := range all {
				if err := out.add(describeLock(path, h), func(w io.Writer) { fmt.Fprintln(w, lockLine(path, h)) }); err != nil {
					return err
				}
			}
			return nil
		})(cmd, args)
	}
	return cmd
}

// describeLock is the JSON form of a lock. A range is told of fcntl locks alone: flock has the whole file, and whoever decides about it has any of them.
func describeLock(path dfs.Path, h dfs.HeldLock) lockInfo {
	i := lockInfo{Path: string(path), Kind: "fcntl", Exclusive: h.Exclusive, PID: h.PID, Client: h.Client, Session: uint64(h.Session)}
	switch {
	case h.Alone:
		i.Kind = "any"
	case h.Flock:
		i.Kind = "flock"
	default:
		i.Start, i.End = &h.Start, &h.End
	}
	return i
}

// lockLine is a lock for people. A range to the end is said in words, since its number means nothing to them.
func lockLine(path dfs.Path, h dfs.HeldLock) string {
	client := fmt.Sprintf("%s (session %d)", escape(h.Client), h.Session)
	if h.Alone {
		return fmt.Sprintf("%s  any  decided by %s", escape(string(path)), client)
	}
	mode, bytes := "shared", ""
	if h.Exclusive {
		mode = "exclusive"
	}
	switch {
	case h.Flock:
		return fmt.Sprintf("%s  flock  %s  process %d of %s", escape(string(path)), mode, h.PID, client)
	case h.End >= dfs.LockEnd:
		bytes = fmt.Sprintf("bytes %d to the end", h.Start)
	default:
		bytes = fmt.Sprintf("bytes %d to %d", h.Start, h.End)
	}
	return fmt.Sprintf("%s  fcntl  %s  %s  process %d of %s", escape(string(path)), mode, bytes, h.PID, client)
}

// setXattrCommand checks its flags before it connects: a value may be empty, a name may not.
// An attribute that exists is replaced, and one that does not is made.
func setXattrCommand(a *app) *cobra.Command {
	var name, value, remove string
	cmd := &cobra.Command{
		Use: "setfattr (-n NAME -v VALUE | -x NAME) PATH...", Short: "Set or remove extended attributes", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs setfattr -n user.origin -v sensor-7 /dataset\n  forebay fs setfattr -x user.origin /dataset",
	}
	f := cmd.Flags()
	f.StringVarP(&name, "name", "n", "", "set the attribute of this `name`")
	f.StringVarP(&value, "value", "v", "", "to this `value`")
	f.StringVarP(&remove, "remove", "x", "", "remove the attribute of this `name`")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if (name == "") == (remove == "") {
			return dfs.Errorf(dfs.InvalidArgument, "setfattr", "", "give either -n NAME and -v VALUE, or -x NAME")
		}
		return nil
	}
	cmd.RunE = a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		if remove != "" {
			return c.RemoveXattr(ctx, path, remove)
		}
		return c.SetXattr(ctx, path, name, []byte(value), client.XattrAny)
	})
	return cmd
}
