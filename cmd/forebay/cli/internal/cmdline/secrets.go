package cmdline

import (
	"errors"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// OptionUsage is the help text of -O.
const OptionUsage = "under-store option, as `key=value`, or @FILE with one on each line for secrets; may be repeated"

var optionLine = regexp.MustCompile(`^([a-z][a-z0-9_.-]*)\s*=\s*(.*)$`)

// readOptions adds the options in a local file to out. It skips empty lines and comments.
func readOptions(file string, out map[string]string) error {
	const op = "read options from"
	f, err := os.Open(file)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, op, file, "%v: give a file with lines of key=value", errors.Unwrap(err))
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, dfs.MaxMountBytes+1))
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, op, file, "%v", errors.Unwrap(err))
	}
	if len(text) == 0 || len(text) > dfs.MaxMountBytes {
		return dfs.Errorf(dfs.InvalidArgument, op, file, "want 1 to %d bytes", dfs.MaxMountBytes)
	}

	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if match := optionLine.FindStringSubmatch(line); match != nil {
			out[match[1]] = match[2]
		} else if line != "" && !strings.HasPrefix(line, "#") {
			return dfs.Errorf(dfs.InvalidArgument, op, file, "line %d is not key=value", i+1)
		}
	}
	return nil
}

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
