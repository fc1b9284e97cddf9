package connection

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/tracing"
)

// A command gives up if no master has accepted a connection after connectTimeout. That allows for
// one lost SYN, which Linux resends after a second.
const (
	connectTimeout  = 1500 * time.Millisecond
	connectInterval = 100 * time.Millisecond
)

// withCluster runs the body of a command that needs a cluster, in a span if tracing is configured.
// The configuration must have been loaded.
//
// Clients retry for client.timeout, which suits a failover but not a mistyped address. So unless
// --timeout is given, withCluster cancels the body if no master is listening at all.
func (d *Dialer) withCluster(cmd *cobra.Command, body func(context.Context) error) (err error) {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()

	if cfg := d.conf.Loaded.Config; cfg.Tracing.Endpoint != "" {
		log, logErr := d.con.Logger(cfg)
		if logErr != nil {
			return logErr
		}

		monitor, monitorErr := node.NewMonitor(cfg, "cli", log)
		if monitorErr != nil {
			return monitorErr
		}
		defer monitor.Close()

		var span tracing.Span
		ctx, span = tracing.Begin(ctx, monitor.Tracer, cmd.CommandPath(), "")
		defer func() { span.End(err) }()
	}

	if d.conf.Flags.Timeout > 0 {
		return body(ctx)
	}

	var unreached atomic.Bool // the body was canceled because no master is running
	verdict := make(chan error, 1)
	go func() {
		err := ReachMasters(ctx, d.conf.Loaded.Config.Client.Masters)
		verdict <- err
		if err != nil {
			unreached.Store(true)
			d.con.MuteFailures()
			cancel()
		}
	}()

	err = body(ctx)
	if err != nil && (unreached.Load() || (dfs.IsKind(err, dfs.Unavailable) && !console.WasPrinted(err))) {
		if unreachable := <-verdict; unreachable != nil {
			return unreachable
		}
	}
	return err
}

// ReachMasters returns Unavailable if none of the masters accepts a TCP connection within
// connectTimeout. It returns nil if ctx ends first.
func ReachMasters(ctx context.Context, masters []string) error {
	bounded, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	results := make(chan error, len(masters))
	for _, address := range masters {
		go func() { results <- reach(bounded, address) }()
	}

	var last error
	for range masters {
		last = <-results
		if last == nil || ctx.Err() != nil {
			return nil
		}
	}

	reason := "no response"
	if dns := (*net.DNSError)(nil); errors.As(last, &dns) {
		reason = "cannot resolve " + dns.Name
	} else if errno, ok := errors.AsType[syscall.Errno](last); ok {
		reason = errno.Error()
	}

	return dfs.Errorf(dfs.Unavailable, "connect to", strings.Join(masters, ","), "no master is running there (%s): "+
		"start a cluster with 'forebay up', name its masters with -m, or wait with --timeout; "+
		"for a local path, see 'forebay status'", reason)
}

// reach tries to connect to address until ctx ends. It waits before the first attempt, so that most
// commands finish without the extra connection.
func reach(ctx context.Context, address string) error {
	failure := context.DeadlineExceeded
	for {
		select {
		case <-ctx.Done():
			return failure
		case <-time.After(connectInterval):
		}

		conn, err := sockets.Dial(ctx, address)
		if err == nil {
			_ = conn.Close() // Nothing was sent.
			return nil
		} else if ctx.Err() == nil {
			failure = err
		}
	}
}
