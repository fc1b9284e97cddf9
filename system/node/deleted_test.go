//go:build e2e

package node

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// moveAway moves what matches pattern out of a cluster's directory. To a server that is the same as
// a deletion, but it is atomic, and can be undone. putBack fails if a directory was recreated.
func moveAway(t *testing.T, c *Cluster, pattern string) (putBack func()) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(c.Dir, pattern))
	if len(paths) != 1 {
		t.Fatalf("%s matches %v", pattern, paths)
	}

	away := filepath.Join(t.TempDir(), "away")
	if err := os.Rename(paths[0], away); err != nil {
		t.Fatal(err)
	}

	return func() {
		if err := os.Rename(away, paths[0]); err != nil {
			t.Fatal(err)
		}
	}
}

// TestMasterLosesItsFiles checks that a master stops, acknowledges nothing that its journal lacks,
// and has lost nothing once its files are back.
func TestMasterLosesItsFiles(t *testing.T) {
	for _, part := range []string{"m1", "m1/metadata", "m1/journal", "m1/journal/LOCK", "m1/journal/log/*.wal"} {
		testenv.RunVirtual(t, part, func(t *testing.T) {
			cfg := UpConfig{Dir: t.TempDir(), Port: basePort(t), Capacity: "64MiB"}
			c, cl := up(t, cfg)
			cacheOnly := client.WithWriteType(dfs.WriteMustCache)
			if err := cl.Mkdir(t.Context(), "/before", cacheOnly); err != nil {
				t.Fatal(err)
			}

			putBack := moveAway(t, c, part)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			changed := make(chan error)
			go func() { changed <- cl.Mkdir(ctx, "/after", cacheOnly) }()

			if err := c.Wait(ctx); !dfs.IsKind(err, dfs.Corrupted) {
				t.Errorf("the cluster ended with %v, want Corrupted", err)
			}

			cancel()
			if err := <-changed; err == nil && part != "m1/metadata" {
				t.Error("a change was acknowledged without a journal")
			}

			_ = c.Close() // The inode store may be unable to flush.
			_ = cl.Close()
			putBack()

			c, cl = up(t, cfg)
			defer down(t, c, cl)
			if _, err := cl.Stat(t.Context(), "/before"); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestWorkerLosesItsDirectory checks that a worker bypasses the tier, reports it, writes nothing to
// its path, and has its unpersisted files again once the directory is back.
func TestWorkerLosesItsDirectory(t *testing.T) { testenv.Virtual(t, testWorkerLosesItsDirectory) }

func testWorkerLosesItsDirectory(t *testing.T) {
	ctx := t.Context()
	cfg := UpConfig{Dir: t.TempDir(), Port: basePort(t), Capacity: "64MiB"}
	c, cl := up(t, cfg)

	data := bytes.Repeat([]byte("0123456789"), 300_000)
	expect := func(path string) {
		t.Helper()
		if got, err := cl.ReadFile(ctx, path); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d bytes of %s: %v", len(got), path, err)
		}
	}

	if err := errors.Join(
		cl.WriteFile(ctx, "/unpersisted", data, client.WithWriteType(dfs.WriteMustCache)),
		cl.WriteFile(ctx, "/uncached", data, client.WithWriteType(dfs.WriteThrough)),
	); err != nil {
		t.Fatal(err)
	}

	putBack := moveAway(t, c, "w1")
	if err := cl.WriteFile(ctx, "/new", data, client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
		t.Error(err)
	}

	expect("/new")
	expect("/uncached")
	if problems := strings.Join(c.workers[0].worker.Problems(), "\n"); !strings.Contains(problems, "lost the lock") {
		t.Errorf("the worker's problems are %q", problems)
	}

	down(t, c, cl)
	putBack()

	c, cl = up(t, cfg)
	defer down(t, c, cl)
	expect("/unpersisted")
}
