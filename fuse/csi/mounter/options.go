package mounter

import (
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// option describes a mount option that a volume may have.
type option struct {
	valid func(value string) bool // nil if the option has no value
	// The option becomes a flag of 'forebay mount' or an environment variable. With neither, it
	// describes what every mount does anyway.
	flag, variable string
}

// options lists all mount options. It must have none that selects a local path, a cluster or an
// identity, because the FUSE daemon runs as root and may act as any user.
var options = map[string]option{
	"rw": {}, "nosuid": {}, "nodev": {}, "noatime": {}, "relatime": {},
	"ro":                   {flag: "--read-only"},
	"noexec":               {flag: "--noexec"},
	"soft":                 {flag: "--soft"},
	"acl":                  {flag: "--acl"},
	"local-locks":          {flag: "--local-locks"},
	"profile":              {flag: "--profile", valid: oneOf("general", "dataset")},
	"passthrough":          {flag: "--passthrough", valid: oneOf("auto", "off")},
	"passthrough-min-size": {flag: "--passthrough-min-size", valid: parses(config.ParseSize)},
	"metadata-size":        {flag: "--metadata-size", valid: parses(config.ParseSize)},
	"staging-size":         {flag: "--staging-size", valid: parses(config.ParseSize)},
	"read-type":            {variable: "FOREBAY_CLIENT_READTYPE", valid: parses(dfs.ParseReadType)},
	"write-type":           {variable: "FOREBAY_CLIENT_WRITETYPE", valid: parses(dfs.ParseWriteType)},
}

func oneOf(values ...string) func(string) bool {
	return func(value string) bool { return slices.Contains(values, value) }
}

func parses[T any](parse func(string) (T, error)) func(string) bool {
	return func(value string) bool {
		_, err := parse(value)
		return err == nil
	}
}

// CheckOptions returns InvalidArgument unless a volume may have these mount options. As in
// mount(8), an element may hold several options that are separated by commas.
func CheckOptions(list []string) error {
	_, _, err := translate(list)
	return err
}

// isReadOnly reports whether the mount options are valid and include "ro".
func isReadOnly(list []string) bool {
	flags, _, _ := translate(list)
	return slices.Contains(flags, options["ro"].flag)
}

// translate returns the flags and the environment variables for mount options.
func translate(list []string) (flags, environ []string, err error) {
	for text := range strings.SplitSeq(strings.Join(list, ","), ",") {
		name, value, hasValue := strings.Cut(text, "=")
		o, known := options[strings.ReplaceAll(name, "_", "-")]
		switch {
		case text == "":
		case !known:
			return nil, nil, dfs.Errorf(dfs.InvalidArgument, "read mount option", name,
				"a volume may have only these options: %s", strings.Join(slices.Sorted(maps.Keys(options)), ", "))
		case hasValue != (o.valid != nil) || (hasValue && !o.valid(value)):
			return nil, nil, dfs.Errorf(dfs.InvalidArgument, "read mount option", name,
				"invalid value %q: see 'forebay csi mounter --help'", value)
		case o.flag != "":
			flags = append(flags, o.flag+text[len(name):])
		case o.variable != "":
			environ = append(environ, o.variable+"="+value)
		}
	}
	return flags, environ, nil
}
