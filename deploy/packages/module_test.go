package packages

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const root = "../.."

// TestGoInstall checks that go.mod has no directive that makes go install refuse the module.
func TestGoInstall(t *testing.T) {
	if found := regexp.MustCompile(`(?m)^(replace|exclude)\b.*`).Find(read(t, root, "go.mod")); found != nil {
		t.Errorf("go.mod has %q, so go install refuses the module", found)
	}
}

// TestDependencies checks that the build for macOS leaves out the FUSE packages, which compile only
// for Linux.
func TestDependencies(t *testing.T) {
	out := run(t, []string{"GOOS=darwin", "CGO_ENABLED=0"}, "go", "list", "-deps", "./cmd/forebay")
	for name := range strings.FieldsSeq(string(out)) {
		rest, isFUSE := strings.CutPrefix(name, "github.com/forebay/forebay/fuse")
		if isFUSE && !strings.HasPrefix(rest, "/csi") {
			t.Fatalf("the build for macOS imports %s: give the importing file a build constraint for Linux", name)
		}
	}
}

// run runs a command in the root of the repository, and returns its standard output.
func run(t *testing.T, env []string, command ...string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return out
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
