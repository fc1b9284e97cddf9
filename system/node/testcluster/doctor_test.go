//go:build e2e

package testcluster_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/workertest"
)

// fillDisk uses up the free space of the file system of dir.
func fillDisk(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "ballast"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for chunk := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(chunk)
	}
}

// awaitDoctor runs `forebay admin doctor` against one master until the command fails and prints a
// line that contains all of words.
func awaitDoctor(t *testing.T, master *testcluster.Node, words ...string) {
	t.Helper()
	var out string
	defer func() {
		if t.Failed() {
			t.Logf("doctor printed:\n%s", out)
		}
	}()

	workertest.WaitFor(t, "doctor to report "+strings.Join(words, ", "), func() bool {
		var code int
		out, _, code = forebayAlone(t, "-m", master.Address, "admin", "doctor")
		for line := range strings.Lines(out) {
			found := code == 1
			for _, w := range words {
				found = found && strings.Contains(line, w)
			}
			if found {
				return true
			}
		}
		return false
	})
}

// TestLeaderWithFullDisk checks that a leader whose metadata disk is full transfers leadership,
// does not flood its log, and stops on SIGTERM. It also checks that `forebay admin doctor` reports
// the full disk, a dead master, and a tier directory that was removed while its worker was running.
func TestLeaderWithFullDisk(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "m1", "metadata")
	mountTmpfs(t, disk, 16)
	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 3, Workers: 1, Capacity: "16MiB",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	full, other := c.Nodes("master")[0], c.Nodes("master")[1]
	workertest.WaitFor(t, "m1 to lead", func() bool {
		forebay(t, c, "admin", "journal", "quorum", "transfer", "m1")
		return c.Serves(t.Context(), full)
	})
	fillDisk(t, disk)
	if _, errs, code := forebayAlone(t, "-m", full.Address, "admin", "journal", "checkpoint"); code == 0 ||
		!strings.Contains(errs, "no space") {
		t.Errorf("a checkpoint on a full disk: code %d, %s", code, errs)
	}

	workertest.WaitFor(t, "another leader", func() bool { l := c.Leader(t.Context()); return l != nil && l != full })
	awaitDoctor(t, other, "member m1", "no space")
	if _, errs, code := forebay(t, c, "fs", "mkdir", "/after"); code != 0 {
		t.Errorf("mkdir: %s", errs)
	}

	begin := time.Now()
	full.Stop()
	if took := time.Since(begin); took > 14*time.Second {
		t.Errorf("it took %v to stop", took)
	}
	if log := full.Log(1 << 20); len(log) > 100<<10 || strings.Contains(log, "panic") {
		t.Errorf("it logged %d bytes, ending with:\n%s", len(log), full.Log(10))
	}
	awaitDoctor(t, other, "member m1", "does not answer")

	if err := os.RemoveAll(filepath.Join(dir, "w1", "tier")); err != nil {
		t.Fatal(err)
	}
	awaitDoctor(t, other, "SSD tier", "emptied, unmounted or replaced")
}
