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

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestOptions: what is left out has a value that works, a data set is never written, and a profile of no name is refused.
func TestOptions(t *testing.T) {
	o, err := Options{}.withDefaults()
	if err != nil || o.Profile != General || o.Root != dfs.Root || o.ReadOnly || o.StagingBytes != DefaultStagingBytes || o.valid != time.Second {
		t.Errorf("%+v: %v", o, err)
	}
	o, err = Options{Profile: Dataset, Root: "/train", StagingBytes: 5}.withDefaults()
	if err != nil || !o.ReadOnly || o.Root != "/train" || o.StagingBytes != 5 || o.valid != time.Minute {
		t.Errorf("%+v: %v", o, err)
	}
	k := o.kernel()
	if !slices.Contains(k.Options, "ro") && (!k.DirectMount || k.DirectMountFlags&syscall.MS_RDONLY == 0) {
		t.Errorf("the kernel would write to a data set: %+v", k)
	}
	if _, err := (Options{Profile: "fast"}).withDefaults(); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("a profile of no name: %v", err)
	}
}

// TestMountRefuses: what cannot be a mount fails before anything is mounted, and says what to do.
func TestMountRefuses(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	put(t, file, "")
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
		"no such directory":      {filepath.Join(dir, "missing"), Options{}, dfs.NotFound, "must be a directory"},
		"a file":                 {file, Options{}, dfs.NotFound, "must be a directory"},
		"no such profile":        {dir, Options{Profile: "x"}, dfs.InvalidArgument, "general"},
		"staging in a file":      {dir, Options{StagingDir: filepath.Join(file, "x")}, dfs.Unavailable, "staging folder"},
		"staging open to others": {dir, Options{StagingDir: open}, dfs.PermissionDenied, "--staging-dir"},
	} {
		m, err := Mount(unconnected(t), c.point, c.o)
		if m != nil || !dfs.IsKind(err, c.kind) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v; want %v that says %q", name, err, c.kind, c.says)
		}
	}
}

// TestViews: a user of the mount has one client however often he asks, so that his operations travel together; and a machine with
// more users than maxIDs does not fill the memory.
func TestViews(t *testing.T) {
	c, v := cluster(t), &views{}
	who := func(user string) dfs.Identity { return dfs.Identity{User: user, Groups: []string{"g"}} }
	ann := v.get(c, who("ann"))
	if again := v.get(c, who("ann")); again != ann || ann == v.get(c, who("bob")) {
		t.Error("a view is not that of its user")
	}
	for i := range 2 * maxIDs {
		v.get(c, who(string(rune(i+1000))))
	}
	if len(v.all) > maxIDs {
		t.Errorf("%d views are kept", len(v.all))
	}
}

// unconnected returns a client for tests that never reach a cluster.
func unconnected(t testing.TB) *client.Client {
	c, err := client.New(client.Config{Host: host.NewReal(), Masters: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}
