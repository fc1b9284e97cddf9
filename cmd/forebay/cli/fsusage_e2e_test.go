//go:build e2e

package cli

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestLargeTreeCommands checks that a large tree is counted without listing it, and changed by a
// job.
func TestLargeTreeCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("changes 120,000 files")
	}

	s := newShell(t)
	// A sync would restore the modes of a generated store, which cannot be changed.
	s.ok("fs", "mount", "--sync", "1h", "/big", "synthetic://120000")
	s.ok("fs", "load", "--metadata-only", "/big")

	s.play("/big", "", []step{
		{line: "fs du AT", has: " 120000 files"},
		{line: "fs du AT", has: "? cached"},
		{line: "fs chmod -R 700 AT", errs: "runs as job"},
		{line: "fs ls AT/project-003/dataset-0009", has: "drwx------"},
		{line: "fs rm -r --cache-only AT/project-000 AT/project-001 AT/project-002 AT/project-003"},
		{line: "fs du --sync AT", has: " 120000 files"},
	})
}

// TestLoadBucket checks that many small directories share list requests, and that an inventory
// replaces the listing without hiding newer objects.
func TestLoadBucket(t *testing.T) { testenv.Virtual(t, testLoadBucket) }

func testLoadBucket(t *testing.T) {
	s := newShell(t)
	server := s3fake.Start(t)
	const dirs = 3000
	var rows bytes.Buffer
	w := gzip.NewWriter(&rows)
	for i := range dirs {
		key := fmt.Sprintf("data/%04d/f", i)
		server.Put(key, "x")
		fmt.Fprintf(w, "%q,\"1\",\"2026-01-02T03:04:05.000Z\",\"etag\"\n", key)
	}

	check(t, w.Close())
	server.Put("data/0000/newer", "x")
	server.Put("report/data/0.csv.gz", rows.String())
	server.Put("report/day/manifest.json", `{"sourceBucket": "bucket", "fileFormat": "CSV",
		"fileSchema": "Key, Size, LastModifiedDate, ETag", "files": [{"key": "0.csv.gz"}]}`)
	s.mountBucket("/report", "s3://bucket/report", server.Options())
	s.mountBucket("/data", "s3://bucket/data", server.Options(), "--sync", "never")

	for _, c := range []struct {
		flags  []string
		inodes float64
	}{{[]string{"--inventory", "/report/day/manifest.json"}, 2 * dirs}, {nil, 2*dirs + 1}} {
		before := len(server.Requests())
		s.ok(append([]string{"fs", "load", "--metadata-only", "/data"}, c.flags...)...)
		// The number depends on how the parallel fetches are scheduled.
		if requests := len(server.Requests()) - before; requests > dirs/5 {
			t.Errorf("%v: %d requests for %d directories", c.flags, requests, dirs)
		}
		if got := s.ok("fs", "quota", "ls", "/data"); !strings.Contains(got, fmt.Sprint(" ", c.inodes, " ")) {
			t.Errorf("%v: want %v inodes:\n%s", c.flags, c.inodes, got)
		}
	}
}
