//go:build e2e

package system

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestMissingFailsInCI checks, in a subprocess, that a missing program skips a test only outside
// CI.
func TestMissingFailsInCI(t *testing.T) {
	if name := os.Getenv("TEST_NEEDS"); name != "" {
		testenv.NeedPrograms(t, name)
		return
	}

	for ci, want := range map[string]string{"": "--- SKIP", "true": "--- FAIL"} {
		cmd := exec.Command(os.Args[0], "-test.run="+t.Name(), "-test.v")
		cmd.Env = append(os.Environ(), "TEST_NEEDS=no-such-program", "CI="+ci)
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("CI=%s: want %q in:\n%s", ci, want, out)
		}
	}
}
