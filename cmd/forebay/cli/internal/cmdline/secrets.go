package cmdline

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/ufs"
)

// OptionUsage is the help text of -O.
const OptionUsage = "under-store option, as `key=value`, or @FILE with one on each line for secrets; may be repeated"

// WarnOfSecrets prints a warning for each secret in the flags of cmd.
func WarnOfSecrets(cmd *cobra.Command) {
	const warning = "forebay: warning: other users of this machine can see %s on the command line: use %s\n"
	options, _ := cmd.Flags().GetStringArray("option") // Most commands have no such flag.
	for _, option := range options {
		if match := optionLine.FindStringSubmatch(option); match != nil && holdsSecret(match[1]) {
			cmd.PrintErrf(warning, match[1], "-O @FILE")
		}
	}

	settings, _ := cmd.Flags().GetStringArray("set")
	if slices.ContainsFunc(settings, func(s string) bool { return strings.HasPrefix(s, "security.token=") }) {
		cmd.PrintErrf(warning, "security.token", "security.tokenfile")
	}
}

// holdsSecret reports whether an option's value is a secret, and not the name or the place of one.
func holdsSecret(option string) bool {
	isReference := strings.HasSuffix(option, ufs.FileSuffix) || strings.HasSuffix(option, ufs.EnvSuffix)
	isID := option == "access_key" || strings.HasSuffix(option, "_id")
	return config.IsSecret(option) && !isReference && !isID
}
