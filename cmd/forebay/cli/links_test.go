//go:build e2e

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// client returns a client of the test cluster that acts as root. The client is closed when the test
// ends.
func (s *shell) client() *client.Client {
	s.t.Helper()
	masters := ""
	for _, e := range s.environ {
		if value, ok := strings.CutPrefix(e, "FOREBAY_MASTERS="); ok {
			masters = value
		}
	}

	c, err := hostclient.On(host.NewReal(), client.Config{
		Masters: []string{masters}, Identity: dfs.Identity{User: "root"},
		Timeout: 20 * time.Second,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// link creates a symbolic link through the client.
func (s *shell) link(to, at string) {
	s.t.Helper()
	if err := s.client().Symlink(s.t.Context(), to, at); err != nil {
		s.t.Fatal(err)
	}
}

// TestLinks checks that ls shows symbolic links, and that cp and get copy them as links.
func TestLinks(t *testing.T) { testenv.Virtual(t, testLinks) }

func testLinks(t *testing.T) {
	s, dir := newShellWithDir(t)
	local := t.TempDir()
	s.play(dir, local, []step{
		{line: "fs mkdir AT/d"}, {line: "fs put - AT/d/file", in: "content"}, {line: "fs put - AT/other", in: "x"},
	})
	s.link("file", dir+"/d/link")

	s.play(dir, local, []step{
		{line: "fs ls AT/d", has: dir + "/d/link -> file\n"}, {line: "fs ls AT/d", has: "lrwxrwxrwx"},
		{line: "fs stat --json AT/d/link", has: `"type": "symlink"`},
		{line: "fs stat --json AT/d/link", has: `"target": "file"`},
		{line: "fs cp -r AT/d AT/e"}, {line: "fs ls AT/e", has: dir + "/e/link -> file\n"},
		{line: "fs cp AT/d/link AT/other", code: exitExists, errs: "other"},
		{line: "fs cp -f AT/d/link AT/other"}, {line: "fs ls -d AT/other", has: dir + "/other -> file\n"},
		{line: "fs get -r AT/d LOCAL/out"}, {line: "fs get AT/d/link LOCAL/out", code: exitExists, errs: "link"},
		{line: "fs get -f AT/d/link LOCAL/out"},
	})

	if to, err := os.Readlink(local + "/out/link"); err != nil || to != "file" {
		t.Errorf("the copy points to %q: %v", to, err)
	}
	if got, err := os.ReadFile(local + "/out/link"); err != nil || string(got) != "content" {
		t.Errorf("through the copy: %q, %v", got, err)
	}
	if left, _ := filepath.Glob(local + "/out/.forebay-*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// TestLinksToDirectories checks the commands on paths that lead through a symbolic link.
func TestLinksToDirectories(t *testing.T) { testenv.Virtual(t, testLinksToDirectories) }

func testLinksToDirectories(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, t.TempDir(), []step{
		{line: "fs mkdir AT/v1 AT/v2"}, {line: "fs ln -s v1 AT/latest"}, {line: "fs test -d AT/latest"},
		{line: "fs mkdir -p AT/latest AT/latest/d"}, {line: "fs put - AT/latest/d/f", in: "one"},
		{line: "fs cat AT/latest/d/f", out: "one"},
		{line: "fs ls AT/latest", has: dir + "/v1/d\n"}, {line: "fs ls -R AT/latest", has: dir + "/v1/d/f\n"},
		{line: "fs du --json AT/latest", has: `"bytes":3`},
		{line: "fs load AT/latest"}, {line: "fs persist --status AT/latest/d"},
		{line: "fs pin AT/latest"}, {line: "fs stat --json AT/v1/d/f", has: `"pinned": true`},
		{line: "fs get -r AT/latest/ LOCAL/out"}, {line: "fs put -r LOCAL/out AT/latest"},
		{line: "fs cat AT/v1/out/d/f", out: "one"},
		{line: "fs cp -r AT/v1 AT/latest/d", code: exitUsage, errs: "inside the source"},
		{line: "fs cp -r AT/latest/d AT/v2"},

		// A link in an existing tree does not redirect a copy.
		{line: "fs mkdir AT/out"}, {line: "fs ln -s ../v2 AT/out/d"},
		{line: "fs put -r LOCAL/out AT", code: exitExists, errs: "out/d"},
		{line: "fs cp -r AT/v1/out AT", code: exitWrongState, errs: "out/d"},

		{line: "fs ln -s v2 AT/next"}, {line: "fs mv -f AT/next AT/latest"},
		{line: "fs mv AT/latest/d/f AT/latest"}, {line: "fs rm -r AT/latest/"}, {line: "fs cat AT/v2/f", out: "one"},
	})
}

// TestLinksDestroyNothing checks copies and moves whose source and target are joined by a link.
func TestLinksDestroyNothing(t *testing.T) { testenv.Virtual(t, testLinksDestroyNothing) }

func testLinksDestroyNothing(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, "", []step{
		{line: "fs mkdir -p AT/a/d AT/b/d AT/c"}, {line: "fs put - AT/a/d/f", in: "data"},
		{line: "fs ln -s AT/a/d/f AT/b/d/f"}, {line: "fs ln -s AT/a/d AT/c/d"},
		{line: "fs cp -f AT/b/d/f AT/a/d/f", code: exitUsage, errs: "would replace"},
		{line: "fs cp -r -f AT/b/d AT/a", code: exitUsage, errs: "would replace"},
		{line: "fs mv -f AT/b/d/f AT/c/d/f", code: exitUsage, errs: "would replace"},
		{line: "fs mv -Tf --background AT/b AT/a", out: "3\n"},
		{line: "job watch 3", code: exitError, has: "would replace"},
		{line: "fs mv -Tf --background AT/a AT/c", out: "4\n"},
		{line: "job watch 4", code: exitError, has: "/d"},
		{line: "fs cat AT/a/d/f", out: "data"},
	})
}

// TestPlantedLinks checks the commands that resolve a path first and then change the real path.
func TestPlantedLinks(t *testing.T) { testenv.Virtual(t, testPlantedLinks) }

func testPlantedLinks(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, t.TempDir(), []step{
		{line: "fs mkdir AT/secret AT/d"}, {line: "fs ln -s secret AT/x"}, {line: "fs chown -R daemon AT/x"},
		{line: "fs getfacl AT/x", has: "secret"},
		{line: "fs setfacl --modify u:daemon:rwx AT/x", code: exitPermission, errs: "does not own"},
		{line: "fs chmod -R --background 777 AT/x", code: exitPermission, errs: "does not own"},
		{line: "fs cp -r AT/d AT/x", code: exitPermission, errs: "does not own"},
		{line: "fs put -r LOCAL AT/x", code: exitPermission, errs: "does not own"},
	})
}

// TestLn checks that ln creates symbolic links, and refuses hard links.
func TestLn(t *testing.T) { testenv.Virtual(t, testLn) }

func testLn(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, "", []step{
		{line: "fs put - AT/h", in: "another"},
		{line: "fs ln AT/h AT/s", code: exitUsage, errs: "hard links are not supported"},
		{line: "fs ln -s AT/h", code: exitUsage, errs: "arg"},

		{line: "fs ln -s h AT/s"}, {line: "fs ls -d AT/s", has: dir + "/s -> h\n"},
		{line: "fs cat AT/s", out: "another"},
		{line: "fs ln -s AT/none AT/dangling"}, {line: "fs cat AT/dangling", code: exitNotFound, errs: "none"},
		{line: "fs ln -s h AT/s", code: exitExists, errs: "s"},
		{line: "fs ln -s h relative", code: exitUsage, errs: "relative"},
	})
}

// TestGetDoesNotFollowLinks runs "fs get" to create a local symbolic link. It checks that this link
// cannot redirect the files of a later "fs get" to a place outside the destination directory.
func TestGetDoesNotFollowLinks(t *testing.T) { testenv.Virtual(t, testGetDoesNotFollowLinks) }

func testGetDoesNotFollowLinks(t *testing.T) {
	s, dir := newShellWithDir(t)
	local, outside := t.TempDir(), t.TempDir()
	s.play(dir, local, []step{{line: "fs mkdir -p AT/a/d AT/b/d/x"}, {line: "fs put - AT/b/d/x/planted", in: "x"}})
	s.link(outside, dir+"/a/d/x")

	s.play(dir, local,
		[]step{
			{line: "fs get -r AT/a/d LOCAL"},
			{line: "fs get -r AT/b/d LOCAL", code: exitWrongState, errs: "it is a symbolic link"},
		})

	s.link(outside, dir+"/a/data") // Repeat the attack with a link that is itself the argument of get.
	s.play(dir, local,
		[]step{
			{line: "fs mkdir AT/b/data"}, {line: "fs put - AT/b/data/planted", in: "x"},
			{line: "fs get -r AT/a/data LOCAL"},
			{line: "fs get -r AT/b/data LOCAL", code: exitWrongState, errs: "it is a symbolic link"},
		})

	if planted, err := os.ReadDir(outside); err != nil || len(planted) > 0 {
		t.Errorf("written outside the target: %v: %v", planted, err)
	}
}

// TestSpecialFilesAreNotCopied checks that commands and jobs refuse to copy a FIFO instead of
// turning it into an empty regular file.
func TestSpecialFilesAreNotCopied(t *testing.T) { testenv.Virtual(t, testSpecialFilesAreNotCopied) }

func testSpecialFilesAreNotCopied(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.ok("fs", "mkdir", dir+"/d")
	if err := fuseclient.For(s.client()).Special(t.Context(), dfs.Path(dir+"/d/pipe"), "fifo"); err != nil {
		t.Fatal(err)
	}

	s.play(dir, t.TempDir(), []step{
		{line: "fs ls AT/d", has: "prw"},
		{line: "fs cp -r AT/d AT/e", code: exitUnsupported, errs: "special file"},
		{line: "fs get -r AT/d LOCAL/out", code: exitUnsupported, errs: "special file"},
		{line: "fs stat AT/f/pipe", code: exitNotFound, errs: "pipe"},
	})
}
