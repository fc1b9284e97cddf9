package cli

import (
	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
)

// Commands returns the command tree, for generating manual pages and completions. Use Main to run a
// command.
func Commands() *cobra.Command {
	return rootCommand(new(console.Console), new(settings.Loader), new(connection.Dialer), nil, nil)
}
