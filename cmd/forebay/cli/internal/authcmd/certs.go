package authcmd

import (
	"cmp"
	"context"
	"maps"
	"math/big"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/pki"
)

func initCommand(con *console.Console) *cobra.Command {
	var cluster string
	cmd := &cobra.Command{
		Use: "init DIR", Short: "Create a certificate authority for a cluster", Args: cobra.ExactArgs(1),
		Long: `Create a certificate authority (CA) in DIR, and the key with which the masters encrypt secrets. No
server needs DIR. Keep it private, and back it up: anyone who has it can become an admin, and the
secrets in a backup of the cluster cannot be read without it.`,
		Example: "  forebay auth init ca\n  forebay auth init ca --cluster training.example.com",
		RunE: func(_ *cobra.Command, args []string) error {
			ca, err := pki.Init(args[0], cluster)
			if err != nil {
				return err
			} else if con.AsJSON() {
				return con.PrintJSON(map[string]string{"cluster": ca.Cluster, "dir": args[0]})
			}
			con.Printf("Created the CA of cluster %s in %s.\n", ca.Cluster, args[0])
			return nil
		},
	}

	cmd.Flags().StringVar(&cluster, "cluster", "", "the cluster `ID` that all certificates carry (default random)")
	return cmd
}

// principalJSON is the output of 'auth cert' and 'auth whoami'.
type principalJSON struct {
	Principal string    `json:"principal"`
	Groups    []string  `json:"groups"`
	Serial    string    `json:"serial,omitempty"`
	Expires   time.Time `json:"expires,omitzero"`
	Dir       string    `json:"dir,omitempty"`
	Scope     dfs.Scope `json:"scope,omitzero"`
}

func describePrincipal(p *security.Principal, dir string) principalJSON {
	return principalJSON{p.String(), append([]string{}, p.Groups...), p.Serial, p.Expires.UTC(), dir, p.Scope()}
}

func printPrincipals(con *console.Console, all ...principalJSON) error {
	header := "PRINCIPAL\tGROUPS\tEXPIRES\tSERIAL"
	if all[0].Dir != "" {
		header += "\tDIRECTORY"
	} else if all[0].Scope.Restricted() {
		header += "\tSCOPE"
	}

	return con.Table(header, func(row func(...any)) {
		for _, p := range all {
			expires := "never"
			if !p.Expires.IsZero() {
				expires = p.Expires.Format(time.RFC3339)
			}

			cells := []any{
				console.Escape(p.Principal), cmp.Or(console.Escape(strings.Join(p.Groups, ",")), "-"), expires,
				cmp.Or(p.Serial, "-"),
			}
			if p.Dir != "" {
				cells = append(cells, p.Dir)
			} else if p.Scope.Restricted() {
				cells = append(cells, console.Escape(p.Scope.String()))
			}
			row(cells...)
		}
	})
}

func certCommand(con *console.Console, h host.Host) *cobra.Command {
	var caDir, out string
	var lifetime time.Duration
	var request pki.Request
	cmd := &cobra.Command{
		Use: "cert ROLE/NAME...", Short: "Issue or renew certificates", Args: cobra.MinimumNArgs(1),
		Long: `Issue a certificate for each argument, into the directory certs/ROLE/NAME. Copy that directory to the
machine that needs it, and pass it to --certs. To renew a certificate, issue it again and replace the
files; running processes use the new ones within a second. The roles are:

  master   a master
  worker   a worker or job worker
  gateway  a gateway, or a FUSE mount that several users share
  admin    an operator, who is the superuser and may act as any user
  user     a person or program, which acts as NAME with the given groups`,
		Example: "  forebay auth cert --ca ca master/m1 master/m2 master/m3 worker/w1 admin/ops\n" +
			"  forebay auth cert --ca ca user/alice --groups research --expires 720h\n" +
			"  forebay auth cert --ca ca gateway/g1 --hosts s3.example.com",
	}

	f := cmd.Flags()
	f.StringVar(&caDir, "ca", "ca", "the `directory` from 'forebay auth init'")
	f.StringVar(&out, "out", "certs", "the `directory` in which to create ROLE/NAME")
	f.DurationVar(&lifetime, "expires", 365*24*time.Hour, "the `duration` for which the certificates are valid")
	f.StringSliceVar(&request.Groups, "groups", nil, "the users' `groups`")
	f.StringSliceVar(&request.Hosts, "hosts", nil, "host `names` or addresses, which only HTTPS clients check")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if lifetime <= 0 {
			return dfs.Errorf(dfs.InvalidArgument, "read --expires", lifetime.String(), "want a positive duration")
		}

		ca, err := pki.Open(caDir)
		for _, request.Principal = range args {
			err = cmp.Or(err, request.Check())
		}

		if err != nil {
			return err
		}

		request.Expires = h.Now().Add(lifetime)
		var issued []principalJSON
		for _, request.Principal = range args {
			dir := filepath.Join(out, request.Principal)
			p, err := ca.Issue(dir, request)
			if err != nil {
				return err
			}
			issued = append(issued, describePrincipal(p, dir))
		}

		if con.AsJSON() {
			return con.PrintJSON(issued)
		}
		return printPrincipals(con, issued...)
	}
	return cmd
}

func whoamiCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "whoami", Short: "Show who the masters take you for", Args: cobra.NoArgs,
		Example: "  forebay auth whoami\n  FOREBAY_TOKEN=$(cat token) forebay auth whoami",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			p, err := m.WhoAmI(ctx, "")
			if err != nil {
				return err
			} else if con.AsJSON() {
				return con.PrintJSON(describePrincipal(p, ""))
			}
			return printPrincipals(con, describePrincipal(p, ""))
		}),
	}
}

func revokeCommand(con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:   "revoke [FILE | serial/HEX | ROLE/NAME]...",
		Short: "Revoke certificates or principals, or list the revoked ones",
		Long: `Make the cluster refuse a certificate, given by its file or its serial number. With ROLE/NAME, refuse
all present and future credentials of that principal, including tokens and access keys. A revocation
takes effect within 15 seconds, on open connections too. Without arguments, list the revocations.`,
		Example: "  forebay auth revoke certs/user/alice/tls.crt\n  forebay auth revoke user/mallory\n" +
			"  forebay auth revoke --undo user/mallory",
	}

	cmd.Flags().BoolVar(&undo, "undo", false, "accept the certificates or principals again")
	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		store := auth.NewStore(c)
		if len(args) == 0 {
			return listRevocations(ctx, con, store)
		}

		names := security.Revocations{}
		for _, arg := range args {
			name, err := revocationName(arg)
			if err != nil {
				return err
			}
			names[name] = true
		}

		change, verb := store.RemoveRevocation, "Reinstated"
		if !undo {
			change, verb = store.AddRevocation, "Revoked"
			if err := checkLockout(ctx, conf, dialer, h, names); err != nil {
				return err
			}
		}

		var problems console.Failures
		for _, name := range slices.Sorted(maps.Keys(names)) {
			err := change(ctx, name)
			problems.Add(con, err)
			if err == nil && !con.AsJSON() {
				con.Printf("%s %s\n", verb, console.Escape(name))
			}
		}
		return problems.Result()
	})
	return cmd
}

// checkLockout refuses revocations that could not be undone, because they include this command's
// own certificate or those of half of the masters.
func checkLockout(
	ctx context.Context, conf *settings.Loader, dialer *connection.Dialer, h host.Host, names security.Revocations,
) error {
	if own := dialer.Transport.Own(); own != nil && names.Check(own) != nil {
		return dfs.Errorf(dfs.InvalidArgument, "revoke", own.String(),
			"this command is using that certificate: run it with another admin's")
	}

	c := conf.Loaded.Config.Client
	masters := admin.NewMasters(dialer.Transport.Host(h), c.Masters, min(c.Timeout, 3*time.Second))
	defer masters.Close()

	certificates := masters.Certificates(ctx)
	var hit []string
	for _, address := range slices.Sorted(maps.Keys(certificates)) {
		if names.Check(certificates[address]) != nil {
			hit = append(hit, address)
		}
	}

	if len(hit) > 0 && 2*(len(certificates)-len(hit)) <= len(c.Masters) {
		return dfs.Errorf(dfs.InvalidArgument, "revoke", strings.Join(hit, ","),
			"the cluster would lose its majority: first give these masters other certificates")
	}
	return nil
}

// revocationName converts an argument of 'auth revoke' to an entry of security.Revocations.
func revocationName(arg string) (string, error) {
	invalid := dfs.Errorf(dfs.InvalidArgument, "revoke", arg, "want a certificate file, serial/HEX or ROLE/NAME")
	if text, err := textfile.Read(arg); err == nil {
		certs, err := pki.ParseCertificates(text)
		if err != nil || certs[0].IsCA {
			return "", invalid
		}
		return security.SerialPrefix + certs[0].SerialNumber.Text(16), nil
	}

	if hex, ok := strings.CutPrefix(arg, security.SerialPrefix); ok {
		if serial, ok := new(big.Int).SetString(strings.ReplaceAll(hex, ":", ""), 16); ok {
			return security.SerialPrefix + serial.Text(16), nil
		}
	}

	role, name, _ := strings.Cut(arg, "/")
	if security.ParseRole(role) == 0 || name == "" || strings.HasSuffix(name, "/") || strings.HasSuffix(name, ".crt") {
		return "", invalid
	}
	return arg, nil
}

func listRevocations(ctx context.Context, con *console.Console, store auth.Store) error {
	all, err := store.Revocations(ctx)
	if err != nil {
		return err
	} else if con.AsJSON() {
		return con.PrintJSON(all)
	}

	return con.Table("REVOKED\tSINCE", func(row func(...any)) {
		for _, r := range all {
			row(console.Escape(r.Name), r.Time.Format(time.RFC3339))
		}
	})
}

func rotateCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var dropOld bool
	cmd := &cobra.Command{
		Use: "rotate", Short: "Replace the key that signs block tokens", Args: cobra.NoArgs,
		Long: `Make the masters sign block tokens with a new key. They also do that by themselves once a day.

Every worker knows these keys. If one was compromised, revoke its certificate and then use --drop-old,
which invalidates all tokens. Clients replace theirs without an error, unless the file has been
renamed or replaced since they opened it, or they may no longer read it.`,
		Example: "  forebay auth rotate\n  forebay auth revoke worker/w7 && forebay auth rotate --drop-old",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			keys, err := m.RotateKeys(ctx, dropOld)
			if err != nil {
				return err
			} else if con.AsJSON() {
				return con.PrintJSON(map[string]int{"keys": keys})
			}
			con.Printf("The masters sign with a new key. Keys in use: %d.\n", keys)
			return nil
		}),
	}

	cmd.Flags().BoolVar(&dropOld, "drop-old", false, "stop accepting the earlier keys")
	return cmd
}
