package authcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/security"
)

func groupCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	type changeFunc func(store auth.Store, ctx context.Context, user, group string) error
	command := func(name, short string, change changeFunc) *cobra.Command {
		return &cobra.Command{
			Use: name + " GROUP USER...", Short: short, Args: cobra.MinimumNArgs(2),
			Example: "  forebay auth group " + name + " research alice bob", ValidArgsFunction: cobra.NoFileCompletions,
			RunE: dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
				var problems console.Failures
				for _, user := range args[1:] {
					problems.Add(con, change(auth.NewStore(c), ctx, user, args[0]))
				}
				return problems.Result()
			}),
		}
	}

	set := func(member bool) changeFunc {
		return func(store auth.Store, ctx context.Context, user, group string) error {
			return store.SetMembership(ctx, security.Membership{User: user, Group: group, Member: member})
		}
	}

	return cmdline.Group(&cobra.Command{
		Use: "group", Short: "Change the groups of users, without new credentials",
		Long: `Add users to groups, and remove them. Only admins may. A change overrides the groups in all present
and future certificates, tokens and access keys of the user. It applies to the user's next request,
and to running jobs. 'forebay auth whoami' shows a user the result.`,
	}, command("add", "Add users to a group", set(true)),
		command("rm", "Remove users from a group, even if their credentials name it", set(false)),
		command("forget", "Forget a removal, so that credentials and jobs that name the group have it again",
			auth.Store.ForgetRemoval),
		&cobra.Command{
			Use: "ls", Short: "List the additions and removals", Args: cobra.NoArgs, Example: "  forebay auth group ls",
			RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
				return listMemberships(ctx, con, auth.NewStore(c))
			}),
		})
}

func listMemberships(ctx context.Context, con *console.Console, store auth.Store) error {
	all, err := store.Memberships(ctx)
	if err != nil {
		return err
	} else if con.AsJSON() {
		return con.PrintJSON(all)
	}

	return con.Table("USER\tGROUP\tMEMBER", func(row func(...any)) {
		for _, m := range all {
			row(console.Escape(m.User), console.Escape(m.Group), m.Member)
		}
	})
}
