//go:build e2e

package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// shell runs commands against an embedded cluster.
type shell struct {
	t       *testing.T
	environ []string
}

// newShell starts a cluster of one master and two workers for the test.
func newShell(t *testing.T) *shell {
	t.Helper()
	s, _ := startShell(t, t.TempDir())
	return s
}

// startShell is like newShell, but keeps the cluster's state in dir, and also returns the cluster.
func startShell(t *testing.T, dir string) (*shell, *node.Cluster) {
	t.Helper()
	c := nodetest.Start(t, node.UpConfig{Dir: dir, Masters: 1, Workers: 2, Capacity: "256MiB"})
	return &shell{
		t: t, environ: []string{"FOREBAY_MASTERS=" + strings.Join(c.Masters(), ","), "FOREBAY_CLIENT_USER=root"},
	}, c
}

// newShellWithDir is like newShell, but also creates a directory in the cluster.
func newShellWithDir(t *testing.T) (s *shell, dir string) {
	t.Helper()
	s = newShell(t)
	dir = "/" + strings.ReplaceAll(t.Name(), "/", "_")
	s.ok("fs", "mkdir", dir)
	return s, dir
}

// clusterPorts is the number of consecutive ports that an embedded cluster may use.
const clusterPorts = 82

// fails runs a command that must exit with code, and returns its standard output and error.
func (s *shell) fails(code int, args ...string) (out, errs string) {
	s.t.Helper()
	got, out, errs := forebay(s.t, s.environ, args...)
	if got != code {
		s.t.Fatalf("forebay %q: code %d, want %d\n%s%s", args, got, code, out, errs)
	}
	return out, errs
}

// ok runs a command that must succeed, and returns its output.
func (s *shell) ok(args ...string) string {
	s.t.Helper()
	out, _ := s.fails(exitOK, args...)
	return out
}

// prints runs a command that must succeed and print all of parts.
func (s *shell) prints(parts []string, args ...string) {
	s.t.Helper()
	out := s.ok(args...)
	for _, part := range parts {
		if !strings.Contains(out, part) {
			s.t.Errorf("forebay %q does not print %q:\n%s", args, part, out)
		}
	}
}

// waits repeats a command for up to 20 s until its output contains part. Errors other than an
// unavailable cluster fail the test.
func (s *shell) waits(part string, args ...string) {
	s.t.Helper()
	code := 0
	out := ""
	errs := ""
	for range 400 {
		code, out, errs = forebay(s.t, s.environ, args...)
		switch {
		case code == exitOK && strings.Contains(out, part):
			return
		case code != exitOK && code != exitUnavailable:
			s.t.Fatalf("forebay %q: code %d\n%s", args, code, errs)
		}
		time.Sleep(50 * time.Millisecond)
	}
	s.t.Fatalf("forebay %q never printed %q: code %d\n%s%s", args, part, code, out, errs)
}

func localTree(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, size := range map[string]int{"a.txt": 5, "sub/b.bin": 3 << 20, "sub/deep/empty": 0, "line\nbreak": 7} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(strings.Repeat("x", size)), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func sameTree(t *testing.T, a, b string) {
	t.Helper()
	read := func(dir string) map[string]string {
		all := make(map[string]string)
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			data, err := os.ReadFile(path)
			info, _ := d.Info()
			all[path[len(dir):]] = fmt.Sprintf("%v %x", info.Mode(), sha256.Sum256(data))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}

	if x, y := fmt.Sprint(read(a)), fmt.Sprint(read(b)); x != y {
		t.Errorf("the trees differ:\n%s\n%s", x, y)
	}
}

// TestTransfers checks that put, cp and get preserve a tree, and overwrite only with -f.
func TestTransfers(t *testing.T) { testenv.Virtual(t, testTransfers) }

func testTransfers(t *testing.T) {
	s := newShell(t)
	dir := localTree(t)
	s.fails(exitWrongState, "fs", "put", dir, "/in")

	for _, w := range []string{"MUST_CACHE", "CACHE_THROUGH", "THROUGH", "ASYNC_THROUGH"} {
		in := "/in-" + w
		around := "/around-" + w
		out := filepath.Join(t.TempDir(), "out")
		s.ok("fs", "put", "-r", "-w", w, dir, in)
		s.ok("fs", "cp", "-r", "-w", w, in, around)
		s.ok("fs", "get", "-r", "-j", "2", around, out)
		sameTree(t, dir, out)
	}

	file := filepath.Join(dir, "a.txt")
	s.fails(exitExists, "fs", "put", file, "/in-THROUGH/a.txt")
	s.ok("fs", "put", "-f", file, "/in-THROUGH/a.txt")
	s.fails(exitExists, "fs", "get", "/in-THROUGH/a.txt", file)
	s.ok("fs", "get", "-f", "/in-THROUGH/a.txt", file)
	s.fails(exitNotFound, "fs", "get", "/none", filepath.Join(dir, "none"))
	s.fails(exitNotFound, "fs", "put", filepath.Join(dir, "none"), "/none")
	left, err := filepath.Glob(filepath.Join(dir, ".forebay-*"))
	if err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
	s.fails(exitUsage, "fs", "cp", "-r", "/in-THROUGH", "/in-THROUGH/sub")
}

// TestReading checks the commands that print contents and metadata.
func TestReading(t *testing.T) { testenv.Virtual(t, testReading) }

func testReading(t *testing.T) {
	s := newShell(t)
	dir := localTree(t)
	s.ok("fs", "put", "-r", dir, "/t")
	if got := s.ok("fs", "cat", "/t/a.txt", "/t/a.txt"); got != "xxxxxxxxxx" {
		t.Errorf("cat: %q", got)
	}
	if h, l := s.ok("fs", "head", "-c", "3", "/t/a.txt"),
		s.ok("fs", "tail", "-c", "2MiB", "/t/sub/b.bin"); h != "xxx" || len(l) != 2<<20 {
		t.Errorf("head %q, tail of %d bytes", h, len(l))
	}

	s.prints([]string{fmt.Sprintf("%x", sha256.Sum256([]byte("xxxxx"))), "/t/a.txt"}, "fs", "checksum", "/t/a.txt")
	s.prints([]string{"-rw-r-----", `/t/line\nbreak`, "/t/sub"}, "fs", "ls", "/t")
	s.prints([]string{"/t/sub/deep/empty"}, "fs", "ls", "-R", "/t")
	var infos []admin.FileInfo
	if err := json.Unmarshal([]byte(s.ok("--json", "fs", "ls", "-R", "/t")), &infos); err != nil || len(infos) != 6 ||
		infos[1].Path != "/t/line\nbreak" {
		t.Errorf("ls --json: %v, %+v", err, infos)
	}

	s.prints([]string{"length", "3145728", "blockSize"}, "fs", "stat", "/t/sub/b.bin")
	s.prints([]string{"3145740", "/t"}, "fs", "du", "/t")
	s.prints([]string{"3 dirs", "4 files", "3145740 "}, "fs", "du", "/t")
	var blocks []struct{ Workers []dfs.WorkerID }
	if err := json.Unmarshal([]byte(s.ok("--json", "fs", "location", "/t/sub/b.bin")), &blocks); err != nil ||
		len(blocks) != 1 || len(blocks[0].Workers) == 0 {
		t.Errorf("location: %v, %+v", err, blocks)
	}

	for args, code := range map[string]int{
		"/t": 0, "-d /t": 0, "-f /t": 1, "-s /t": 0, "-z /t": 1, "-f /t/a.txt": 0, "-s /t/a.txt": 0,
		"-z /t/a.txt": 1, "-e /t/none": 1,
		"-z /t/sub/deep/empty": 0, "-d /t/a.txt/x": 1,
	} {
		s.fails(code, append([]string{"fs", "test"}, strings.Fields(args)...)...)
	}

	_, errs := s.fails(exitNotFound, "fs", "cat", "/t/none", "/t/a.txt")
	if strings.Count(errs, "\n") != 1 {
		t.Errorf("cat of a missing file: %q", errs)
	}
}

// TestChanging checks the commands that change names and attributes.
func TestChanging(t *testing.T) { testenv.Virtual(t, testChanging) }

func testChanging(t *testing.T) {
	s := newShell(t)
	s.ok("fs", "mkdir", "-p", "/a/b")
	s.fails(exitExists, "fs", "mkdir", "/a/b")
	s.ok("fs", "touch", "/a/f", "/a/g")
	s.ok("fs", "touch", "/a/f")
	s.fails(exitExists, "fs", "mv", "/a/f", "/a/g")
	s.ok("fs", "mv", "-f", "/a/f", "/a/g")
	s.ok("fs", "mv", "/a/g", "/a/b")
	s.ok("fs", "test", "-z", "/a/b/g")
	s.ok("fs", "chmod", "-R", "750", "/a")

	if os.Geteuid() == 0 {
		s.ok("fs", "chown", "daemon:daemon", "/a/b/g")
		s.ok("fs", "chgrp", "daemon", "/a/b")
		s.prints([]string{"daemon"}, "fs", "stat", "/a/b/g")
	} else { // The under store refuses.
		s.fails(exitPermission, "fs", "chown", "daemon:daemon", "/a/b/g")
	}

	s.ok("fs", "pin", "/a/b/g")
	s.prints([]string{"0750", "true"}, "fs", "stat", "/a/b/g")
	s.ok("fs", "unpin", "/a/b/g")
	s.ok("fs", "setfattr", "-n", "user.k", "-v", "v\n", "/a/b/g")
	s.prints([]string{`user.k="v\n"`}, "fs", "getfattr", "/a/b/g")
	s.ok("fs", "setfattr", "-x", "user.k", "/a/b/g")
	s.fails(exitNotFound, "fs", "getfattr", "-n", "user.k", "/a/b/g")
	s.fails(exitWrongState, "fs", "rm", "/a")
	s.fails(exitPermission, "--user", "eve", "fs", "rm", "-r", "/a")
	s.ok("fs", "rm", "-r", "/a")
	s.fails(exitNotFound, "fs", "rm", "/a")
	s.ok("fs", "rm", "-f", "/a")
}

// TestCacheAndMounts checks mount, load, free and persist.
func TestCacheAndMounts(t *testing.T) { testenv.Virtual(t, testCacheAndMounts) }

func testCacheAndMounts(t *testing.T) {
	s := newShell(t)
	dir := localTree(t)
	s.ok("fs", "mount", "--read-only", "/m", "file://"+dir)
	s.prints([]string{"/m", "file://" + dir, "true"}, "fs", "mounts")
	s.prints([]string{"load /m", "4 of 4 files done"}, "fs", "load", "/m")

	// Workers report cached blocks in their next heartbeat.
	s.waits(" PERSISTED 100%", "fs", "ls", "/m/sub/b.bin")
	s.fails(exitPermission, "fs", "touch", "/m/new")
	s.ok("fs", "free", "-r", "/m")
	if got := s.ok("fs", "cat", "/m/a.txt"); got != "xxxxx" {
		t.Errorf("after free: %q", got)
	}

	s.ok("fs", "unmount", "/m")
	s.fails(exitNotFound, "fs", "stat", "/m/a.txt")
	s.ok("fs", "put", "-w", "MUST_CACHE", filepath.Join(dir, "a.txt"), "/p")
	s.ok("fs", "persist", "/p")
	s.prints([]string{" PERSISTED"}, "fs", "ls", "/p")
}

// TestAdmin checks the admin commands on a healthy cluster.
func TestAdmin(t *testing.T) { testenv.Virtual(t, testAdmin) }

func testAdmin(t *testing.T) {
	s := newShell(t)
	s.prints([]string{"leader, serving", "WORKER", "live"}, "admin", "report")
	s.prints([]string{"no problems"}, "admin", "doctor")
	s.prints([]string{"m1", "true"}, "admin", "journal", "quorum")
	s.prints([]string{"checkpoint at index"}, "admin", "journal", "checkpoint")
	var report map[string]any
	if err := json.Unmarshal([]byte(s.ok("--json", "admin", "report")), &report); err != nil {
		t.Error(err)
	}
	s.fails(exitUsage, "admin", "journal", "quorum", "add", "m2")
}
