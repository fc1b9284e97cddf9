// Package cmdline parses the flags and arguments that several groups of commands have in common.
package cmdline

import (
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// Group makes cmd a parent of the given commands. It rejects unknown subcommands, for which cobra
// would otherwise print help and exit with 0.
func Group(cmd *cobra.Command, commands ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(commands...)
	cmd.SuggestionsMinimumDistance = 2

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		remedy := "see `" + cmd.CommandPath() + " --help`"
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			remedy = "did you mean " + strings.Join(near, " or ") + "?"
		}
		return dfs.Errorf(dfs.InvalidArgument, "parse command line", args[0], "%s has no such command: %s",
			cmd.CommandPath(), remedy)
	}
	return cmd
}

// RunFunc is the type of cobra.Command.RunE.
type RunFunc = func(*cobra.Command, []string) error

// OptionalSize parses a size flag. It returns 0 if the flag is not set.
func OptionalSize(flag, value string) (int64, error) {
	if value == "" {
		return 0, nil
	}
	size, err := config.ParseSize(value)
	return int64(size), dfs.Wrap(err, "parse flags", flag)
}

// InventoryUsage is the help text of --inventory.
const InventoryUsage = "read the S3 Inventory report whose manifest.json is at this Forebay `path`, instead of " +
	"listing the bucket"

// StoreOptions parses key=value pairs, and reads more of them from each @FILE. Errors never include
// a value, which may be a secret.
func StoreOptions(path dfs.Path, options []string) (map[string]string, error) {
	out := make(map[string]string)
	for _, option := range options {
		if file, ok := strings.CutPrefix(option, "@"); ok {
			if err := readOptions(file, out); err != nil {
				return nil, err
			}
			continue
		}

		key, value, ok := strings.Cut(option, "=")
		if name, _, typo := strings.Cut(key, ":"); typo { // The rest may be a secret.
			key, ok = name+":...", false
		}
		if !ok || key == "" {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read the options of", string(path),
				"an option is key=value, not %q", key)
		}
		out[key] = value
	}
	return out, nil
}

// CheckStoreURI refuses a URI that may contain credentials, without repeating it.
func CheckStoreURI(uri string) error {
	scheme, rest, _ := strings.Cut(uri, "://")
	if name, revision, _ := strings.Cut(rest, "@"); scheme == "hf" && !credentialsAsName.MatchString(name) {
		rest = name + "/" + revision
	}

	if scheme != "file" && scheme != "synthetic" && credentialsInURI.MatchString(rest) {
		return dfs.Errorf(dfs.InvalidArgument, "read the URI", scheme+"://...",
			"pass credentials and other options with -O, not in the URI")
	}
	return nil
}

// credentialsAsName matches a password or a token in place of the name in hf://NAME@REVISION.
var credentialsAsName = regexp.MustCompile(`:|^hf_\w+$`)

// credentialsInURI matches a user, a password that may contain slashes, or a query.
var credentialsInURI = regexp.MustCompile(`^[^/]*@|^[^/:]*:\d*[^/\d,].*@|\?[\w-]+=`)

// SkipUnmappableUsage is the help text of --skip-unmappable.
const SkipUnmappableUsage = "warn about store entries that have no valid path, such as the key a//b, instead of failing"

// SizeFlag parses a size such as "4MiB" into bytes. The empty string is 0.
func SizeFlag(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	size, err := config.ParseSize(text)
	return int64(size), err
}

// RefuseFlags returns InvalidArgument, with the reason, if the user has given one of the flags.
func RefuseFlags(cmd *cobra.Command, reason string, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--"+name, "%s", reason)
		}
	}
	return nil
}
