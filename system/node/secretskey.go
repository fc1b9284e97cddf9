package node

import (
	"log/slog"
	"path/filepath"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/host/userenv"
	"github.com/forebay/forebay/system/security/pki"
)

// SetDefaultSecretsKey gives a master on loopback that has no secrets key its user's, and makes
// that if necessary. The key is outside the master's own directories, because all masters of the
// cluster need the same one, and so does a master that is restored into new directories.
//
// With security.insecure the masters can be on several machines, and would make different keys.
func SetDefaultSecretsKey(s *config.Security, environ []string, log *slog.Logger) (err error) {
	if s.Secrets != "" || s.Certs != "" || s.Insecure {
		return nil
	}

	s.Secrets, err = userSecretsKey(environ)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "make the secrets key", "", "%v: set XDG_STATE_HOME to a "+
			"writable directory, or security.secrets to a key from 'openssl rand -base64 32'", err)
	}

	log.Info("secrets are encrypted; keep the key to restore a backup", "key", s.Secrets)
	return nil
}

// userSecretsKey returns the path of the user's secrets key, which then exists.
func userSecretsKey(environ []string) (string, error) {
	dir, err := userenv.StateDir(environ)
	if err != nil {
		return "", err
	}

	path := filepath.Join(dir, pki.SecretsKeyFile)
	if err := trust.CheckPath(path); err != nil {
		return "", err
	}
	return path, pki.CreateSecretsKey(path)
}
