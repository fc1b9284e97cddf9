package fuse

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestOptions checks the defaults, that Dataset implies a read-only mount, and that an unknown
// profile is rejected.
func TestOptions(t *testing.T) {
	o, err := Options{}.withDefaults()
	if err != nil || o.Profile != General || o.Root != dfs.Root || o.ReadOnly ||
		o.StagingBytes != DefaultStagingBytes || o.ttl != time.Second {
		t.Errorf("%+v: %v", o, err)
	}

	o, err = Options{Profile: Dataset, Root: "/train", StagingBytes: 5}.withDefaults()
	if err != nil || !o.ReadOnly || o.Root != "/train" || o.StagingBytes != 5 || o.ttl != time.Minute {
		t.Errorf("%+v: %v", o, err)
	}

	k := o.kernelOptions()
	if !slices.Contains(k.Options, "ro") && (!k.DirectMount || k.DirectMountFlags&syscall.MS_RDONLY == 0) {
		t.Errorf("a dataset mount is writable: %+v", k)
	}

	if _, err := (Options{Profile: "fast"}).withDefaults(); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("unknown profile: %v", err)
	}
}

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
