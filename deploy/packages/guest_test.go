//go:build integration && vm

package packages

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/deploy/internal/guest"
)

// TestGuestNFS runs the driver's tests, and then the packaged servers, on Linux's NFS server.
func TestGuestNFS(t *testing.T) {
	g := bootWithPackage(t)
	run(t, nil, "go", "test", "-c", "-tags", "vm", "-ldflags", "-s", "-o", g.Share+"/", "./system/ufs/local")

	runSteps(t, g, "nfs.sh", "mount_shares", "start_servers")
	for _, version := range []string{"3", "4"} {
		for _, step := range []string{
			"driver", "append", "fresh_open", "no_silly_renames", "squashed_root", "acls",
		} {
			runSteps(t, g, "nfs.sh", step+" "+version)
		}
	}
	runSteps(t, g, "nfs.sh", "unsafe_options", "server_outage")
}

// TestGuestSystemd runs the packaged units under systemd, on Linux 6.1.
func TestGuestSystemd(t *testing.T) {
	g := bootWithPackage(t)
	steps := func(steps ...string) { runSteps(t, g, "systemd.sh", steps...) }

	steps("servers", "mounts", "ordinary_work", "readable_stores", "killed_daemons", "start_applications")
	g.Reboot(t)
	steps("mounts_at_boot", "last_writes", "stopped_mounts", "leave_unsent_file")
	g.PowerCycle(t)
	steps("mounts_at_boot", "unsent_file_survives", "failures", "upgrade_and_removal")
}

// bootWithPackage starts a guest, and installs the deb in it.
func bootWithPackage(t *testing.T) *guest.Guest {
	g := guest.Boot(t, guest.Options{MemoryMiB: 2048})
	snapshot(t, filepath.Join(os.Getenv("FOREBAY_RELEASE_TOOLS"), "goreleaser"), g.Share)
	g.Copy(t, "testdata/guest")
	g.Run(t, "dpkg -i /share/dist/forebay_*.deb")
	return g
}

// runSteps calls functions of a script as subtests. Each relies on those before it.
func runSteps(t *testing.T, g *guest.Guest, script string, steps ...string) {
	for _, step := range steps {
		passed := t.Run(step, func(t *testing.T) {
			out := g.Run(t, "cd /share/guest; . ./lib.sh; . ./"+script+"; cd /; set -x; "+step)
			for line := range strings.Lines(out) {
				if text, ok := strings.CutPrefix(line, "note: "); ok {
					t.Log(text)
				}
			}
		})

		if !passed {
			log, _ := g.Try("journalctl --no-pager -n 80")
			t.Fatalf("the guest's journal:\n%s", log)
		}
	}
}
