//go:build e2e

package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestMountRefuses checks that invalid arguments fail before anything is mounted.
func TestMountRefuses(t *testing.T) { testenv.Virtual(t, testMountRefuses) }

func testMountRefuses(t *testing.T) {
	s, dir := newShellWithDir(t)
	point := t.TempDir()
	s.ok("fs", "mkdir", dir+"/d")

	s.play(dir, point, []step{
		{line: "mount", code: exitUsage, errs: "arg"},
		{line: "mount LOCAL --restart=false --root AT/none", code: exitNotFound, errs: "none"},
		{line: "mount LOCAL --root relative/path", code: exitUsage, errs: "relative"},
		{line: "mount LOCAL --restart=false --profile fast", code: exitUsage, errs: "general or dataset"},
		{line: "mount LOCAL --restart=false --metadata-size 1KiB", code: exitUsage, errs: "at least 1MiB"},
		{line: "mount LOCAL --staging-size lots", code: exitUsage, errs: "--staging-size"},
		{line: "mount LOCAL -o allow_other", code: exitUsage, errs: "mount options as flags"},
		{line: "mount LOCAL --json -o ro", code: exitUsage, errs: "mount options as flags"},
		{line: "mount LOCAL -o secret_key=hidden", code: exitUsage, errs: `"-o": invalid argument: it selects`},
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
