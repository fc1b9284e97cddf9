package admincmd

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/version"
)

const (
	defaultWait  = 30 * time.Minute
	restartWait  = time.Minute     // with --settled, for a master that does not respond
	queryTimeout = 5 * time.Second // for each master
)

var waitBackoff = flow.Backoff{Base: 200 * time.Millisecond, Max: 3 * time.Second}

func waitCommand(con *console.Console, conf *settings.Loader, dialer *connection.Dialer) *cobra.Command {
	var settled bool
	cmd := &cobra.Command{
		Use: "wait-for-masters", Short: "Wait until the masters have been upgraded to this build", Args: cobra.NoArgs,
		Long: `Wait until a majority of the masters respond, and each of those runs the same build as this command
or a later release. Masters are upgraded first, so run this before you start a worker or gateway
with a new build, as the Helm chart does. The certificate of that server is sufficient.

With --settled, wait instead until all masters respond and run one build, whichever it is. The chart
runs this before it stops a worker, which thus serves while the masters are upgraded. Unless their
builds differ, this fails after a minute, because a master may be down for another reason.

The command prints what it is waiting for, and fails after --timeout, by default 30 minutes.`,
		Example: "  forebay admin wait-for-masters && systemctl restart forebay-worker",
		RunE: func(cmd *cobra.Command, _ []string) error {
			h, err := dialer.SecureHost()
			if err != nil {
				return err
			}

			check := func() error {
				// New connections find a restarted master's address at once.
				m := admin.NewMasters(h, conf.Loaded.Config.Client.Masters, queryTimeout)
				defer m.Close()

				if settled {
					return m.CheckSettled(cmd.Context())
				}
				return m.CheckBuild(cmd.Context(), version.Version)
			}

			deadline := h.Now().Add(cmp.Or(conf.Flags.Timeout, defaultWait))
			lastMixed := h.Now()
			printed := ""
			for attempt := 1; ; attempt++ {
				err := check()
				if dfs.IsKind(err, dfs.Conflict) {
					lastMixed = h.Now()
				}

				staysDown := settled && h.Now().Sub(lastMixed) > restartWait
				if err == nil || staysDown || h.Now().After(deadline) {
					return err
				}

				if err.Error() != printed {
					printed = err.Error()
					fmt.Fprintln(con.Err, console.Escape(printed))
				}
				if err := waitBackoff.Wait(cmd.Context(), h, attempt); err != nil {
					return err
				}
			}
		},
	}

	cmd.Flags().BoolVar(&settled, "settled", false, "wait until no master is being restarted or upgraded")
	return cmd
}
