package docs

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestOwnPolicyTutorial checks that the tutorial shows the files of the example.
func TestOwnPolicyTutorial(t *testing.T) { tutorialScript(t) }

// tutorialScript returns the tutorial's steps as a shell script. It fails the test if a file in the
// tutorial differs from the example.
func tutorialScript(t *testing.T) string {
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
	return script.String()
}
