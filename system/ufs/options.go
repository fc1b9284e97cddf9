package ufs

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// ParseOptions stores the options of an under-store mount in the variables that fields maps their
// names to. Each variable is a *string, a *bool or an *int64. ParseOptions returns InvalidArgument
// for an unknown or malformed option. driver names the driver in that error.
func ParseOptions(driver string, options map[string]string, fields map[string]any) error {
	const op = "read the under-store option"
	for _, name := range slices.Sorted(maps.Keys(options)) {
		var err error
		value, want := options[name], ""
		switch field := fields[name].(type) {
		case *string:
			if u, _ := url.Parse(value); u != nil && u.Host != "" && u.User != nil { // Listings show such options.
				return dfs.Errorf(dfs.InvalidArgument, op, name,
					"the URL has a user or password: use the options for credentials")
			}
			*field = value
		case *bool:
			want = "true or false"
			*field, err = strconv.ParseBool(value)
		case *int64:
			want = "a whole number, which may end with KiB, MiB or GiB"
			*field, err = parseSize(value)
		default:
			return dfs.Errorf(dfs.InvalidArgument, op, name, "no such option of %s: use %s", driver,
				strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		}

		if err != nil {
			return dfs.Errorf(dfs.InvalidArgument, op, name, "the value is %q: want %s", value, want)
		}
	}
	return nil
}

// InvalidOption returns the error for an under-store mount option that cannot be used.
func InvalidOption(option, format string, args ...any) error {
	return dfs.Errorf(dfs.InvalidArgument, "read the under-store option", option, format, args...)
}

func parseSize(text string) (int64, error) {
	for i, unit := range []string{"KiB", "MiB", "GiB"} {
		if number, has := strings.CutSuffix(text, unit); has {
			n, err := strconv.ParseInt(number, 10, 32)
			return n << (10 * (i + 1)), err
		}
	}
	return strconv.ParseInt(text, 10, 64)
}

// Suffixes of the name of an option whose value is in a file or in an environment variable.
const (
	FileSuffix = "_file"
	EnvSuffix  = "_env"
)

// Under-store mount options that the master interprets. They apply only to stores without owners.
const (
	OptionOwner    = "owner"
	OptionGroup    = "group"
	OptionFileMode = "file_mode"
	OptionDirMode  = "dir_mode"
)

// Modes are the permission bits to show for the files and directories of a store that has none.
type Modes struct{ File, Dir uint32 }

// ParseModes returns the modes in a mount's options. If one is malformed, it returns the default
// for that one, and InvalidArgument.
func ParseModes(options map[string]string) (m Modes, err error) {
	parse := func(name string, otherwise uint32) uint32 {
		text, set := options[name]
		if mode, parseErr := strconv.ParseUint(text, 8, 9); parseErr == nil {
			return uint32(mode)
		} else if set {
			err = dfs.Errorf(dfs.InvalidArgument, "read the under-store option", name,
				"the value is %q: want permission bits in octal, such as %o", text, otherwise)
		}
		return otherwise
	}

	m = Modes{parse(OptionFileMode, 0o644), parse(OptionDirMode, 0o755)}
	return m, err
}

// CheckMetadataOptions returns InvalidArgument if the options that shape a store's metadata are
// malformed, or do not suit its mount. posix says whether the store has owners and modes.
func CheckMetadataOptions(uri string, options map[string]string, posix, readOnly bool) error {
	const op = "check the options of"
	for _, name := range []string{OptionFollowSymlinks, OptionChangeTime} {
		if set, _ := strconv.ParseBool(options[name]); set && !readOnly {
			return dfs.Errorf(dfs.InvalidArgument, op, uri, "%s needs a read-only mount: add --read-only", name)
		}
	}

	for _, name := range []string{OptionOwner, OptionGroup, OptionFileMode, OptionDirMode} {
		if _, set := options[name]; set && posix {
			return dfs.Errorf(dfs.InvalidArgument, op, uri,
				"this store has its own owners and modes: remove the option %s", name)
		}
	}

	_, err := ParseModes(options)
	return err
}
