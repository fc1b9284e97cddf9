// Package mountcmd implements `forebay mount` and `forebay csi`, which serve FUSE mounts.
package mountcmd

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/fuse/csi"
	"github.com/forebay/forebay/fuse/csi/mounter"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/version"
)

const defaultMounterSocket = "/run/forebay/mounter.sock"

// CSICommand returns the csi command.
func CSICommand(con *console.Console, conf *settings.Loader, dialer *connection.Dialer) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "csi", Short: "Run the CSI driver, which gives volumes to Kubernetes pods",
		Long: `Run a part of the Container Storage Interface (CSI) driver. The Helm chart starts all of them: one
controller for the cluster, and a node plugin and a mounter on each node.`,
	}, csiControllerCommand(con, conf, dialer), csiNodeCommand(con, conf), csiMounterCommand(con, conf, dialer),
		csiVolumesCommand(con, conf))
}

// pluginCommand makes cmd serve a CSI plugin, to which addService adds a service.
func pluginCommand(
	con *console.Console, conf *settings.Loader, cmd *cobra.Command, addService func(*csi.Plugin) error,
) *cobra.Command {
	p, endpoint := &csi.Plugin{Version: version.Version}, ""
	cmd.Flags().StringVar(&endpoint, "endpoint", "/csi/csi.sock", "`path` of the Unix socket on which to serve CSI")
	cmd.Flags().StringVar(&p.Name, "driver-name", csi.DefaultName, "`name` of the driver in Kubernetes")
	cmd.Args = cobra.NoArgs

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		loaded, err := conf.Load(nil)
		if err != nil {
			return err
		}

		p.Log, err = con.Logger(loaded.Config)
		if err != nil {
			return err
		}

		if err := addService(p); err != nil {
			return err
		}

		l, err := mounter.Listen(strings.TrimPrefix(endpoint, "unix://"))
		if err != nil {
			return err
		}

		p.Log.Info("CSI plugin is up", "service", cmd.Name(), "driver", p.Name, "endpoint", endpoint)
		return p.Serve(cmd.Context(), l)
	}
	return cmd
}

func csiControllerCommand(con *console.Console, conf *settings.Loader, dialer *connection.Dialer) *cobra.Command {
	return pluginCommand(con, conf, &cobra.Command{
		Use: "controller", Short: "Create, expand and delete dynamic volumes",
		Long: `Serve the CSI controller service. A dynamic volume is a directory with a quota. The controller acts
as root, so with TLS it needs a certificate with the role gateway.`,
		Example: "  forebay csi controller --endpoint /csi/csi.sock --certs certs/gateway/csi",
	}, func(p *csi.Plugin) error {
		c, err := dialer.Connect()
		if err == nil {
			p.Controller = csi.NewController(c)
		}
		return err
	})
}

func csiNodeCommand(con *console.Console, conf *settings.Loader) *cobra.Command {
	var id, socket, registry, endpoint string
	cmd := pluginCommand(con, conf, &cobra.Command{
		Use: "node", Short: "Serve the kubelet's requests to mount volumes",
		Long: `Serve the CSI node service. The mounter on the same node owns the mounts, so this process can be
restarted without affecting pods. It needs no privileges and does not contact the cluster.`,
		Example: "  forebay csi node --endpoint /csi/csi.sock --node-id node7",
	}, func(p *csi.Plugin) (err error) {
		if id == "" {
			id, err = os.Hostname()
		}
		if err != nil {
			return dfs.Wrap(err, "find the default of", "--node-id")
		}

		p.Node = &csi.Node{ID: id, Mounter: mounter.NewClient(socket)}
		p.RegistrationDir = registry
		p.KubeletEndpoint = endpoint
		return nil
	})

	cmd.Flags().StringVar(&registry, "registration-dir", "",
		"register with the kubelet through this `directory`, its plugins_registry")
	cmd.Flags().StringVar(&endpoint, "kubelet-endpoint", "",
		"`path` at which the kubelet sees --endpoint (default the same)")
	cmd.Flags().StringVar(&id, "node-id", "", "`name` of this node in Kubernetes (default the host name)")
	cmd.Flags().StringVar(&socket, "socket", defaultMounterSocket, "`path` of the mounter's Unix socket")
	return cmd
}

func csiMounterCommand(con *console.Console, conf *settings.Loader, dialer *connection.Dialer) *cobra.Command {
	var cfg mounter.Config
	cmd := &cobra.Command{
		Use: "mounter", Short: "Run the FUSE mounts of a node's volumes", Args: cobra.NoArgs,
		Long: `Run 'forebay mount --allow-other' for each volume that the node plugin asks for, and bind that mount
into pods. The mounter must run as root, and with TLS needs a certificate with the role gateway.

Stopping the mounter breaks the files that pods have open, so after SIGTERM it keeps serving until
its last volume is unmounted. A new mounter restores the mounts of its predecessor.

A mounter can be older than the cluster, so it ignores configuration keys that it does not know. It
reads the file again for each new mount. If the file is invalid, it uses the last valid one.

A volume may have these mount options, most of which are flags of 'forebay mount':
  ro, noexec, acl, local-locks, profile=general|dataset, metadata-size=SIZE, staging-size=SIZE,
  passthrough=auto|off, passthrough-min-size=SIZE, read-type=TYPE, write-type=TYPE
The options rw, nosuid, nodev, noatime and relatime have no effect.`,
		Example: "  forebay csi mounter --certs certs/gateway/csi --kubelet-dir /var/lib/k0s/kubelet",
		RunE: func(cmd *cobra.Command, _ []string) error {
			update, err := copyConfiguration(con, conf, cfg.StateDir)
			if err != nil {
				return err
			}

			if _, err := dialer.SecureHost(); err != nil { // Report bad certificates now, not at the first mount.
				return err
			}

			self, err := os.Executable()
			if err != nil {
				return err
			}

			cfg.Log, err = con.Logger(conf.Loaded.Config)
			if err != nil {
				return err
			}

			cfg.Command = append([]string{self, "mount"}, conf.ConnectionFlags()...)
			cfg.BeforeMount = update
			cfg.Environ = conf.Environ
			return mounter.Run(cmd.Context(), cfg)
		},
	}

	f := cmd.Flags()
	f.StringVar(&cfg.Socket, "socket", defaultMounterSocket, "`path` of the Unix socket on which to listen")
	f.StringVar(&cfg.StateDir, "state-dir", "/var/lib/forebay/csi",
		"`directory` for the list of mounts and for files being written")
	f.StringVar(&cfg.KubeletDir, "kubelet-dir", "/var/lib/kubelet", "`directory` below which to allow mounts")
	f.BoolVar(&cfg.SingleProcessOOMKill, "single-process-oom-kill", false,
		"clear memory.oom.group in the mounter's cgroup, so that running out of memory stops only one volume")
	return cmd
}

// copyConfiguration loads conf from a copy of its file in dir, and returns a function that updates
// the copy. The copy outlives the process, because an old mounter must also be able to restart.
func copyConfiguration(con *console.Console, conf *settings.Loader, dir string) (update func(), err error) {
	if err := trust.MakeDir(dir, 0o700); err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "start the mounter", dir,
			"%v: set --state-dir to a writable directory", err)
	}

	file := conf.UseCopy(filepath.Join(dir, "forebay.yaml"))
	unknown, updateErr := file.Update()
	loaded, err := conf.Load(nil)
	if err != nil {
		return nil, cmp.Or(updateErr, err)
	}

	log, err := con.Logger(loaded.Config)
	if err != nil {
		return nil, err
	}

	report := func(unknown []string, err error) {
		if err != nil {
			log.Warn("using the last valid configuration; correct the file, or update the mounter", "error", err)
		} else if len(unknown) > 0 {
			log.Warn("ignoring unknown configuration keys; update the mounter to apply them", "keys", unknown)
		}
	}

	report(unknown, updateErr)
	return func() { report(file.Update()) }, nil
}

func csiVolumesCommand(con *console.Console, conf *settings.Loader) *cobra.Command {
	var socket string
	cmd := &cobra.Command{
		Use: "volumes", Short: "List and check the volumes that a node's mounter serves", Args: cobra.NoArgs,
		Long: `List a node's volumes, and check that each one's FUSE daemon answers and that no pod has a dead
mount. The exit code is 1 if a volume has a problem. This is the mounter's readiness probe.`,
		Example: "  kubectl exec forebay-csi-mounter-x7k2p -- forebay csi volumes",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Do not load the configuration, which may be for a newer build.
			ctx, cancel := context.WithTimeout(cmd.Context(), cmp.Or(conf.Flags.Timeout, time.Minute))
			defer cancel()

			volumes, err := mounter.NewClient(socket).List(ctx)
			if err != nil {
				return err
			}

			err = printVolumes(con, volumes)
			if err == nil && slices.ContainsFunc(volumes, func(v mounter.Status) bool { return v.Problem != "" }) {
				return exitcode.ErrFalse
			}
			return err
		},
	}

	cmd.Flags().StringVar(&socket, "socket", defaultMounterSocket, "`path` of the mounter's Unix socket")
	return cmd
}

func printVolumes(con *console.Console, volumes []mounter.Status) error {
	if con.AsJSON() {
		return con.PrintJSON(append([]mounter.Status{}, volumes...))
	}

	return con.Table("VOLUME\tDIRECTORY\tOPTIONS\tPODS\tPROBLEM", func(row func(...any)) {
		for _, v := range volumes {
			row(console.Escape(v.ID), console.Escape(string(v.Directory)),
				cmp.Or(console.Escape(strings.Join(v.Options, ",")), "-"),
				len(v.Targets), cmp.Or(console.Escape(v.Problem), "-"))
		}
	})
}
