//go:build e2e

package main

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestDependencies checks that the build for macOS leaves out the FUSE packages, which compile only
// for Linux.
func TestDependencies(t *testing.T) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "github.com/forebay/forebay/cmd/forebay")
	cmd.Env = append(os.Environ(), "GOOS=darwin", "CGO_ENABLED=0")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}

	for name := range strings.FieldsSeq(string(out)) {
		rest, isFUSE := strings.CutPrefix(name, "github.com/forebay/forebay/fuse")
		if isFUSE && !strings.HasPrefix(rest, "/csi") {
			t.Fatalf("the build for macOS imports %s: give the importing file a build constraint for Linux", name)
		}
	}
}
