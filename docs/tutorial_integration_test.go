//go:build integration

package docs

import (
	"os"
	"os/exec"
	"testing"
)

// TestFollowOwnPolicyTutorial follows the tutorial word for word, which takes minutes.
func TestFollowOwnPolicyTutorial(t *testing.T) {
	const check = "test -s sim-results/fifo/hit_ratio_pct.png\ngrep -q ,fifo, sim-results/fifo/results.csv\n"
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", tutorialScript(t)+check)
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}
