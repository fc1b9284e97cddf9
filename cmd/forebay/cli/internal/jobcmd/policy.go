package jobcmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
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
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	pb "github.com/forebay/forebay/system/proto"
)

// PolicyCommand returns the policy command.
func PolicyCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "policy", Short: "Manage caching, replication and tiering policies",
		Long: `Manage policies. A policy is a standing rule that applies actions, such as pinning or deleting, to
all files that match a path pattern and optional conditions on age or size.

Policies form an ordered list, which 'forebay policy ls' shows. If several policies match a file
and set the same action, the first of them in the list wins.

The cluster enforces policies periodically, with background jobs that appear in
'forebay job history'. These jobs run for at most a tenth of the time.`,
		Example: "  forebay policy add models /models --pin --replicas 2\n" +
			"  forebay policy add cold '/logs/*' --older-than 30d --free\n  forebay policy explain /logs/2026/a.log",
	}, policyAddCommand(con, dialer, h), policyListCommand(con, dialer), policyRemoveCommand(con, dialer, h),
		policyExplainCommand(con, dialer, h), policyRunCommand(con, dialer, h))
}

// AgeFlag parses the value of the flag name into nanoseconds. It accepts a Go duration or a whole
// number of days ("30d", at most 100,000). The empty string is 0.
func AgeFlag(name, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}

	if days, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.Atoi(days); err == nil && n >= 0 && n <= 100_000 {
			return int64(n) * int64(24*time.Hour), nil
		}
	}

	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "read --"+name, text, "want a duration such as 12h or 30d")
	}
	return int64(d), nil
}

// policyAddCommand returns the policy add command. It does not check for conflicting actions, such
// as --pin with --free; the master rejects those.
func policyAddCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var older, younger, unread, read, larger, smaller, before, moveTo string
	var pin, free, persist, expire, yes bool
	var replicas int32
	cmd := &cobra.Command{
		Use: "add NAME PATTERN", Short: "Add a policy, or replace the policy with that name", Args: cobra.ExactArgs(2),
		Long: `Add a policy: a standing rule that the cluster applies to matching files, now and in the future.
An existing policy with the same NAME is replaced.

A file matches if it is covered by PATTERN (a directory tree or a quoted glob) and meets all of the
given conditions on age and size, such as --older-than. The actions, such as --pin or --expire,
say what to do with the matching files. At least one action is required.

Policies form an ordered list, which 'forebay policy ls' shows. A new policy goes to the end,
unless you use --before. If several policies match a file, each action is decided by the first
policy in the list that sets it. For example, --pin=false overrides --pin in a policy further down.
A pin or replicas that a policy gave end when it no longer matches the file. Policies never lower
what a user has set, such as with 'forebay fs pin'.

Before it adds a policy that removes or moves files, the command shows how many files the policy
would affect now, and asks. Without a terminal, it needs --yes. The same applies if the replaced
policy has kept files from being removed or moved.`,
		Example: "  forebay policy add models /models --pin --replicas 2\n  forebay policy add large '/logs/*/*.gz' " +
			"--larger-than 1GiB --older-than 7d --free\n" +
			"  forebay policy add scratch /tmp --older-than 48h --expire\n  forebay policy add safe /results " +
			"--persist --before scratch\n" +
			"  forebay policy add archive /results --unread-for 90d --move-to /cold",
	}

	f := cmd.Flags()
	f.StringVar(&older, "older-than", "", "match files last modified more than this `age` ago, such as 12h or 30d")
	f.StringVar(&younger, "younger-than", "", "match files modified within this `age`")
	f.StringVar(&unread, "unread-for", "", "match files not read or modified within this `age` (at least 1d)")
	f.StringVar(&read, "read-within", "", "match files read or modified within this `age` (at least 1d)")
	f.StringVar(&larger, "larger-than", "", "match files larger than this `size`, such as 1GiB")
	f.StringVar(&smaller, "smaller-than", "", "match files smaller than this `size`")
	f.BoolVar(&pin, "pin", false, "protect the cached data of matching files from eviction")
	f.Int32Var(&replicas, "replicas", 0, "keep at least this `number` of cached replicas of each matching file")
	f.BoolVar(&free, "free", false, "drop the cached copies of matching files that are in the under store")
	f.BoolVar(&persist, "persist", false, "write matching files to the under store if they exist only in the cache")
	f.StringVar(&moveTo, "move-to", "",
		"move matching files below this `directory`, with their whole paths")
	f.BoolVar(&expire, "expire", false, "delete matching files, including from the under store")
	f.StringVar(&before, "before", "",
		"put this policy ahead of the policy with this `name` in the list, so that it takes precedence")
	f.BoolVar(&yes, "yes", false, yesUsage)

	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) (err error) {
		p := &pb.Policy{Name: args[0], Pattern: args[1]}
		for _, v := range []struct {
			to   *int64
			read func() (int64, error)
		}{
			{&p.OlderNs, func() (int64, error) { return AgeFlag("older-than", older) }},
			{&p.YoungerNs, func() (int64, error) { return AgeFlag("younger-than", younger) }},
			{&p.UnreadNs, func() (int64, error) { return AgeFlag("unread-for", unread) }},
			{&p.ReadNs, func() (int64, error) { return AgeFlag("read-within", read) }},
			{&p.LargerBytes, func() (int64, error) { return cmdline.SizeFlag(larger) }},
			{&p.SmallerBytes, func() (int64, error) { return cmdline.SizeFlag(smaller) }},
		} {
			*v.to, err = v.read()
			if err != nil {
				return err
			}
		}

		// Set only the flags that were given, because --pin=false differs from no --pin.
		for name, m := range map[string]struct {
			to    **bool
			value *bool
		}{"pin": {&p.Pin, &pin}, "free": {&p.Free, &free}, "persist": {&p.Persist, &persist},
			"expire": {&p.Expire, &expire}} {
			if f.Changed(name) {
				*m.to = m.value
			}
		}

		if f.Changed("replicas") {
			p.Replicas = &replicas
		}

		// MoveTo needs no such check, because its zero value means unset.
		p.MoveTo = moveTo
		after, err := admin.For(c).PreviewPolicy(ctx, p, before)
		if err != nil {
			return err
		}
		if err := confirmChange(ctx, con, h, c, p.Name, after.Policies, yes); err != nil {
			return err
		}

		_, err = admin.For(c).PutPolicy(ctx, p, before)
		return err
	})
	return cmd
}

const yesUsage = "do not ask before files are removed or moved"

// confirmChange shows which files would be removed or moved if a change to the named policy made
// after the list of policies. It returns an error unless yes is set or the user agrees. A policy
// that removes or moves files needs that even if no file matches yet.
func confirmChange(
	ctx context.Context, con *console.Console, h host.Host, c *client.Client, name string, after []*pb.Policy, yes bool,
) error {
	const op = "change policy"
	current, err := admin.For(c).Policies(ctx)
	if err != nil {
		return err
	}

	impact, err := executor.PolicyImpact(ctx, c, name, current.Policies, after, h.Now())
	if err != nil {
		return dfs.Wrap(err, "count the files that policy would affect", name)
	}
	if impact.Example == "" && !job.RemovesOrMoves(job.PolicyNamed(after, name)) {
		return nil
	}

	text := fmt.Sprintf("the policies would now remove %d files (%s) and move %d files (%s)",
		impact.Removed.Files, console.BytesText(impact.Removed.Bytes, true),
		impact.Moved.Files, console.BytesText(impact.Moved.Bytes, true))
	if impact.Example != "" {
		text += ", such as " + console.Escape(string(impact.Example))
	}
	if !yes && !console.IsTerminal(con.In) {
		return dfs.Errorf(dfs.InvalidArgument, op, name, "%s: confirm that with --yes", text)
	}

	_, _ = fmt.Fprintln(con.Err, text)
	if !yes && !con.Confirm(ctx, h, "Continue?") {
		return dfs.Errorf(dfs.Canceled, op, name, "nothing was changed")
	}
	return nil
}

func policyListCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List policies; where two conflict, the one listed first wins", Args: cobra.NoArgs,
		Example: "  forebay policy ls --json",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			set, err := admin.For(c).Policies(ctx)
			if err != nil {
				return err
			}

			if con.AsJSON() {
				all := []admin.PolicyInfo{}
				for _, p := range set.Policies {
					all = append(all, admin.DescribePolicy(p))
				}
				return con.PrintJSON(all)
			}

			return con.Table("NAME\tPATTERN\tCONDITIONS\tACTIONS", func(row func(...any)) {
				for _, p := range set.Policies {
					row(p.Name, p.Pattern, ConditionsText(p), job.DescribeActions(p))
				}
			})
		}),
	}
}

// ConditionsText lists a policy's age and size conditions. It returns "-" if there are none, so
// that the column is never empty.
func ConditionsText(p *pb.Policy) string {
	var out []string
	for _, c := range []struct {
		set  bool
		text string
	}{
		{p.OlderNs > 0, "older than " + time.Duration(p.OlderNs).String()},
		{p.YoungerNs > 0, "younger than " + time.Duration(p.YoungerNs).String()},
		{p.UnreadNs > 0, "unread for " + time.Duration(p.UnreadNs).String()},
		{p.ReadNs > 0, "read within " + time.Duration(p.ReadNs).String()},
		{p.LargerBytes > 0, "larger than " + console.BytesText(p.LargerBytes, true)},
		{p.SmallerBytes > 0, "smaller than " + console.BytesText(p.SmallerBytes, true)},
	} {
		if c.set {
			out = append(out, c.text)
		}
	}

	if len(out) == 0 {
		return "-"
	}
	return strings.Join(out, ", ")
}

func policyRemoveCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var yes bool
	remove := func(ctx context.Context, c *client.Client, name string) error {
		set, err := admin.For(c).Policies(ctx)
		if err != nil {
			return err
		}

		after := slices.DeleteFunc(set.Policies, func(p *pb.Policy) bool { return p.Name == name })
		if err := confirmChange(ctx, con, h, c, name, after, yes); err != nil {
			return err
		}

		_, err = admin.For(c).RemovePolicy(ctx, name)
		return err
	}

	cmd := &cobra.Command{
		Use: "rm NAME...", Short: "Remove policies",
		Long: `Remove policies, so that the cluster stops applying them. The pins and replicas that they gave end
with the policy run that this starts. Files that they have moved or removed do not return.

If a policy has kept others from removing or moving files, the command shows how many files that
would affect now, and asks. Without a terminal, it then needs --yes.`,
		Args:    cobra.MinimumNArgs(1),
		Example: "  forebay policy rm cold",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
			var failed console.Failures
			for _, name := range args {
				failed.Add(con, remove(ctx, c, name))
			}
			return failed.Result()
		}),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, yesUsage)
	return cmd
}

// explanation is the JSON form of how one policy applies to one file. Actions lists all of the
// policy's actions, including those that a policy higher in the list overrides.
type explanation struct {
	Policy  string `json:"policy"`
	Matches bool   `json:"matches"`
	Reason  string `json:"reason"`
	Actions string `json:"actions"`
}

// policyExplainCommand returns the policy explain command. It evaluates policies with the same code
// as the cluster, but with this machine's clock. The cluster may not have applied the printed
// actions yet.
func policyExplainCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "explain PATH...", Short: "Show which policies match a file, and why",
		Long: `Show what the policies do to a file. The first line gives the combined actions. Each further line
names one policy, and says whether it matches the file and why.`,
		Args:    cobra.MinimumNArgs(1),
		Example: "  forebay policy explain /logs/2026/a.log",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			s, err := c.Stat(ctx, string(path), client.WithAccess())
			if err != nil {
				return err
			}
			if s.IsDir() {
				return dfs.Errorf(dfs.IsDirectory, "explain policies of", string(path),
					"policies apply to files: name a file in the directory")
			}

			set, err := admin.For(c).Policies(ctx)
			if err != nil {
				return err
			}

			now := h.Now()
			together := job.DescribeActions(job.Decide(set.Policies, s, now))
			var all []explanation
			for _, p := range set.Policies {
				fits, why := job.Matches(p, s, now)
				all = append(all, explanation{p.Name, fits, why, job.DescribeActions(p)})
			}

			if con.AsJSON() {
				return con.PrintJSON(map[string]any{"path": path, "actions": together, "policies": all})
			}
			if together == "" {
				together = "no policy applies"
			}

			con.Printf("%s: %s\n", console.Escape(string(path)), together)
			for _, e := range all {
				verdict := "no "
				if e.Matches {
					verdict = "yes"
				}
				con.Printf("  %s  %s (%s): %s\n", verdict, console.Escape(e.Policy), e.Actions,
					console.Escape(e.Reason))
			}
			return nil
		}),
	}
}

func policyRunCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "Enforce all policies now and wait for the result", Args: cobra.NoArgs,
		Example: "  forebay policy run",
		Long: "Apply all policies to the matching files now, instead of at the next periodic run, and wait for\nthe " +
			"result. If a run is already in progress, the command waits for that run instead. A new run\nis " +
			"then queued after it.",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			set, err := admin.For(c).RunPolicies(ctx)
			if err != nil {
				return err
			}
			if set.Job == 0 {
				return dfs.Errorf(dfs.NotFound, "run policies", "", "there are none: see `forebay policy add --help`")
			}
			return Watch(ctx, con, h, c, set.Job)
		}),
	}
}
