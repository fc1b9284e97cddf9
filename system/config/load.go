package config

import (
	"errors"
	"fmt"
	"io/fs"
	"sort"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

// DefaultFile is read if it exists and no other file is named.
const DefaultFile = "/etc/forebay/forebay.yaml"

// Sources lists the inputs of Load. Load reads no other process state.
type Sources struct {
	// File is the path of the YAML file. If it is empty, FOREBAY_CONFIG from Environ is used, or
	// else DefaultFile.
	File    string
	Environ []string        // "NAME=value" pairs, as from os.Environ
	Flags   map[string]Flag // by key
}

// Flag is a command-line flag that sets a key. Name is the flag as typed, for error messages.
type Flag struct{ Name, Value string }

// Setting describes one resolved key for display. Its JSON field names are stable.
type Setting struct {
	Key    string `json:"key"`
	Value  string `json:"value"` // in the form that a flag accepts, with secrets masked
	Origin string `json:"origin"`
	Doc    string `json:"doc"`
}

// Loaded is a configuration with the origin of each value. It is read-only and may be shared.
type Loaded struct {
	Config  *Config           // includes secrets; use Settings for display
	origins map[string]string // by key; absent for defaults
}

// aliases maps shorthand environment variables to the keys that they set. Variables are applied in
// alphabetical order, so FOREBAY_WORKER_MASTERS is applied after FOREBAY_MASTERS and overrides it.
var aliases = map[string][]string{
	"FOREBAY_MASTERS": {"client.masters", "worker.masters"},
	"FOREBAY_CERTS":   {"security.certs"},
	"FOREBAY_TOKEN":   {"security.token"},
	"FOREBAY_USER":    {"client.user"},
}

// mistypedDistance is the edit distance from a known variable within which an unknown FOREBAY_
// variable is rejected as a typo. Other unknown variables are ignored unless they have a section's
// prefix, since tests and scripts use FOREBAY_ too.
const mistypedDistance = 2

// Load resolves the configuration from the defaults, the file, the environment and the flags, each
// overriding the previous. It returns NotFound if a named file does not exist, and InvalidArgument
// for the first unknown key or invalid value. A value must be well formed even if a later source
// overrides it.
func Load(from Sources) (*Loaded, error) {
	l := newLoader()
	environ := variables(from.Environ)
	if err := l.file(from.File, environ["FOREBAY_CONFIG"]); err != nil {
		return nil, err
	}
	if err := l.environment(environ); err != nil {
		return nil, err
	}

	for _, key := range sortedKeys(from.Flags) {
		if err := l.set(key, from.Flags[key].Value, "flag "+from.Flags[key].Name); err != nil {
			return nil, err
		}
	}
	return l.loaded, l.loaded.check()
}

// Parse is like Load for the text of one YAML file, and reads nothing else. name is the origin of
// its values.
func Parse(name string, text []byte) (*Loaded, error) {
	l := newLoader()
	if err := l.yaml(name, text); err != nil {
		return nil, err
	}
	return l.loaded, l.loaded.check()
}

// Settings returns every key in declaration order, with secrets masked.
func (l *Loaded) Settings() []Setting {
	var all []Setting
	for _, f := range fields(l.Config) {
		all = append(all, Setting{Key: f.key, Value: f.redact(f.String()), Origin: l.origin(f.key), Doc: f.doc})
	}
	return all
}

// IsDefault reports whether no source has set key.
func (l *Loaded) IsDefault(key string) bool {
	_, set := l.origins[key]
	return !set
}

// origin returns where a key's value came from.
func (l *Loaded) origin(key string) string {
	if o, ok := l.origins[key]; ok {
		return o
	}
	return "default"
}

// Keys returns every key with its documentation and default value.
func Keys() []Setting { return (&Loaded{Config: Default()}).Settings() }

// loader holds the state of one Load. The entries of byKey point into loaded.Config.
type loader struct {
	loaded *Loaded
	byKey  map[string]field
	keys   []string // in declaration order
}

// newLoader returns a loader that holds the defaults.
func newLoader() *loader {
	l := &loader{loaded: &Loaded{Config: Default(), origins: make(map[string]string)}, byKey: make(map[string]field)}
	for _, f := range fields(l.loaded.Config) {
		l.byKey[f.key] = f
		l.keys = append(l.keys, f.key)
	}
	return l
}

// set parses text into key and records its origin.
func (l *loader) set(key, text, origin string) error {
	f, ok := l.byKey[key]
	if !ok {
		return l.unknown(key, origin)
	}
	if err := f.set(text); err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "configure", origin, "%s: %s", key, dfs.DetailOf(err))
	}
	l.loaded.origins[key] = origin
	return nil
}

// unknown returns the error for an unknown key.
func (l *loader) unknown(key, origin string) error {
	return dfs.Errorf(dfs.InvalidArgument, "configure", origin, "there is no key %s; the nearest is %s",
		key, nearest(key, l.keys))
}

// file applies the file named by a flag, or else by the environment, or else DefaultFile. Only
// DefaultFile may be missing.
func (l *loader) file(named, fromEnvironment string) error {
	path := named
	if path == "" {
		path = fromEnvironment
	}

	optional := path == ""
	if optional {
		path = DefaultFile
	}

	text, err := textfile.Read(path)
	switch {
	case optional && errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return dfs.Errorf(dfs.NotFound, "read configuration", path,
			"no such file: create it, or omit --config and FOREBAY_CONFIG")
	case err != nil:
		return dfs.Errorf(dfs.InvalidArgument, "read configuration", path, "%v", err)
	}
	return l.yaml(path, text)
}

// environment applies the variables that name keys, in name order. An unknown variable is an error
// if it has a section's prefix, such as FOREBAY_MASTER_, or is spelled almost like a known
// variable. A variable that is set to "" counts as set.
func (l *loader) environment(environ map[string]string) error {
	names := make(map[string]string, len(l.keys))
	for _, key := range l.keys {
		names[EnvironmentName(key)] = key
	}

	known := append(sortedKeys(names), sortedKeys(aliases)...)
	for _, name := range sortedKeys(environ) {
		keys := aliases[name]
		if key, ok := names[name]; ok {
			keys = []string{key}
		}

		if best := nearest(name, known); keys == nil && name != "FOREBAY_CONFIG" &&
			(inSection(name) || distance(name, best) <= mistypedDistance) {
			return dfs.Errorf(dfs.InvalidArgument, "configure", "environment "+name,
				"there is no such variable; the nearest is %s", best)
		}

		for _, key := range keys {
			if err := l.set(key, environ[name], "environment "+name); err != nil {
				return err
			}
		}
	}
	return nil
}

// inSection reports whether a variable's name has the prefix of a configuration section.
func inSection(name string) bool {
	for _, section := range []string{
		"FOREBAY_LOG_", "FOREBAY_MASTER_", "FOREBAY_WORKER_", "FOREBAY_EXECUTOR_", "FOREBAY_CLIENT_",
		"FOREBAY_GATEWAY_", "FOREBAY_SECURITY_", "FOREBAY_TRACING_", "FOREBAY_LOCALITY_", "FOREBAY_MEMORY_",
	} {
		if strings.HasPrefix(name, section) {
			return true
		}
	}
	return false
}

// variables returns the FOREBAY_ variables in environ. The last of duplicate entries wins.
func variables(environ []string) map[string]string {
	all := make(map[string]string)
	for _, entry := range environ {
		if name, value, ok := strings.Cut(entry, "="); ok && strings.HasPrefix(name, "FOREBAY_") {
			all[name] = value
		}
	}
	return all
}

// sortedKeys returns the keys of m in sorted order.
func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}

// position formats a file position as path:line.
func position(path string, line int) string { return fmt.Sprintf("%s:%d", path, line) }
