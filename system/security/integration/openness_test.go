//go:build e2e

package integration_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestStoreBelowPrivateDirectory checks that a directory store, and the root store, follow the
// permissions of the directories above them.
func TestStoreBelowPrivateDirectory(t *testing.T) {
	f := startUp(t)
	h, _ := f.attacker()
	other := f.client(h)
	wantAccess := func(step, path string, want bool) {
		t.Helper()
		f.mustRun("fs", "stat", filepath.Dir(path)) // Otherwise a change is seen after the sync interval.
		_, err := other.Stat(f.ctx, path)
		if (want && err != nil) || (!want && !dfs.IsKind(err, dfs.PermissionDenied)) {
			t.Errorf("%s: another user got %v for %s", step, err, path)
		}
	}

	home := filepath.Join(t.TempDir(), "home")
	data := filepath.Join(home, "data")
	link := filepath.Join(t.TempDir(), "link")
	f.ok(errors.Join(os.Mkdir(home, 0o700), os.Mkdir(data, 0o755), os.WriteFile(data+"/f", nil, 0o644),
		os.Symlink(data, link)))

	f.mustRun("fs", "mount", "/data", link)
	wantAccess("a private home", "/data/f", false)
	f.ok(os.Chmod(home, 0o711))
	wantAccess("a home that was opened", "/data/f", true)
	f.ok(os.Chmod(home, 0o700))
	wantAccess("a home that was closed", "/data/f", false)

	f.mustRun("fs", "chmod", "755", "/data")
	wantAccess("a store that was shared", "/data/f", true)

	f.ok(os.Chmod(f.dir, 0o700))
	wantAccess("a private root store", "/data", false)
}

// TestCommandsObeyUmask checks the modes of what the commands create, here and in the cluster.
func TestCommandsObeyUmask(t *testing.T) {
	f := startUp(t)
	dir := t.TempDir()
	cmd := exec.CommandContext(f.ctx, "bash", append([]string{"-ec", `
		mkdir tree; echo x >tree/f; "$@" fs put tree/f /open
		umask 077
		"$@" fs put -r tree /tree; "$@" fs put - /piped <tree/f; "$@" fs touch /touched; "$@" fs cp /open /copied
		"$@" fs mkdir -p /parent/dir; "$@" fs mkdir --mode 755 /chosen; "$@" fs get /open got`, "bash"}, f.cli...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	for path, want := range map[string]uint32{
		"/open": 0o644, "/tree": 0o700, "/tree/f": 0o600, "/piped": 0o600, "/touched": 0o600, "/copied": 0o600,
		"/parent": 0o700, "/parent/dir": 0o700, "/chosen": 0o755,
	} {
		stored, err := os.Stat(filepath.Join(f.dir, "under", path))
		f.ok(err)
		if got := f.status(f.root, path).Mode; got != want || uint32(stored.Mode().Perm()) != want {
			t.Errorf("%s has the mode %o, and %v in the store; want %o", path, got, stored.Mode(), want)
		}
	}

	if info, err := os.Stat(filepath.Join(dir, "got")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the local copy: %v, %v", info, err)
	}
}

// TestBackupWithoutTLS checks that masters on loopback encrypt secrets without any setting, and can
// use them after a restore into empty directories.
func TestBackupWithoutTLS(t *testing.T) {
	const planted = "T4mZ8qLc2XvR9hWb6NsK" // It cannot be compressed.
	f := newFixture(t)
	c, err := testcluster.Start(testcluster.Config{Binary: testenv.Forebay(t), Dir: f.dir, Masters: 1})
	f.ok(err)
	t.Cleanup(func() { f.ok(c.Close()) })
	f.ok(c.Ready(f.ctx))
	f.cli = c.CLI()

	f.mustRun("fs", "mount", "/b", "s3://bucket", "-O", "endpoint="+s3fake.Start(f).Options()["endpoint"],
		"-O", "path_style=true", "-O", "region=us-east-1", "-O", "access_key=key", "-O", "secret_key="+planted)

	secrets := []string{planted}
	for _, kind := range []string{"key", "token"} {
		var credential auth.Credential
		f.ok(json.Unmarshal([]byte(f.mustRun("auth", kind, "create", "alice", "--json")), &credential))
		secrets = append(secrets, credential.Secret[len(credential.Secret)-30:])
	}

	backup := filepath.Join(f.dir, "backup")
	f.mustRun("admin", "backup", backup)
	content, err := os.ReadFile(backup)
	f.ok(err)
	for _, secret := range secrets {
		if bytes.Contains(content, []byte(secret)) {
			t.Errorf("the backup has the secret %s", secret)
		}
	}

	master := c.Nodes("master")[0]
	master.Stop()
	f.ok(master.Erase())
	f.mustRun("admin", "restore", backup, "--config", filepath.Join(f.dir, master.Name+".yaml"))
	f.ok(master.Start())
	f.ok(c.Ready(f.ctx))
	f.mustRun("fs", "ls", "/b")
}
