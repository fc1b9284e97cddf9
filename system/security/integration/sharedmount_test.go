//go:build e2e

package integration_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
)

// mountShared mounts the cluster for all users, and returns the mount point.
func (f *fixture) mountShared(flags ...string) string {
	point := f.TempDir()
	f.ok(os.Chmod(filepath.Dir(point), 0o755))
	f.mustRun(append([]string{"mount", point, "--allow-other", "--background", "--staging-dir", f.TempDir()},
		flags...)...)
	f.Cleanup(func() { f.ok(exec.Command("umount", "-l", point).Run()) })
	return point
}

// wantAccess checks whether a program succeeds on each path, as a user in the group root.
func (f *fixture) wantAccess(want bool, uid uint32, program string, paths ...string) {
	f.Helper()
	for _, path := range paths {
		cmd := exec.CommandContext(f.ctx, program, path)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: 0}}
		if out, err := cmd.CombinedOutput(); (err == nil) != want {
			f.Errorf("%s %s as %d: %v: %s", program, path, uid, err, out)
		}
	}
}

// TestSharedMountsFollowTheMasters checks the restrictions that the kernel cannot see, for files
// that it has cached.
func TestSharedMountsFollowTheMasters(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedFUSE(t)
	const member = attackerUID - 1
	f := startTLS(t)
	for _, dir := range []string{"/team"} {
		f.ok(f.root.Mkdir(f.ctx, dir, client.WithMode(0o750)))
	}
	for path, mode := range map[string]uint32{"/file": 0o640, "/team/f": 0o644} {
		f.ok(f.root.WriteFile(f.ctx, path, []byte("data"), client.WithMode(mode)))
	}

	user, _ := transport.Account(attackerUID)
	f.mustRun("auth", "group", "rm", "root", user)

	general, dataset := f.mountShared(), f.mountShared("--profile", "dataset")
	for _, path := range []string{general + "/team/f", dataset + "/file", dataset + "/team/f"} {
		f.wantAccess(true, member, "cat", path)
		f.wantAccess(false, attackerUID, "cat", path)
	}
	f.wantAccess(true, member, "ls", dataset+"/team")
	f.wantAccess(false, attackerUID, "ls", dataset+"/team")
	f.wantAccess(false, attackerUID, "cat", f.unflushed(general+"/team/dirty"))
}

// TestOutageGrantsNoAccess checks that a removed user cannot open a file with unflushed writes
// while the master does not respond.
func TestOutageGrantsNoAccess(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedFUSE(t)
	f := startTLS(t)
	f.ok(f.root.Mkdir(f.ctx, "/team", client.WithMode(0o750)))
	user, _ := transport.Account(attackerUID)
	f.mustRun("auth", "group", "rm", "root", user)

	// The descriptor takes the place of a cached name, and does not expire.
	node, err := os.OpenFile(f.unflushed(f.mountShared("--soft", "--timeout", "5s")+"/team/f"), unix.O_PATH, 0)
	f.ok(err)
	defer node.Close()

	master := f.cluster.Nodes("master")[0]
	master.Pause()
	defer master.Resume()

	cmd := exec.CommandContext(f.ctx, "sh", "-c", "true </dev/stdin")
	cmd.Stdin = node
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: attackerUID, Gid: 0}}
	if cmd.Run() == nil {
		t.Error("the open succeeded")
	}
}

// unflushed has another process write to path and keep it open. This one would flush the file
// whenever it starts a program.
func (f *fixture) unflushed(path string) string {
	cmd := exec.Command("tee", path)
	in, err := cmd.StdinPipe()
	f.ok(err)
	f.ok(cmd.Start())
	f.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Wait()
	})

	f.ok(failure(in.Write([]byte("data"))))
	testenv.Until(f, "the file has data", func() bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
	return path
}
