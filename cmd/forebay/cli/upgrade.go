package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// upgradeCommand asks every master what its build knows, and leaves the decision to the leader, who knows the quorum.
// A master that does not answer is left out of the request and is no error here: it may have been removed, and still be in the configuration.
func (a *app) upgradeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "upgrade", Short: "Finish a rolling upgrade: allow what only the new build knows", Args: cobra.NoArgs,
		Long: "Raises the cluster version to that of the masters' build. Until then commands that older masters would misread are refused, and any\n" +
			"master can go back to the older build; afterwards none can. It changes nothing unless every master answers and runs the new build.",
		Example: "  forebay admin backup before.backup && forebay admin upgrade",
		RunE: func(cmd *cobra.Command, _ []string) error {
			answers, err := a.reports(cmd.Context())
			if err != nil {
				return err
			}
			request := &pb.UpgradeRequest{LatestVersions: map[string]uint32{}}
			for _, m := range answers {
				if m.err == nil {
					request.LatestVersions[m.report.Node] = m.report.LatestVersion
				}
				if m.err == nil && m.report.LatestVersion == 0 { // it does not know the call, either
					return dfs.Errorf(dfs.UnsupportedFeature, "upgrade the cluster", "",
						"master %s at %s runs build %s, which is older: restart it with the new build first", m.report.Node, m.address, m.report.Version)
				}
			}
			done, err := askLeader(cmd.Context(), a, "upgrade the cluster", func(ctx context.Context, admin pb.AdminClient) (*pb.UpgradeResponse, error) {
				return admin.Upgrade(ctx, request)
			})
			switch {
			case err != nil:
				return err
			case a.asJSON():
				return a.printJSON(done)
			case done.From == done.To:
				a.printf("the cluster version is %d already\n", done.To)
			default:
				a.printf("the cluster version was %d and is %d now\n", done.From, done.To)
			}
			return nil
		},
	}
}
