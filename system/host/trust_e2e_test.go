//go:build e2e

package host_test

import (
	"errors"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/testenv"
)

// TestMakeDir checks in which surroundings the directory a/b is accepted.
func TestMakeDir(t *testing.T) {
	testenv.NeedRoot(t)
	t.Setenv("SUDO_UID", "4001")

	const volume = "mkdir a; mount --bind a a || exit 77; chmod 777 a; "
	for _, c := range []struct {
		name, script string
		want         error
	}{
		{"missing", "", nil},
		{"own link", "mkdir c; ln -s c a", nil},
		{"sticky parent", "mkdir -m 1777 a", nil},
		{"fsGroup", "mkdir -m 2775 a a/b", nil},
		{"volume", volume, nil},
		{"open mount point outside a pod", volume, trust.ErrUntrusted},
		{"foreign subdirectory", "mkdir -p a/b/c; chown 4000 a/b/c", trust.ErrUntrusted},
		{"foreign store", "mkdir -p a/b/under; chown 4000 a/b/under", nil},
		{"home of sudo's caller", "mkdir a; chown 4001 a", nil},
		{"link loop", "ln -s a a", syscall.ELOOP},
		{"foreign", "mkdir -p a/b; chown 4000 a/b", trust.ErrUntrusted},
		{"foreign parent", "mkdir -p a/b; chown 4000 a", trust.ErrUntrusted},
		{"foreign link", "mkdir c; ln -s c a; chown -h 4000 a", trust.ErrUntrusted},
		{"link through foreign directory", "mkdir -p c/d; chown 4000 c; ln -s $PWD/c/d a", trust.ErrUntrusted},
		{"foreign entry", "mkdir -p a/b; ln -s x a/b/f; chown -h 4000 a/b/f", trust.ErrUntrusted},
		{"foreign entry in volume", volume + "mkdir a/b; chown 4000 a/b", trust.ErrUntrusted},
		{"foreign group", "mkdir -m 775 a; chgrp 4000 a", trust.ErrUntrusted},
		{"group of all users", "mkdir -m 775 a; chgrp 100 a", trust.ErrUntrusted},
		{"writable parent", "mkdir -m 777 a", trust.ErrUntrusted},
		{"sticky", "mkdir -m 1777 a a/b", trust.ErrUntrusted},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("KUBERNETES_SERVICE_HOST", "")
			if strings.Contains(c.name, "volume") {
				t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
			}

			t.Chdir(t.TempDir())
			defer func() { _ = syscall.Unmount("a", 0) }()
			cmd := exec.Command("sh", "-ec", c.script)
			out, err := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() == 77 {
				testenv.Missing(t, "it needs to mount: %s", out)
			} else if err != nil {
				t.Fatalf("%v: %s", err, out)
			}

			if err := trust.MakeDir("a/b", 0o700, "under"); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}
