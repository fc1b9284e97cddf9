// Package configcmd implements `forebay config` and `forebay version`.
package configcmd

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/version"
)

// Command groups commands that show the configuration. They do not need a cluster.
func Command(con *console.Console, conf *settings.Loader) *cobra.Command {
	var origin bool
	show := &cobra.Command{
		Use: "show", Short: "Print the effective configuration", Args: cobra.NoArgs,
		Long: "Print the value of every configuration key, after applying the configuration file, " +
			"environment\nvariables and flags. Secrets " +
			"are masked.",
		Example: "  forebay config show --origin\n  FOREBAY_CLIENT_TIMEOUT=5s forebay config show --origin --json",
		RunE: func(*cobra.Command, []string) error {
			loaded, err := conf.Load(nil)
			if err != nil {
				return err
			}
			return printSettings(con, loaded.Settings(), origin)
		},
	}

	show.Flags().BoolVar(&origin, "origin", false, "show where each value was set")
	keys := &cobra.Command{
		Use: "keys", Short: "List all configuration keys with their defaults and descriptions", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			all := config.Keys()
			if con.AsJSON() {
				return con.PrintJSON(all)
			}
			return con.Table("KEY\tDEFAULT\tMEANING", func(row func(...any)) {
				for _, s := range all {
					row(s.Key, s.Value, s.Doc)
				}
			})
		},
	}
	return cmdline.Group(&cobra.Command{Use: "config", Short: "Inspect the configuration"}, show, keys)
}

// printSettings prints values in a form that can be used as input. JSON output always includes
// origins and descriptions.
func printSettings(con *console.Console, all []config.Setting, origin bool) error {
	if con.AsJSON() {
		return con.PrintJSON(all)
	}

	header := "KEY\tVALUE"
	if origin {
		header += "\tORIGIN"
	}

	return con.Table(header, func(row func(...any)) {
		for _, s := range all {
			cells := []any{s.Key, s.Value}
			if origin {
				cells = append(cells, s.Origin)
			}
			row(cells...)
		}
	})
}

// VersionCommand returns the version command.
func VersionCommand(con *console.Console) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			info := map[string]string{
				"version": version.Version, "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
				"commit": commit(),
			}
			if con.AsJSON() {
				return con.PrintJSON(info)
			}
			con.Printf("forebay %s (commit %s, %s, %s)\n", info["version"], info["commit"], info["go"],
				info["platform"])
			return nil
		},
	}
}

// commit returns the Git commit that the Go toolchain recorded in this binary, or "unknown".
func commit() string {
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}

	settings := make(map[string]string)
	for _, s := range build.Settings {
		settings[s.Key] = s.Value
	}

	revision, known := settings["vcs.revision"]
	if !known {
		return "unknown"
	}

	if settings["vcs.modified"] == "true" {
		return fmt.Sprintf("%.12s, modified", revision)
	}
	return fmt.Sprintf("%.12s", revision)
}
