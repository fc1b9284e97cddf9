//go:build e2e

package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/testenv"
)

// TestCredentials checks that a credential can be created, listed and revoked, that only its
// creation shows its secret, and that only the superuser may do that for others.
func TestCredentials(t *testing.T) { testenv.Virtual(t, testCredentials) }

func testCredentials(t *testing.T) {
	s := newShell(t)
	stranger := &shell{t: t, environ: []string{s.environ[0], "FOREBAY_CLIENT_USER=mallory"}}
	for _, kind := range []string{"key", "token"} {
		var c auth.Credential
		out := s.ok("auth", kind, "create", "ann", "--groups", "data,ops", "--expires", "1h", "--json")
		if err := json.Unmarshal([]byte(out), &c); err != nil || c.Secret == "" || c.Expires.IsZero() {
			t.Fatalf("created %s: %v", out, err)
		}

		s.prints([]string{c.ID, "ann", "data,ops"}, "auth", kind, "ls")
		if out := s.ok("auth", kind, "ls") + s.ok("auth", kind, "ls", "--json"); strings.Contains(out, c.Secret) {
			t.Errorf("the list shows the secret:\n%s", out)
		}

		stranger.fails(exitPermission, "auth", kind, "create", "root")
		stranger.ok("auth", kind, "create", "--read-only")
		if out := stranger.ok("auth", kind, "ls"); strings.Contains(out, c.ID) || !strings.Contains(out, "read-only") {
			t.Errorf("another user's list:\n%s", out)
		}

		stranger.fails(exitNotFound, "auth", kind, "revoke", c.ID)
		s.fails(exitUsage, "auth", kind, "create", "ann", "--expires", "-1h")

		s.ok("auth", kind, "revoke", c.ID)
		s.fails(exitNotFound, "auth", kind, "revoke", c.ID)
		if out := s.ok("auth", kind, "ls"); strings.Contains(out, c.ID) {
			t.Errorf("the revoked credential is listed:\n%s", out)
		}
	}
}

// TestPublicPaths checks that only an existing path can be made public, and that this can be
// undone.
func TestPublicPaths(t *testing.T) { testenv.Virtual(t, testPublicPaths) }

func testPublicPaths(t *testing.T) {
	s := newShell(t)
	s.fails(exitNotFound, "auth", "public", "add", "/open")
	s.ok("fs", "mkdir", "/open")
	s.ok("auth", "public", "add", "/open")
	s.prints([]string{"/open"}, "auth", "public", "ls")
	s.ok("auth", "public", "rm", "/open")
	s.fails(exitNotFound, "auth", "public", "rm", "/open")
	s.prints([]string{"[]"}, "auth", "public", "ls", "--json")
}
