package cli

import (
	"os"
	"path/filepath"
	"slices"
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
	s, dir := shared(t)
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
	s, dir := shared(t)
	r, point := mounted(t, s, "--root", dir, "--noexec")
	defer r.end()
	var fs syscall.Statfs_t
	if err := syscall.Statfs(point, &fs); err != nil || fs.Flags&syscall.MS_NOEXEC == 0 {
		t.Errorf("the mount has the flags %#x: %v", fs.Flags, err)
	}
}

// TestMountInUse checks that a busy mount keeps serving after a signal and loses no writes.
func TestMountInUse(t *testing.T) {
	s, dir := shared(t)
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
	s, dir := shared(t)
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

// TestMountRefuses checks that invalid arguments fail before anything is mounted.
func TestMountRefuses(t *testing.T) {
	s, dir := shared(t)
	point := t.TempDir()
	s.ok("fs", "mkdir", dir+"/d")

	s.play(dir, point, []step{
		{line: "mount", code: exitUsage, errs: "arg"},
		{line: "mount LOCAL --restart=false --root AT/none", code: exitNotFound, errs: "none"},
		{line: "mount LOCAL --root relative/path", code: exitUsage, errs: "relative"},
		{line: "mount LOCAL --restart=false --profile fast", code: exitUsage, errs: "general or dataset"},
		{line: "mount LOCAL --restart=false --metadata-ttl 1h", code: exitUsage, errs: "the dataset profile"},
		{line: "mount LOCAL --restart=false --profile dataset --metadata-ttl 7h", code: exitUsage, errs: "1s to 6h"},
		{line: "mount LOCAL --staging-size lots", code: exitUsage, errs: "--staging-size"},
		{line: "mount s3://bucket", code: exitUsage, errs: "add the directory"},
		{line: "mount LOCAL --sync never", code: exitUsage, errs: "only to a STORE"},
		{line: "mount s3://bucket LOCAL --root /d", code: exitUsage, errs: "only to a cluster"},
		{line: "mount s3://bucket LOCAL --cache-size 1MiB", code: exitUsage, errs: "at least 64MiB"},
		{line: "mount s3://key:secret@bucket LOCAL", code: exitUsage, errs: "not in the URI"},
		{line: "mount LOCAL/none --restart=false", code: exitNotFound, errs: "must be a directory"},
	})
}

// TestMountHelper checks the translation of mount(8) arguments into a command line.
func TestMountHelper(t *testing.T) {
	for line, want := range map[string]string{
		"/data /mnt":                        "mount --background --wait=2m --root=/data -- /mnt",
		"m1:1,m2:2/data /mnt -o rw,_netdev": "mount --background --wait=2m --master=m1:1,m2:2 --root=/data -- /mnt",
		"m1:1 /mnt -n -s -o ro,x-systemd.automount,allow_other": "mount --background --wait=2m --read-only " +
			"--allow-other --master=m1:1 --root=/ -- /mnt",
		"/ /mnt -o profile=dataset,staging_size=1GiB": "mount --background --wait=2m --profile=dataset " +
			"--staging-size=1GiB --root=/ -- /mnt",
		"/ /mnt -o noexec,noatime,nodiratime,relatime": "mount --background --wait=2m --noexec --root=/ -- /mnt",
		"/ /mnt -o noexec,exec": "mount --background --wait=2m --noexec --noexec=false " +
			"--root=/ -- /mnt",
		"": "mount --background --wait=2m",
	} {
		source, _, _ := strings.Cut(line, " ")
		want = strings.Replace(want, " -- ", " --fsname="+source+" -- ", 1)
		if got := MountHelper(strings.Fields(line)); !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: %q", line, got)
		}
	}

	got := MountHelper(strings.Fields("s3://b/p /mnt -o sync=never,option=profile=my_lab"))
	want := "mount --background --wait=2m --sync=never --option=profile=my_lab --fsname=s3://b/p -- s3://b/p /mnt"
	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("a store: %q", got)
	}
}
