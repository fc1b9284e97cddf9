package cli

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// policyCommand holds what concerns rules that files are held to.
func policyCommand(a *app) *cobra.Command {
	return group(&cobra.Command{
		Use: "policy", Short: "Say once what shall be true of files, and have the cluster see to it",
		Long: "A policy says what shall be true of the files that fit it. The cluster goes through them again and again, in jobs of its own\n" +
			"('forebay job history' shows them), which take at most a tenth of its time. Of two policies that speak of the same matter the\n" +
			"upper one in the list counts.",
		Example: "  forebay policy add models /models --pin --replicas 2\n" +
			"  forebay policy add cold '/logs/*' --older-than 30d --free\n  forebay policy explain /logs/2026/a.log",
	}, policyAddCommand(a), policyListCommand(a), policyRemoveCommand(a), policyExplainCommand(a), policyRunCommand(a))
}

// policyInfo is a policy as JSON has it: append only. What it does not speak of is missing.
// For a matter a missing key and false are two things: nothing is said, and no is said, which keeps policies below from
// saying yes. Ages are as Go writes durations, sizes are bytes.
type policyInfo struct {
	Name        string `json:"name"`
	Pattern     string `json:"pattern"`
	OlderThan   string `json:"olderThan,omitempty"`
	YoungerThan string `json:"youngerThan,omitempty"`
	UnreadFor   string `json:"unreadFor,omitempty"`
	ReadWithin  string `json:"readWithin,omitempty"`
	LargerThan  int64  `json:"largerThan,omitempty"`
	SmallerThan int64  `json:"smallerThan,omitempty"`
	Pin         *bool  `json:"pin,omitempty"`
	Replicas    *int32 `json:"replicas,omitempty"`
	Free        *bool  `json:"free,omitempty"`
	Persist     *bool  `json:"persist,omitempty"`
	Expire      *bool  `json:"expire,omitempty"`
	HotReplicas *int32 `json:"hotReplicas,omitempty"`
	HotReads    int32  `json:"hotReads,omitempty"`
	MoveTo      string `json:"moveTo,omitempty"`
}

// describePolicy is the JSON form of a policy. Pointers are passed on as they are, so that a no stays one.
func describePolicy(p *pb.Policy) policyInfo {
	span := func(nanos int64) string {
		if nanos == 0 {
			return ""
		}
		return time.Duration(nanos).String()
	}
	return policyInfo{
		Name: p.Name, Pattern: p.Pattern, OlderThan: span(p.OlderNs), YoungerThan: span(p.YoungerNs), UnreadFor: span(p.UnreadNs), ReadWithin: span(p.ReadNs), LargerThan: p.LargerBytes,
		SmallerThan: p.SmallerBytes, Pin: p.Pin, Replicas: p.Replicas, Free: p.Free, Persist: p.Persist, Expire: p.Expire,
		HotReplicas: p.HotReplicas, HotReads: p.HotReads, MoveTo: p.MoveTo,
	}
}

// ageFlag is a time that may be in days, as ages of files are; "" is 0.
// A day has 24 hours. Days are whole and stand alone ("1d12h" is refused), and there are at most 100,000, since
// nanoseconds in 64 bits do not go much further.
// name is that of the flag, for the error alone.
func ageFlag(name, text string) (int64, error) {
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
		return 0, dfs.Errorf(dfs.InvalidArgument, "read --"+name, text, "want a time such as 12h or 30d")
	}
	return int64(d), nil
}

// policyAddCommand has three answers for each matter: yes, no (--pin=false), and nothing said.
// policyAddCommand replaces a policy as a whole: what a former one of that name said, and the new one does not, is not said any more. What makes no
// sense together is refused by the cluster (job.CheckPolicy), so that all doors refuse the same.
func policyAddCommand(a *app) *cobra.Command {
	var older, younger, unread, read, larger, smaller, before, moveTo string
	var pin, free, persist, expire bool
	var replicas, hotReplicas, hotReads int32
	cmd := &cobra.Command{
		Use: "add NAME PATTERN", Short: "Add a policy, or replace the one of that name", Args: cobra.ExactArgs(2),
		Long: "Add a policy for the files that match PATTERN: a path with all below it, or a pattern in quotes. Each matter may be said with yes\n" +
			"(--pin) or no (--pin=false); what is not said is left to the policies below, or to whoever sets it.",
		Example: "  forebay policy add models /models --pin --replicas 2\n  forebay policy add large '/logs/*/*.gz' --larger-than 1GiB --older-than 7d --free\n" +
			"  forebay policy add scratch /tmp --older-than 48h --expire\n  forebay policy add safe /results --persist --before scratch\n" +
			"  forebay policy add shared /models --hot-replicas 3\n  forebay policy add archive /results --unread-for 90d --move-to /cold",
	}
	f := cmd.Flags()
	f.StringVar(&older, "older-than", "", "only files that were not changed for this `time`, such as 12h or 30d")
	f.StringVar(&younger, "younger-than", "", "only files that were changed within this `time`")
	f.StringVar(&unread, "unread-for", "", "only files that nobody has read or changed for this `time`, at least 1d")
	f.StringVar(&read, "read-within", "", "only files that were read or changed within this `time`, at least 1d")
	f.StringVar(&larger, "larger-than", "", "only files of more than this `size`, such as 1GiB")
	f.StringVar(&smaller, "smaller-than", "", "only files of less than this `size`")
	f.BoolVar(&pin, "pin", false, "keep what is cached of them from eviction")
	f.Int32Var(&replicas, "replicas", 0, "keep at least this many cached `copies`, also when workers die")
	f.Int32Var(&hotReplicas, "hot-replicas", 0, "let up to so many `workers` serve a file while it is read much")
	f.Int32Var(&hotReads, "hot-reads", 0, "with --hot-replicas: reads a second that are enough for one `worker` (default 100)")
	f.BoolVar(&free, "free", false, "drop cached copies of what the under store has")
	f.BoolVar(&persist, "persist", false, "write what only workers have to the under store")
	f.StringVar(&moveTo, "move-to", "", "move their content to this `directory`, below their whole path, and leave links in their place that all readers follow")
	f.BoolVar(&expire, "expire", false, "remove them, from the under store too")
	f.StringVar(&before, "before", "", "put it above the policy of this `name`")
	cmd.RunE = a.run(func(ctx context.Context, c *client.Client, args []string) (err error) {
		p := &pb.Policy{Name: args[0], Pattern: args[1]}
		for _, v := range []struct {
			to   *int64
			read func() (int64, error)
		}{
			{&p.OlderNs, func() (int64, error) { return ageFlag("older-than", older) }},
			{&p.YoungerNs, func() (int64, error) { return ageFlag("younger-than", younger) }},
			{&p.UnreadNs, func() (int64, error) { return ageFlag("unread-for", unread) }},
			{&p.ReadNs, func() (int64, error) { return ageFlag("read-within", read) }},
			{&p.LargerBytes, func() (int64, error) { return sizeFlag(larger) }},
			{&p.SmallerBytes, func() (int64, error) { return sizeFlag(smaller) }},
		} {
			if *v.to, err = v.read(); err != nil {
				return err
			}
		}
		// Only flags that were given: --pin=false says something, and its absence does not, though both leave pin false.
		for name, m := range map[string]struct {
			to    **bool
			value *bool
		}{"pin": {&p.Pin, &pin}, "free": {&p.Free, &free}, "persist": {&p.Persist, &persist}, "expire": {&p.Expire, &expire}} {
			if f.Changed(name) {
				*m.to = m.value
			}
		}
		if f.Changed("replicas") {
			p.Replicas = &replicas
		}
		if f.Changed("hot-replicas") {
			p.HotReplicas = &hotReplicas
		}
		// For these two nothing said and the zero value are the same.
		p.HotReads, p.MoveTo = hotReads, moveTo
		_, err = c.PutPolicy(ctx, p, before)
		return err
	})
	return cmd
}

// The order is the cluster's, and decides between policies that speak of the same matter.
// policyListCommand prints the policies as they stand, and does not tell which files they touch: that is for explain, one file at a time.
func policyListCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List policies, the one that counts most first", Args: cobra.NoArgs, Example: "  forebay policy ls --json",
		RunE: a.run(func(ctx context.Context, c *client.Client, _ []string) error {
			set, err := c.Policies(ctx)
			if err != nil {
				return err
			}
			if a.asJSON() {
				all := []policyInfo{}
				for _, p := range set.Policies {
					all = append(all, describePolicy(p))
				}
				return a.printJSON(all)
			}
			return a.table("NAME\tPATTERN\tCONDITIONS\tACTIONS", func(row func(...any)) {
				for _, p := range set.Policies {
					row(p.Name, p.Pattern, conditionsText(p), job.Says(p))
				}
			})
		}),
	}
}

// conditionsText is what a policy asks of files beside their paths.
// All of them have to hold. "-" keeps the column from being empty, which would shift the others for whoever cuts lines into fields.
func conditionsText(p *pb.Policy) string {
	var out []string
	for _, c := range []struct {
		set  bool
		text string
	}{
		{p.OlderNs > 0, "older than " + time.Duration(p.OlderNs).String()}, {p.YoungerNs > 0, "younger than " + time.Duration(p.YoungerNs).String()},
		{p.UnreadNs > 0, "unread for " + time.Duration(p.UnreadNs).String()}, {p.ReadNs > 0, "read within " + time.Duration(p.ReadNs).String()},
		{p.LargerBytes > 0, "larger than " + bytesText(p.LargerBytes, true)}, {p.SmallerBytes > 0, "smaller than " + bytesText(p.SmallerBytes, true)},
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

// policyRemoveCommand undoes nothing: a file that a policy has pinned stays pinned until somebody, or another policy,
// unpins it.
func policyRemoveCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME...", Short: "Remove policies; what they did to files stays", Args: cobra.MinimumNArgs(1), Example: "  forebay policy rm cold",
		RunE: a.run(func(ctx context.Context, c *client.Client, args []string) error {
			var failed failures
			for _, name := range args {
				_, err := c.RemovePolicy(ctx, name)
				failed.add(a, err)
			}
			return failed.result()
		}),
	}
}

// explanation is what one policy means to one file, as JSON has it.
// Shall is what the policy says to all files that it fits, also where an upper one has decided the matter already.
type explanation struct {
	Policy string `json:"policy"`
	Fits   bool   `json:"matches"`
	Why    string `json:"reason"`
	Shall  string `json:"actions"`
}

// policyExplainCommand judges by the same functions as the cluster does.
// Only ages are by this machine's clock and not by a worker's. That a file shall be something does not say that it is so
// yet: a round has to come to it first.
func policyExplainCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "explain PATH...", Short: "Tell which policies touch a file, and why", Args: cobra.MinimumNArgs(1), Example: "  forebay policy explain /logs/2026/a.log",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			s, err := c.Stat(ctx, path, client.WithAccess())
			if err != nil {
				return err
			}
			if s.IsDir() {
				return dfs.Errorf(dfs.IsDirectory, "explain policies of", string(path), "policies are about files: name one of its files")
			}
			way, err := c.Archived(ctx, s, client.WithAccess())
			if err != nil {
				return err
			}
			s = job.Judged(s, way)
			set, err := c.Policies(ctx)
			if err != nil {
				return err
			}
			now := a.h.Now()
			together := job.Says(job.Decide(set.Policies, s, now))
			var all []explanation
			for _, p := range set.Policies {
				fits, why := job.Fits(p, s, now)
				all = append(all, explanation{p.Name, fits, why, job.Says(p)})
			}
			if a.asJSON() {
				return a.printJSON(map[string]any{"path": path, "actions": together, "policies": all})
			}
			if together == "" {
				together = "no policy says anything"
			}
			a.printf("%s: %s\n", escape(string(path)), together)
			for _, e := range all {
				verdict := "no "
				if e.Fits {
					verdict = "yes"
				}
				a.printf("  %s  %s (%s): %s\n", verdict, escape(e.Policy), e.Shall, escape(e.Why))
			}
			return nil
		}),
	}
}

// Its exit code is that of watching the round: 1 unless all was done.
// policyRunCommand is for people who have just changed a policy and do not want to wait for the next round.
func policyRunCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "Go through all files now, and wait for the end", Args: cobra.NoArgs, Example: "  forebay policy run",
		Long: "Go through all files now, and wait for the end. When a round is under way already another one follows it; the wait is for the first.",
		RunE: a.run(func(ctx context.Context, c *client.Client, _ []string) error {
			set, err := c.RunPolicies(ctx)
			if err != nil {
				return err
			}
			if len(set.Policies) == 0 {
				return dfs.Errorf(dfs.NotFound, "run policies", "", "there are none: see `forebay policy add --help`")
			}
			if set.Job == 0 {
				a.printf("no policy needs a round: heat is looked at all the time\n")
				return nil
			}
			return watchJob(ctx, a, c, set.Job)
		}),
	}
}
