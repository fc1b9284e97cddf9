// Package settings resolves a command's configuration from its file, environment and flags.
package settings

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/host/userenv"
	"github.com/forebay/forebay/system/security/pki"
)

// Loader resolves the configuration of one invocation of the command.
type Loader struct {
	Flags   Flags
	Environ []string
	Loaded  *config.Loaded // nil until Load has succeeded
}

// Flags are the flags of every command that select or override the configuration.
type Flags struct {
	Config  string
	Masters []string
	User    string
	Certs   string
	Timeout time.Duration
}

// Load resolves the configuration and caches it. The argument more maps configuration keys to
// overrides from a command's own flags. Only the first call uses it.
func (conf *Loader) Load(more map[string]config.Flag) (*config.Loaded, error) {
	if conf.Loaded != nil {
		return conf.Loaded, nil
	}

	flags := make(map[string]config.Flag)
	maps.Copy(flags, more)
	if len(conf.Flags.Masters) > 0 {
		given := config.Flag{Name: "--master", Value: strings.Join(conf.Flags.Masters, ",")}
		flags["client.masters"], flags["worker.masters"] = given, given
	}
	if conf.Flags.User != "" {
		flags["client.user"] = config.Flag{Name: "--user", Value: conf.Flags.User}
	}
	if conf.Flags.Certs != "" {
		flags["security.certs"] = config.Flag{Name: "--certs", Value: conf.Flags.Certs}
	}
	if conf.Flags.Timeout > 0 {
		flags["client.timeout"] = config.Flag{Name: "--timeout", Value: conf.Flags.Timeout.String()}
	}

	loaded, err := config.Load(config.Sources{File: conf.Flags.Config, Environ: conf.Environ, Flags: flags})
	if err != nil {
		return nil, err
	}
	if err := conf.checkFiles(loaded.Config.Security.Certs); err != nil {
		return nil, err
	}

	conf.Loaded = loaded
	return loaded, nil
}

// checkFiles refuses a configuration file or certificates that any user could have planted.
func (conf *Loader) checkFiles(certs string) error {
	files := []string{cmp.Or(conf.Flags.Config, userenv.Lookup(conf.Environ, "FOREBAY_CONFIG"), config.DefaultFile)}
	if certs != "" {
		for _, name := range []string{pki.CAFile, pki.CertFile, pki.KeyFile, pki.SecretsKeyFile} {
			files = append(files, filepath.Join(certs, name))
		}
	}

	for _, file := range files {
		if err := trust.CheckInput(file); errors.Is(err, trust.ErrUntrusted) { // Reading reports other errors.
			return dfs.Errorf(dfs.PermissionDenied, "read", file, "%v", err)
		}
	}
	return nil
}

// ConnectionFlags returns the global flags that a child process needs to reach the same cluster.
func (conf *Loader) ConnectionFlags() []string {
	flags := []string{
		"--config=" + conf.Flags.Config, "--certs=" + conf.Flags.Certs,
		"--master=" + strings.Join(conf.Flags.Masters, ","),
		"--user=" + conf.Flags.User,
	}
	if conf.Flags.Timeout > 0 {
		flags = append(flags, "--timeout="+conf.Flags.Timeout.String())
	}
	return slices.DeleteFunc(flags, func(flag string) bool { return strings.Index(flag, "=") == len(flag)-1 })
}

// ParseOverrides parses --set flags. The last value for a key wins. Keys and values are validated
// when the configuration is loaded.
func ParseOverrides(set []string) (map[string]config.Flag, error) {
	flags := make(map[string]config.Flag)
	for _, s := range set {
		key, value, ok := strings.Cut(s, "=")
		if !ok || key == "" {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read --set", s,
				"want key=value; 'forebay config show' lists the keys")
		}
		flags[key] = config.Flag{Name: "--set", Value: value}
	}
	return flags, nil
}
