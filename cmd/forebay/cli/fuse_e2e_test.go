//go:build e2e

package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// mounted runs the mount command on a new directory. It skips the test if FUSE is unavailable.
func mounted(t *testing.T, s *shell, args ...string) (*role, string) {
	t.Helper()
	testenv.NeedFUSE(t)
	point := t.TempDir()
	r := beginIn(t, s.environ,
		append([]string{"mount", point, "--restart=false", "--staging-dir", t.TempDir()}, args...)...)
	r.awaitOutput("is mounted at " + point)
	return r, point
}

// TestMountCommand checks that files written through the mount reach the cluster, and that a signal
// unmounts it with exit code 0.
func TestMountCommand(t *testing.T) {
	s, dir := newShellWithDir(t)
	r, point := mounted(t, s, "--root", dir)
	if err := os.WriteFile(filepath.Join(point, "f"), []byte("through the kernel"), 0o644); err != nil {
		t.Error(err)
	}

	s.play(dir, "", []step{{line: "fs cat AT/f", out: "through the kernel"}})
	if code := r.end(); code != exitOK || r.errs.String() != "" {
		t.Errorf("code %d: %s", code, r.errs.String())
	}
	if left, err := os.ReadDir(point); err != nil || len(left) != 0 {
		t.Errorf("the mount point: %v, %v", left, err)
	}
}

// TestMountNoExec checks that --noexec reaches the kernel.
func TestMountNoExec(t *testing.T) {
	s, dir := newShellWithDir(t)
	r, point := mounted(t, s, "--root", dir, "--noexec")
	defer r.end()
	var fs syscall.Statfs_t
	if err := syscall.Statfs(point, &fs); err != nil || fs.Flags&syscall.MS_NOEXEC == 0 {
		t.Errorf("the mount has the flags %#x: %v", fs.Flags, err)
	}
}

// TestMountInUse checks that a busy mount keeps serving after a signal and loses no writes.
func TestMountInUse(t *testing.T) {
	s, dir := newShellWithDir(t)
	r, point := mounted(t, s, "--root", dir)
	f, err := os.Create(filepath.Join(point, "f"))
	if err != nil {
		t.Fatal(err)
	}

	r.stop()
	for deadline := time.Now().Add(20 * time.Second); !strings.Contains(r.errs.String(),
		"in use"); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("it does not report that the mount is busy: %s", r.errs.String())
		}
	}

	if _, err := f.WriteString("after the signal"); err != nil {
		t.Error(err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
	if code := r.end(); code != exitOK {
		t.Errorf("code %d: %s", code, r.errs.String())
	}
	s.play(dir, "", []step{{line: "fs cat AT/f", out: "after the signal"}})
}

// TestMountUnmountedOutside checks that an external unmount ends the command.
func TestMountUnmountedOutside(t *testing.T) {
	s, dir := newShellWithDir(t)
	r, point := mounted(t, s, "--root", dir, "--profile", "dataset")
	if err := syscall.Unmount(point, 0); err != nil {
		t.Fatal(err)
	}

	select {
	case code := <-r.ended:
		if code != exitOK {
			t.Errorf("code %d: %s", code, r.errs.String())
		}
	case <-time.After(20 * time.Second):
		t.Error("the command did not exit")
	}
}

// TestQuotaOnMount checks that programs get EDQUOT.
func TestQuotaOnMount(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.ok("fs", "quota", "set", "--inodes", "2", "--bytes", "5", dir)
	r, point := mounted(t, s, "--root", dir)
	defer r.end()

	if err := os.WriteFile(point+"/large", []byte("123456"), 0o644); !errors.Is(err, syscall.EDQUOT) {
		t.Errorf("too many bytes: %v", err)
	}

	_ = os.Remove(point + "/large") // The empty file may exist.
	check(t, os.WriteFile(point+"/f", []byte("12345"), 0o644), os.Mkdir(point+"/d", 0o755))

	for what, err := range map[string]error{
		"create": os.WriteFile(point+"/g", nil, 0o644), "mkdir": os.Mkdir(point+"/e", 0o755),
		"symlink": os.Symlink("f", point+"/s"),
	} {
		if !errors.Is(err, syscall.EDQUOT) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
