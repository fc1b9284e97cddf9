package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/node"
)

// recoverCommand returns the command "admin recover", which operates on the directories of this
// machine's stopped master.
func (a *app) recoverCommand() *cobra.Command {
	var set []string
	cmd := &cobra.Command{
		Use: "recover", Short: "Continue from a surviving master after the majority is lost for good", Args: cobra.NoArgs,
		Long: "Makes the stopped master of this machine's configuration the only member of its cluster. Everything in its\n" +
			"journal is kept; changes that only the lost masters had are gone. Workers keep their data. Run it on one\n" +
			"master only, start that master, and then add empty masters with 'forebay admin journal quorum add'.\n" +
			"It refuses if a majority is still available, or if a running master has a more recent journal.",
		Example: "  systemctl stop forebay-master && forebay admin recover --config /etc/forebay/forebay.yaml",
		RunE: func(*cobra.Command, []string) error {
			flags, err := settings(set)
			if err != nil {
				return err
			}
			loaded, err := a.load(flags)
			if err != nil {
				return err
			}
			r, err := node.RecoverMaster(a.h, loaded.Config)
			if err != nil {
				return err
			}
			id := loaded.Config.Master.ID
			if a.asJSON() {
				return a.printJSON(map[string]any{"master": id, "cluster": r.Cluster.ID.String(),
					"generation": r.Cluster.Generation, "index": r.Index, "removed": r.Removed})
			}
			a.printf("master %s is now the only member of cluster %v, with all entries up to %d: start it\n", id, r.Cluster, r.Index)
			if len(r.Removed) > 0 {
				a.printf("removed %s: start each with empty directories, and add it with 'forebay admin journal quorum add'\n",
					strings.Join(r.Removed, ", "))
			}
			return nil
		},
	}
	cmd.Flags().StringArrayVar(&set, "set", nil, "set a configuration `key=value`; may be repeated")
	return cmd
}
