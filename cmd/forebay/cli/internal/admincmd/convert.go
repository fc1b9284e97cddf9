package admincmd

import (
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format0"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal/raftjournal"
)

func convertCommand(con *console.Console, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "convert JOURNAL-DIR METADATA-DIR", Short: "Accept the changes that a stopped master's old state needs",
		Args: cobra.ExactArgs(2),
		Long: `A master converts the state of an earlier format when it starts. If that state uses unsupported
features, such as hard links or TTLs, the master names those entries and changes nothing.

This command converts the state anyway, and prints what it has changed. Run it as the user who owns
the directories. The earlier build cannot open them afterwards.`,
		Example: "  forebay admin convert /var/lib/forebay/journal /var/lib/forebay/metadata",
		RunE: func(_ *cobra.Command, args []string) error {
			if !raftjournal.HasLog(disk.Of(h), args[0]) {
				return dfs.Errorf(dfs.NotFound, "convert", args[0], "it has no journal: name master.journal.dir first")
			}

			changes, err := format0.Master{
				Host: h, JournalDir: args[0], MetadataDir: args[1], Log: slog.New(slog.DiscardHandler), Accept: true,
			}.Convert()
			if err != nil {
				return err
			}
			if con.AsJSON() {
				return con.PrintJSON(map[string]any{"changes": changes.Count, "named": changes.Named})
			}

			printChanges(con, changes)
			con.Printf("%s has the current format\n", args[0])
			return nil
		},
	}
}

func printChanges(con *console.Console, changes format0.Changes) {
	if changes.Count > 0 {
		con.Printf("converted with these changes:\n%v", changes)
	}
}
