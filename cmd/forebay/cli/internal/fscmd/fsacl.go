package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/dfs/acledit"
	pb "github.com/forebay/forebay/system/proto"
)

// aclInfo is the JSON form of a file's ACLs.
type aclInfo struct {
	Path    dfs.Path `json:"path"`
	Owner   string   `json:"owner"`
	Group   string   `json:"group"`
	Access  []string `json:"access"`
	Default []string `json:"default"`
}

func aclEntries(a dfs.ACL) []string {
	if a == nil {
		return []string{}
	}
	return strings.Split(a.String(), ",")
}

// visitACLs calls visit for the file that path leads to and, if recursive, for its descendants
// other than symbolic links. It prints their errors, and continues.
func visitACLs(
	ctx context.Context, con *console.Console, c *client.Client, path dfs.Path, recursive bool, purpose pb.Purpose,
	visit func(*dfs.FileStatus) error,
) error {
	root, err := admin.For(c).ResolveFor(ctx, path, purpose)
	if err != nil {
		return err
	}
	if !recursive {
		return visit(root)
	}

	var failed console.Failures
	err = hostclient.NoFollow(c).WalkDir(ctx, string(root.Path), func(_ string, s *dfs.FileStatus, err error) error {
		if err == nil && s.Type != dfs.TypeSymlink {
			err = visit(s)
		}
		if err != nil && dfs.KindOf(err).Retryable() {
			return err // Every further entry would wait for the cluster too.
		}
		failed.Add(con, err)
		return ctx.Err()
	})
	return cmp.Or(err, failed.Result())
}

func getACLCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use: "getfacl PATH...", Short: "Print access control lists (ACLs)", Args: cobra.MinimumNArgs(1),
		Long: `Print the owner, group and ACL of files, as getfacl(1) does. Entries that begin with "default:" are
those that new files in a directory inherit. "#effective" shows what the mask leaves of an entry.`,
		Example: "  forebay fs getfacl /dataset\n  forebay fs getfacl -R --json /dataset",
	}
	recursive := cmd.Flags().BoolP("recursive", "R", false, "include everything below directories")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		show := func(s *dfs.FileStatus) error {
			access := acledit.Access(s)
			defaults := dfs.ACLIn(s.Xattr, dfs.DefaultACLXattr)
			info := aclInfo{s.Path, s.Owner, s.Group, aclEntries(access), aclEntries(defaults)}
			return out.Add(info, func(w io.Writer) {
				fmt.Fprintf(w, "# file: %s\n# owner: %s\n# group: %s\n",
					console.Escape(string(s.Path)), console.Escape(s.Owner), console.Escape(s.Group))
				printACL(w, "", access)
				printACL(w, "default:", defaults)
				fmt.Fprintln(w)
			})
		}

		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return visitACLs(ctx, con, c, path, *recursive, pb.Purpose_PURPOSE_READ, show)
		})(cmd, args)
	}
	return cmd
}

func printACL(w io.Writer, prefix string, a dfs.ACL) {
	for _, entry := range a {
		line := prefix + console.Escape(dfs.ACL{entry}.String())
		if effective := acledit.Effective(a, entry); effective != entry.Perm {
			line += "\t#effective:" + strings.TrimPrefix(dfs.ACL{{Perm: effective}}.String(), "user::")
		}
		fmt.Fprintln(w, line)
	}
}

func setACLCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "setfacl (--modify ACL | -x ACL | --set ACL | -b | -k) PATH...",
		Short: "Change access control lists (ACLs)", Args: cobra.MinimumNArgs(1),
		Long: `Change the ACLs of files that you own, as setfacl(1) does. Write --modify in full, because -m selects
the masters. ACL is a list of entries with commas between them:

  [d[efault]:]u[ser]:[NAME]:PERMS     a user, or the owner
  [d[efault]:]g[roup]:[NAME]:PERMS    a group, or the file's group
  [d[efault]:]m[ask]::PERMS           the most that groups and named users get
  [d[efault]:]o[ther]::PERMS          everyone else

PERMS consists of r, w, x and -. X is x only for directories and executable files. The mask is
recalculated unless you give it. New files inherit the default entries of their directory.`,
		Example: "  forebay fs setfacl -R --modify g:research:rX,d:g:research:rX /dataset\n" +
			"  forebay fs setfacl -x u:ann /dataset\n  forebay fs setfacl -R -b /dataset",
	}

	f := cmd.Flags()
	modify := f.StringSlice("modify", nil, "add or replace these `entries`")
	remove := f.StringSliceP("remove", "x", nil, "remove these `entries`, which need no permissions")
	set := f.StringSlice("set", nil, "replace the list with these `entries`, which must include u::, g:: and o::")
	removeAll := f.BoolP("remove-all", "b", false, "remove all entries that the mode does not show")
	removeDefault := f.BoolP("remove-default", "k", false, "remove the default ACL")
	allDefault := f.BoolP("default", "d", false, "apply all given entries to the default ACL")
	recursive := f.BoolP("recursive", "R", false, "apply to everything below directories, except symbolic links")

	var edit acledit.Edit
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		given := []bool{
			acledit.Set: len(*set) > 0, acledit.Modify: len(*modify) > 0, acledit.Remove: len(*remove) > 0,
			acledit.RemoveDefault: *removeDefault, acledit.RemoveAll: *removeAll,
		}
		action := slices.Index(given, true)
		if action < 0 || slices.Contains(given[action+1:], true) {
			return dfs.Errorf(dfs.InvalidArgument, "setfacl", "",
				"give exactly one of --modify (not -m), -x, --set, -b and -k")
		}

		spec := strings.Join(slices.Concat(*set, *modify, *remove), ",")
		edit, err = acledit.Parse(acledit.Action(action), spec, *allDefault)
		return err
	}

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		editor := admin.For(hostclient.NoFollow(c))
		change := func(s *dfs.FileStatus) error {
			if *recursive && !s.IsDir() {
				return editor.EditACL(ctx, s, edit.ForFiles())
			}
			return editor.EditACL(ctx, s, edit)
		}
		return visitACLs(ctx, con, c, path, *recursive, pb.Purpose_PURPOSE_CHANGE_PERMISSIONS, change)
	})
	return cmd
}
