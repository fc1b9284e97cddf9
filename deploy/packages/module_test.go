package packages

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

const root = "../.."

// TestGoInstall checks that go.mod has no directive that makes go install refuse the module.
func TestGoInstall(t *testing.T) {
	if found := regexp.MustCompile(`(?m)^(replace|exclude)\b.*`).Find(read(t, root, "go.mod")); found != nil {
		t.Errorf("go.mod has %q, so go install refuses the module", found)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return data
}
