package cli

import "github.com/spf13/cobra"

// Commands returns the command tree, for generating manual pages and completions. Use Main to run a
// command.
func Commands() *cobra.Command { return new(app).root() }
