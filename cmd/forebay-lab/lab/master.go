package lab

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/linearizability/powerloss"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/node"
)

// masterCommand returns a hidden command that check run uses in place of "forebay master". It runs
// the same master, but keeps an undo log of unsynced writes next to the journal directory. After
// killing the process, check run rolls those writes back to simulate power loss. With --heap, it
// instead runs the on-heap master that the namespace experiment compares with.
func masterCommand() *cobra.Command {
	var file string
	var heap bool
	cmd := &cobra.Command{
		Use: "master", Short: "Run a master on a disk that simulates power loss", Hidden: true, Args: cobra.NoArgs,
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

			if err := node.SetDefaultSecretsKey(&loaded.Config.Security, os.Environ(), log); err != nil {
				return err
			}
			if heap {
				return node.RunHeapMaster(cmd.Context(), host.NewReal(), loaded.Config, log)
			}

			dir := filepath.Dir(loaded.Config.Master.Journal.Dir)
			faults, err := powerloss.OpenFaults(dir) // stays open until the process exits
			if err != nil {
				return err
			}

			h, err := powerloss.NewHost(host.NewReal(), filepath.Join(dir, powerloss.UndoDir), faults)
			if err != nil {
				return err
			}
			return node.RunMaster(cmd.Context(), h, loaded.Config, log)
		},
	}

	cmd.Flags().StringVar(&file, "config", "", "configuration `file`")
	cmd.Flags().BoolVar(&heap, "heap", false, "keep all inodes in memory, and use the real disk")
	return cmd
}
