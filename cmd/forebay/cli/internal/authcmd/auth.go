// Package authcmd implements `forebay auth`.
package authcmd

import (
	"context"
	"fmt"
	"io"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
)

// Command returns the auth command.
func Command(con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "auth", Short: "Manage certificates, tokens and access keys",
		Long: `Manage who may use the cluster. A cluster on loopback needs none of this, because the kernel
identifies its callers. Any other cluster needs TLS: 'init' creates a certificate authority (CA), and
'cert' issues a directory for each server and person, which they pass to --certs.

A user can have a token instead of a certificate. Tokens also work with the REST and WebHDFS APIs, and
S3 clients sign their requests with an access key. Users manage their own, and admins all of them.`,
		Example: "  forebay auth init ca\n" +
			"  forebay auth cert --ca ca master/m1 worker/w1 admin/ops user/alice\n" +
			"  forebay master --certs certs/master/m1\n" +
			"  forebay --certs certs/user/alice auth whoami",
	}, initCommand(con), certCommand(con, h), whoamiCommand(con, dialer), revokeCommand(con, conf, dialer, h),
		rotateCommand(con, dialer),
		credentialCommand(con, dialer, h, auth.Key, "S3 access keys"),
		credentialCommand(con, dialer, h, auth.Token, "bearer tokens"),
		groupCommand(con, dialer), publicCommand(con, dialer))
}

// credentialCommand returns the commands for one kind of credential. plural names that kind in help
// texts.
func credentialCommand(
	con *console.Console, dialer *connection.Dialer, h host.Host, kind auth.Kind, plural string,
) *cobra.Command {
	name := "forebay auth " + string(kind)
	return cmdline.Group(&cobra.Command{Use: string(kind), Short: "Create, list and revoke " + plural},
		createCredentialCommand(con, dialer, h, kind), &cobra.Command{
			Use: "ls", Short: "List " + plural + ", without their secrets", Args: cobra.NoArgs,
			Example: "  " + name + " ls",
			RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
				return listCredentials(ctx, con, c, kind)
			}),
		}, &cobra.Command{
			Use: "revoke ID...", Short: "Revoke " + plural, Args: cobra.MinimumNArgs(1),
			Example: "  " + name + " revoke FBQ2W7HZKX4N5RJ3TL6M",
			RunE: dialer.Run(func(ctx context.Context, c *client.Client, ids []string) error {
				var problems console.Failures
				for _, id := range ids {
					id, _, _ = strings.Cut(id, ".") // A whole token is accepted too, and is not echoed.
					if err := auth.NewStore(c).Revoke(ctx, kind, id); err != nil {
						problems.Add(con, err)
					}
				}
				return problems.Result()
			}),
		})
}

func createCredentialCommand(
	con *console.Console, dialer *connection.Dialer, h host.Host, kind auth.Kind,
) *cobra.Command {
	credential := auth.Credential{Kind: kind}
	var lifetime time.Duration
	var path string
	cmd := &cobra.Command{
		Use: "create [USER]", Short: fmt.Sprintf("Create a %s, and print its secret", kind),
		Args: cobra.MaximumNArgs(1),
		Long: fmt.Sprintf(
			`Create a %s with which requests act as you. Only an admin gives USER, who need not have an account on
any machine. The secret is shown only now.

It expires no later than the credential that you are using, and within 90 days unless you are an admin.
It also ends when the token or the user's certificate that created it is revoked. With --read-only or
--path it can only use files: it cannot run jobs, administer the cluster, or create credentials.`, kind),
		Example: fmt.Sprintf("  forebay auth %[1]s create --read-only --path /datasets/imagenet --expires 24h\n"+
			"  forebay auth %[1]s create etl --groups data,reports --expires 720h --description 'nightly job'", kind),
	}

	f := cmd.Flags()
	f.StringSliceVar(&credential.Groups, "groups", nil,
		"the `groups` of USER (default: those of this machine's account, if any)")
	f.DurationVar(&lifetime, "expires", 0, "`duration` after which it stops working (default: the longest allowed)")
	f.BoolVar(&credential.Scope.ReadOnly, "read-only", false, "refuse all changes")
	f.StringVar(&path, "path", "", "refuse everything outside the file or directory tree at this `path`")
	f.StringVar(&credential.Description, "description", "", "`text` that 'ls' shows")

	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) (err error) {
		if len(args) > 0 {
			credential.User = args[0]
			if credential.User == "" { // An unset variable must not yield an admin's own rights.
				return dfs.Errorf(dfs.InvalidArgument, "create "+string(kind), "", "the user's name is empty")
			}
			if !f.Changed("groups") {
				credential.Groups = localGroups(credential.User)
			}
		}

		if f.Changed("path") {
			credential.Scope.Path, err = dfs.ParsePath(path)
			if err != nil {
				return err
			}
		}

		if f.Changed("expires") && lifetime <= 0 {
			return dfs.Errorf(dfs.InvalidArgument, "read --expires", lifetime.String(), "want a positive duration")
		} else if lifetime > 0 {
			credential.Expires = h.Now().Add(lifetime).UTC()
		}

		created, err := auth.NewStore(c).Create(ctx, credential)
		switch {
		case err != nil:
		case con.AsJSON():
			err = con.PrintJSON(created)
		case kind == auth.Key:
			con.Printf("AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", created.ID, created.Secret)
		default:
			con.Printf("%s\n", created.Secret)
		}
		return err
	})
	return cmd
}

// localGroups returns the groups of the named user on this machine, or none if it has no such
// account.
func localGroups(name string) (groups []string) {
	account, err := user.Lookup(name)
	if err != nil {
		return nil
	}

	ids, _ := account.GroupIds() // 'ls' shows the groups that were found.
	for _, id := range ids {
		if g, err := user.LookupGroupId(id); err == nil {
			groups = append(groups, g.Name)
		}
	}
	return groups
}

func listCredentials(ctx context.Context, con *console.Console, c *client.Client, kind auth.Kind) error {
	const columns = "%-20s  %-12s  %-20s  %-10s  %-20s  %-12s  %s\n"
	out := con.NewListing()
	defer out.End()

	if !con.AsJSON() {
		con.Printf(columns, "ID", "USER", "GROUPS", "CREATED", "EXPIRES", "SCOPE", "DESCRIPTION")
	}

	for credential, err := range auth.NewStore(c).List(ctx, kind) {
		if err == nil {
			err = out.Add(credential, func(w io.Writer) {
				expires := "never"
				if !credential.Expires.IsZero() {
					expires = credential.Expires.Format(time.RFC3339)
				}

				description := credential.Description
				if credential.Unusable != "" {
					description = "unusable: " + credential.Unusable
				}
				fmt.Fprintf(w, columns, credential.ID, console.Escape(credential.User),
					console.Escape(strings.Join(credential.Groups, ",")),
					credential.Created.Format(time.DateOnly), expires, console.Escape(credential.Scope.String()),
					console.Escape(description))
			})
		}

		if err != nil {
			return err
		}
	}
	return nil
}

func publicCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "public", Short: "Let anyone read directory trees through the gateways",
		Long: `Manage the paths that the gateways serve without credentials. Anonymous requests can only read and
list, and only what the user "nobody" may. No path is public by default.`,
	}, &cobra.Command{
		Use: "add PATH...", Short: "Make files or directory trees public", Args: cobra.MinimumNArgs(1),
		Example: "  forebay auth public add /datasets/open",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			if _, err := hostclient.NoFollow(c).Stat(ctx, string(path)); err != nil {
				return err
			}
			return auth.NewStore(c).AddPublic(ctx, path)
		}),
	}, &cobra.Command{
		Use: "rm PATH...", Short: "Make public paths private again", Args: cobra.MinimumNArgs(1),
		Example: "  forebay auth public rm /datasets/open",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return auth.NewStore(c).RemovePublic(ctx, path)
		}),
	}, &cobra.Command{
		Use: "ls", Short: "List the public paths", Args: cobra.NoArgs, Example: "  forebay auth public ls",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			paths, err := auth.NewStore(c).Public(ctx)
			if err == nil && con.AsJSON() {
				return con.PrintJSON(paths)
			}
			for _, p := range paths {
				con.Printf("%s\n", console.Escape(string(p)))
			}
			return err
		}),
	})
}
