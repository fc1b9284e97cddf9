package docs

import (
	"flag"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

var runTutorial = flag.Bool("tutorial", false, "follow guide/own-policy.md, which takes minutes")

// TestOwnPolicyTutorial checks that the tutorial shows the files of the example. With -tutorial, it
// also follows the steps word for word.
func TestOwnPolicyTutorial(t *testing.T) {
	text, err := os.ReadFile("guide/own-policy.md")
	if err != nil {
		t.Fatal(err)
	}

	var script strings.Builder
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		name := map[string]string{"go": "main.go", "yaml": "fifo.yaml"}[block[1]]
		if name == "" {
			script.WriteString(block[2])
			continue
		}
		if example, _ := os.ReadFile("examples/own-policy/" + name); string(example) != block[2] {
			t.Errorf("the tutorial's %s differs from the example", name)
		}
		script.WriteString("cat >" + name + " <<'EOF'\n" + block[2] + "EOF\n")
	}

	if !*runTutorial {
		return
	}

	script.WriteString("test -s sim-results/fifo/hit_ratio_pct.png\ngrep -q ,fifo, sim-results/fifo/results.csv\n")
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script.String())
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}
