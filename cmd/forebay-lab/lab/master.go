package lab

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability/power"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/node"
)

// masterCommand is for check run, which starts it as it would start forebay: the same master, on a disk that can lose power.
// The folder of what a power cut would take back lies beside the journal's. A kill alone loses nothing that was written,
// since the kernel has it; check run takes back what was never synced when the process is dead.
func masterCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "master", Short: "run a master on a disk that can lose power", Hidden: true, Args: cobra.NoArgs,
		Example: "  forebay-lab master --config m1.yaml",
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := config.Load(config.Sources{File: file, Environ: os.Environ()})
			if err != nil {
				return err
			}
			log, err := metrics.NewLogger(cmd.ErrOrStderr(), loaded.Config.Log.Level, loaded.Config.Log.Format)
			if err != nil {
				return err
			}
			dir := filepath.Dir(loaded.Config.Master.Journal.Dir)
			faults, err := power.OpenFaults(dir) // for as long as the process lives
			if err != nil {
				return err
			}
			h, err := power.NewHost(host.NewReal(), filepath.Join(dir, power.Folder), faults)
			if err != nil {
				return err
			}
			return node.RunMaster(cmd.Context(), h, loaded.Config, log)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `file`")
	return cmd
}
