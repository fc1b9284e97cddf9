// Package userenv finds variables and the user's directories in an environment, which has the form
// of os.Environ.
package userenv

import (
	"errors"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
)

// CacheDir returns Forebay's directory in the user's cache directory. It need not exist.
func CacheDir(environ []string) (string, error) { return userDir(environ, "XDG_CACHE_HOME", ".cache") }

// DataDir returns Forebay's directory in the user's data directory. It need not exist.
func DataDir(environ []string) (string, error) {
	return userDir(environ, "XDG_DATA_HOME", ".local/share")
}

// StateDir returns Forebay's directory in the user's state directory. It need not exist.
func StateDir(environ []string) (string, error) {
	return userDir(environ, "XDG_STATE_HOME", ".local/state")
}

// userDir follows the XDG Base Directory Specification, which says to ignore a relative path.
func userDir(environ []string, variable, belowHome string) (string, error) {
	if dir := Lookup(environ, variable); filepath.IsAbs(dir) {
		return filepath.Join(dir, "forebay"), nil
	}

	home := Lookup(environ, "HOME")
	if account, err := user.Current(); home == "" && err == nil { // mount(8) and services may set no $HOME.
		home = account.HomeDir
	}
	if !filepath.IsAbs(home) {
		return "", errors.New("you have no home directory")
	}
	return filepath.Join(home, belowHome, "forebay"), nil
}

// Lookup returns the last value of a variable, or "".
func Lookup(environ []string, name string) string {
	for _, entry := range slices.Backward(environ) {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}
