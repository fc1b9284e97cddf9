// Package servercmd implements the commands that run servers, and the subcommands of `forebay
// worker`.
package servercmd

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/userenv"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/node"
)

// Commands returns the commands that run servers in the foreground.
func Commands(con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host) []*cobra.Command {
	worker := roleCommand(con, conf, h, "worker", "Run a worker, which caches file data and serves it to clients",
		node.RunWorker,
		"  forebay worker --config /etc/forebay/forebay.yaml\n"+
			"  forebay worker --set worker.tiers=MEM:/dev/shm/forebay:8GiB,SSD:/ssd/forebay:200GiB")
	worker.AddCommand(workerCommands(con, dialer, h)...)

	runMaster := func(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
		if err := node.SetDefaultSecretsKey(&cfg.Security, conf.Environ, log); err != nil {
			return err
		}
		return node.RunMaster(ctx, h, cfg, log)
	}

	return []*cobra.Command{
		upCommand(con, conf, h),
		roleCommand(con, conf, h, "master", "Run a master, which stores the namespace and coordinates the workers",
			runMaster,
			"  forebay master --config /etc/forebay/forebay.yaml\n"+
				"  FOREBAY_MASTER_JOURNAL_DIR=/fast/journal forebay master --set master.address=10.0.0.1:19998"),
		worker,
		roleCommand(con, conf, h, "gateway", "Run a gateway, which serves the S3, REST and WebHDFS APIs",
			node.RunGateway,
			"  forebay gateway --master 10.0.0.1:19998\n"+
				"  forebay gateway --set gateway.s3.address=:443 --set gateway.tls.cert=cert.pem --set "+
				"gateway.tls.key=key.pem"),
		roleCommand(con, conf, h, "job-worker", "Run a job worker, which executes background jobs but has no cache",
			node.RunJobWorker,
			"  forebay job-worker --master 10.0.0.1:19998 --set executor.tasks=16\n"+
				"  forebay worker --set executor.tasks=0   # a worker that runs no jobs"),
	}
}

// runRole runs a server until ctx ends, and returns nil after a clean shutdown.
type runRole func(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error

// roleCommand returns a command that runs one server. Configuration errors are reported before
// anything is opened and have exit code 2, so a service manager can distinguish them from crashes.
func roleCommand(
	con *console.Console, conf *settings.Loader, h host.Host, name, short string, run runRole, example string,
) *cobra.Command {
	var set []string
	var insecure bool
	cmd := &cobra.Command{
		Use: name, Short: short, Example: example, Args: cobra.NoArgs,
		Long: short + `.

The server runs in the foreground until it receives SIGINT or SIGTERM. Settings come from the
configuration file, FOREBAY_* environment variables and --set; later sources override earlier
ones. 'forebay config show --origin' lists them all.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			flags, err := settings.ParseOverrides(set)
			if err != nil {
				return err
			}

			if insecure {
				flags["security.insecure"] = config.Flag{Name: "--insecure", Value: "true"}
			}

			loaded, err := conf.Load(flags)
			if err != nil {
				return err
			}

			log, err := con.Logger(loaded.Config)
			if err != nil {
				return err
			}

			node.LimitProcess(loaded.Config)
			return run(cmd.Context(), h, loaded.Config, log)
		},
	}

	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	cmd.Flags().BoolVar(&insecure, "insecure", false,
		"without TLS, listen beyond loopback and trust all callers; only for isolated networks")
	return cmd
}

// upCommand returns the up command. It ignores the configuration file, so the same --dir always
// gives the same cluster.
func upCommand(con *console.Console, conf *settings.Loader, h host.Host) *cobra.Command {
	cfg := node.UpConfig{}
	level := ""
	cmd := &cobra.Command{
		Use: "up", Short: "Run a local cluster in one process", Args: cobra.NoArgs,
		Long: `Start a complete cluster on this machine, to try Forebay or to develop against it. The masters and
workers run in this process and listen on loopback.

All state is kept in one directory, which the command prints. Its subdirectory "under" is the
cluster's backing storage (the under store). Ctrl-C stops the cluster; run the same command again to
resume it.`,
		Example: "  forebay up\n  forebay up --dir /tmp/forebay --masters 3 --workers 2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Dir == "" {
				dir, err := userenv.DataDir(conf.Environ)
				if err != nil {
					return dfs.Errorf(dfs.InvalidArgument, "start cluster", "", "%v: give --dir", err)
				}
				cfg.Dir = filepath.Join(dir, "cluster")
			}

			log, err := metrics.NewLogger(con.Err, level, "text")
			if err != nil {
				return err
			}
			cfg.Log, cfg.Out = log, con.Out
			node.LimitProcess(config.Default())
			return node.Up(cmd.Context(), h, cfg)
		},
	}

	f := cmd.Flags()
	f.StringVar(&cfg.Dir, "dir", "",
		"`directory` for all state; created if missing (default forebay/cluster in $XDG_DATA_HOME or ~/.local/share)")
	f.IntVar(&cfg.Masters, "masters", 0, "number of masters: 1, 3 or 5 (default: as in the last run, or 1)")
	f.IntVar(&cfg.Workers, "workers", 0, "number of workers (default: as in the last run, or 1)")
	f.IntVar(&cfg.Port, "port", 0,
		fmt.Sprintf("first of the consecutive ports to use (default: as in the last run, or %d)", node.DefaultPort))
	f.StringVar(&cfg.Capacity, "capacity", "", "cache size of each worker (default: as in the last run, or 4GiB)")
	f.StringVar(&level, "log", "warn", "minimum log level: debug, info, warn or error")
	return cmd
}
