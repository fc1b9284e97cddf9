//go:build e2e

package fuse

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestMountRefuses checks that invalid arguments fail with a helpful error before anything is
// mounted.
func TestMountRefuses(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	writeFile(t, file, "")
	open := filepath.Join(dir, "open")
	if err := errors.Join(os.Mkdir(open, 0o755), os.Chmod(open, 0o777)); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		point string
		o     Options
		kind  dfs.Kind
		says  string
	}{
		"no such directory": {filepath.Join(dir, "missing"), Options{}, dfs.NotFound, "must be a directory"},
		"a file":            {file, Options{}, dfs.NotFound, "must be a directory"},
		"no such profile":   {dir, Options{Profile: "x"}, dfs.InvalidArgument, "general"},
		"staging in a file": {
			dir, Options{StagingDir: filepath.Join(file, "x")}, dfs.Unavailable, "staging directory",
		},
		"staging open to others": {dir, Options{StagingDir: open}, dfs.PermissionDenied, "--staging-dir"},
	} {
		m, err := Mount(unconnected(t), c.point, c.o)
		if m != nil || !dfs.IsKind(err, c.kind) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v; want %v containing %q", name, err, c.kind, c.says)
		}
	}
}
