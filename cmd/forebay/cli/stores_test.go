//go:build e2e

package cli

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// check fails the test if any of errs is not nil.

func check(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// poll waits until done returns true.
func poll(t *testing.T, what string, done func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); !done(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatalf("after a minute, still waiting until %s", what)
		}
	}
}

func (s *shell) doctor() string {
	_, out, _ := forebay(s.t, s.environ, "admin", "doctor")
	return out
}

// mountDirectory creates a local directory with the given files, and mounts it as an under store in
// a new cluster. It returns the mount point (at) and the local directory (dir).
func mountDirectory(t *testing.T, files map[string]string, flags ...string) (s *shell, at, dir string) {
	s, at = newShellWithDir(t)
	at = at + "/m"
	dir = t.TempDir()
	local(t, dir, files)
	s.ok(append([]string{"fs", "mount", at, dir}, flags...)...)
	t.Cleanup(func() { forebay(t, s.environ, "fs", "unmount", "--discard", "--discard-settings", at) })
	return s, at, dir
}

func (s *shell) mountBucket(at, uri string, options map[string]string, flags ...string) {
	for name, value := range options {
		flags = append(flags, "-O", name+"="+value)
	}
	s.ok(append([]string{"fs", "mount", at, uri}, flags...)...)
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s holds %q (%v), want %q", path, got, err, want)
	}
}

func TestStoreSymlinks(t *testing.T) { testenv.Virtual(t, testStoreSymlinks) }

func testStoreSymlinks(t *testing.T) {
	s, at, dir := mountDirectory(t,
		map[string]string{"releases/v1/model": "precious", "job/log": "log", "copy/stale": "x"})
	check(t, os.Symlink("../releases/v1", dir+"/job/current"),
		os.Symlink(dir+"/releases/v1/model", dir+"/job/absolute"),
		os.Symlink("../releases/v1/model", dir+"/job/relative"), os.Symlink("../releases", dir+"/copy/extra"))

	s.play(at, dir, []step{
		{line: "fs ls AT/job", has: "AT/job/current -> ../releases/v1"},
		{line: "fs cat AT/job/relative", out: "precious"},
		{line: "fs cat AT/job/absolute", code: exitNotFound, errs: "not found"},
		{line: "fs put - AT/job/current/added", in: "x"}, {line: "fs cat AT/releases/v1/added", out: "x"},
		{line: "fs chmod -R 700 AT/job"},
		{line: "fs cp -rTf AT/job AT/copy --delete --verify", has: "0 failed"},
		{line: "job submit check AT --watch", has: "0 paths differ"},
		{line: "fs ln -s releases/v1 AT/made"},
		{line: "fs mv AT/made AT/renamed"},
		{line: "fs rm -r AT/job"},
	})

	wantFile(t, dir+"/releases/v1/model", "precious")
	if info, err := os.Stat(dir + "/releases/v1"); err != nil || info.Mode().Perm() == 0o700 {
		t.Errorf("chmod -R went through a link: %v, %v", info, err)
	}

	for name, want := range map[string]string{
		"renamed": "releases/v1", "copy/current": "../releases/v1", "copy/extra": "", "job": "",
	} {
		if got, _ := os.Readlink(filepath.Join(dir, name)); got != want {
			t.Errorf("%s points to %q, want %q", name, got, want)
		}
	}

	check(t, os.Remove(dir+"/renamed"), os.Symlink("elsewhere", dir+"/renamed"))
	s.play(at, dir, []step{{line: "fs ls --sync 0s AT", has: "AT/renamed -> elsewhere"}})
}

// TestUnseenEntriesSurvive checks that no command overwrites a file that another program created in
// the under store after Forebay listed the directory. With --sync never, Forebay cannot know of the
// file, so the under store's create-if-absent operation must prevent the overwrite.
func TestUnseenEntriesSurvive(t *testing.T) { testenv.Virtual(t, testUnseenEntriesSurvive) }

func testUnseenEntriesSurvive(t *testing.T) {
	for sync, lines := range map[string][]string{
		"1m": {
			"fs put - AT/X", "fs put -w ASYNC_THROUGH - AT/X", "fs cp AT/ours AT/X", "fs mv AT/ours AT/X",
			"fs mv AT/cached AT/X",
			"fs ln -s ours AT/X", "fs mkdir AT/X",
		},
		"never": {"fs put - AT/X", "fs put -w THROUGH - AT/X", "fs mv AT/ours AT/X", "fs ln -s ours AT/X"},
	} {
		s, at, dir := mountDirectory(t, map[string]string{"ours": "ours"}, "--sync", sync)
		s.play(at, dir,
			[]step{{line: "fs ls AT", has: "ours"}, {line: "fs put -w MUST_CACHE - AT/cached", in: "cached"}})
		for i, line := range lines {
			name := fmt.Sprint("theirs", i)
			local(t, dir, map[string]string{name: "theirs"})
			s.play(at, dir,
				[]step{{line: strings.ReplaceAll(line, "/X", "/"+name), in: "mine", code: 4, errs: "already exists"}})
			wantFile(t, filepath.Join(dir, name), "theirs")
		}
	}
}

// TestPersistConflict checks that persisting a file does not overwrite one that another program has
// created at the same path.
func TestPersistConflict(t *testing.T) { testenv.Virtual(t, testPersistConflict) }

func testPersistConflict(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newShell(t)
	dir := t.TempDir()
	s.play("/m", dir, []step{
		{line: "fs mount AT LOCAL"},
		{line: "fs put -w MUST_CACHE - AT/f", in: "ours"},
		{line: "fs put -w MUST_CACHE - AT/discarded", in: "ours"},
	})

	local(t, dir, map[string]string{"f": "theirs", "discarded": "theirs"})
	s.play("/m", dir, []step{
		{line: "fs persist AT/f AT/discarded", code: exitUnderStore, errs: "another program created"},
	})
	poll(t, "doctor reports the conflict", func() bool {
		return strings.Count(s.doctor(), "another program created") == 2
	})
	s.play("/m", dir, []step{{line: "fs mv AT/f AT/g"}, {line: "fs rm AT/discarded"}})
	poll(t, "the renamed file is persisted", func() bool { _, err := os.Stat(dir + "/g"); return err == nil })

	for name, want := range map[string]string{"f": "theirs", "discarded": "theirs", "g": "ours"} {
		wantFile(t, filepath.Join(dir, name), want)
	}
}

func TestRecursiveRemovalSparesUnseenEntries(t *testing.T) {
	testenv.Virtual(t, testRecursiveRemovalSparesUnseenEntries)
}

func testRecursiveRemovalSparesUnseenEntries(t *testing.T) {
	s, at, dir := mountDirectory(t, map[string]string{"t/a": "a", "t/sub/b": "b", "unlisted/c": "c", "odd/d": "d"})
	s.ok("fs", "ls", "-R", at+"/t")
	local(t, dir, map[string]string{"t/sub/theirs": "theirs"})
	check(t, syscall.Mkfifo(dir+"/odd/pipe", 0o644))

	s.play(at, dir, []step{
		{line: "fs rm -r AT/t", code: 8, errs: "t/sub/theirs"},
		{line: "fs rm -r AT/t", code: 8, errs: "t/sub/theirs"},
		{line: "fs rm -r -f AT/odd", code: 11, errs: "odd/pipe"},
		{line: "fs ls AT/odd", code: 11, errs: "AT/odd/pipe"},
	})

	wantFile(t, dir+"/t/sub/theirs", "theirs")
	s.play(at, dir, []step{{line: "fs rm -r AT/unlisted"}, {line: "fs rm -r -f AT/t"}})
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("left in the store: %v", left)
	}
}

func TestStorePermissions(t *testing.T) { testenv.Virtual(t, testStorePermissions) }

func testStorePermissions(t *testing.T) {
	testenv.NeedRoot(t)
	s, at, dir := mountDirectory(t,
		map[string]string{"private/deep/f": "secret", "later/f": "open", "home/root/f": "x"}, "--sync", "0s")
	check(t, os.Chmod(dir+"/private", 0o700), os.Chown(dir+"/home", 1234, 1234), os.Mkdir(dir+"/tmp", 0o777),
		os.Chmod(dir+"/tmp", 0o777))

	s.play(at, dir, []step{
		{line: "--user 1234 fs cat AT/private/deep/f", code: 5, errs: "may not search"},
		{line: "--user 1234 fs cat AT/later/f", out: "open"},
		{line: "--user 1234 fs rm -r AT/home/root", code: 5, errs: "may not change entries"},
		{line: "--user 1234 fs mkdir -p --mode 700 AT/home/a/b"},
		{line: "--user 1234 fs put - AT/home/a/b/f", in: "x"},
		{line: "--user 1234 fs chmod 4755 AT/home/a/b/f"},
		// This machine has no user "stranger", so in the under store the file belongs to root.
		{line: "--user stranger fs put - AT/tmp/f", in: "x"},
		{line: "--user stranger fs chmod 4755 AT/tmp/f"},
		{line: "fs ls AT/tmp", has: "stranger"},
	})

	for name, want := range map[string]string{
		"home/a": "1234 755", "home/a/b": "1234 700", "home/a/b/f": "1234 4755", "tmp/f": "0 755",
	} {
		var st syscall.Stat_t
		check(t, syscall.Stat(filepath.Join(dir, name), &st))
		if got := fmt.Sprintf("%d %o", st.Uid, st.Mode&0o7777); got != want {
			t.Errorf("%s has owner and mode %s in the store, want %s", name, got, want)
		}
	}

	check(t, os.Chmod(dir+"/later", 0o700), os.Chmod(dir+"/private", 0o755))
	s.play(at, dir, []step{
		{line: "--user 1234 fs cat AT/later/f", code: 5, errs: "may not search"},
		{line: "--user 1234 fs cat AT/private/deep/f", out: "secret"},
	})
	check(t, os.Chmod(dir, 0o700))
	s.play(at, dir, []step{{line: "--user 1234 fs cat AT/private/deep/f", code: 5, errs: "may not search"}})
}

// TestStickyDirectoryUsesCurrentOwner checks that the sticky bit is enforced against a file's
// current owner in the under store, not the cached owner. Another program replaces a user's file
// with one owned by root, and the user must then be unable to remove or rename it.
func TestStickyDirectoryUsesCurrentOwner(t *testing.T) {
	testenv.Virtual(t, testStickyDirectoryUsesCurrentOwner)
}

func testStickyDirectoryUsesCurrentOwner(t *testing.T) {
	testenv.NeedRoot(t)
	s, at, dir := mountDirectory(t, nil)
	check(t, os.Mkdir(dir+"/tmp", 0o777), os.Chmod(dir+"/tmp", 0o777|os.ModeSticky))

	for _, name := range []string{"removed", "moved", "replaced", "own"} {
		s.play(at, dir, []step{{line: "--user 1234 fs put - AT/tmp/" + name, in: "mine"}})
		if name != "own" {
			check(t, os.Remove(dir+"/tmp/"+name), os.WriteFile(dir+"/tmp/"+name, []byte("root's"), 0o600))
		}
	}

	s.play(at, dir, []step{
		{line: "--user 1234 fs rm AT/tmp/removed", code: 5, errs: "sticky"},
		{line: "--user 1234 fs mv AT/tmp/moved AT/tmp/away", code: 5, errs: "sticky"},
		{line: "--user 1234 fs mv -f AT/tmp/own AT/tmp/replaced", code: 5, errs: "sticky"},
	})

	for _, name := range []string{"removed", "moved", "replaced"} {
		wantFile(t, dir+"/tmp/"+name, "root's")
	}

	s.play(at, dir, []step{{line: "--user 1234 fs mkdir AT/tmp/d"}})
	check(t, os.Remove(dir+"/tmp/d"), os.Mkdir(dir+"/tmp/d", 0o755))
	s.play(at, dir,
		[]step{{line: "--user 1234 fs put - AT/tmp/d/planted", in: "x", code: 5, errs: "permission denied"}})
}

func TestReplacedDirectoryStore(t *testing.T) { testenv.Virtual(t, testReplacedDirectoryStore) }

func testReplacedDirectoryStore(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newShell(t)
	dir := filepath.Join(t.TempDir(), "share")
	local(t, dir, map[string]string{"f": "cached"})
	s.play("/m", dir, []step{
		{line: "fs mount --sync 0s AT LOCAL"}, {line: "fs ls AT", has: "AT/f"}, {line: "fs cat AT/f", out: "cached"},
	})
	check(t, os.Rename(dir, dir+".away"), os.Mkdir(dir, 0o755))

	s.play("/m", dir, []step{
		{line: "fs put -f - AT/f", in: "x", code: 10, errs: "not the directory that was mounted"},
		{line: "fs ls AT", has: "AT/f"},
		{line: "fs cat AT/f", out: "cached"},
		{line: "admin doctor", code: 1, has: "--accept-store"},
	})

	// Remove fails if Forebay wrote anything into the substitute directory.
	check(t, os.Remove(dir), os.Rename(dir+".away", dir))
	s.play("/m", dir, []step{{line: "fs put - AT/g", in: "g"}, {line: "admin doctor", has: "no problems"}})

	check(t, os.Rename(dir, dir+".old"), os.Mkdir(dir, 0o755))
	s.ok("fs", "mount", "update", "--accept-store", "/m")
	poll(t, "the workers have accepted the new store", func() bool {
		return strings.Contains(s.doctor(), "no problems")
	})
	s.play("/m", dir, []step{{line: "fs put - AT/h", in: "h"}, {line: "fs test AT/f", code: 1}})
	wantFile(t, dir+"/h", "h")
}

// TestAwkwardKeys uses a bucket with unusual keys, some of which are not valid paths. Commands must
// either process each key or name it in an error, and must then exit with a nonzero code.
func TestAwkwardKeys(t *testing.T) { testenv.Virtual(t, testAwkwardKeys) }

func testAwkwardKeys(t *testing.T) {
	long := strings.Repeat("n", 200)
	reachable := []string{
		"plain", "sp ace", "trailing ", "per%20cent", "plus+", "q?x=1", "hash#", `back\slash`,
		"new\nline", "日本語", "...",
		"tbl/part-0", "-", "a&b<c>", strings.Repeat(long+"/", 5) + strings.Repeat("k", 19),
	}

	unmappable := []string{
		"a//b", "a//c/d", "/lead", "//lead2", "./dot", "x/./y", "../up", "x/../z", long + long, long + long + "d/below",
		"tbl", "marker/", ".forebay-tmp-theirs", "nul\x00",
	}
	for i := range 10 {
		unmappable = append(unmappable, fmt.Sprint("many//", i))
	}

	server := s3fake.Start(t)
	for _, key := range append(reachable, unmappable...) {
		server.Put(key, key)
	}

	s := newShell(t)
	target := t.TempDir()
	s.mountBucket("/b", "s3://bucket", server.Options())

	for line, want := range map[string]int{
		"fs ls -R /b": 11, "fs load /b": 11, "fs load --metadata-only /b": 11, "fs du /b": 11,
		"fs get -r /b " + t.TempDir(): 11,
		"job submit check /b --watch": 1, "fs migrate --verify /b " + target: 11,
	} {
		out, errs := s.fails(want, strings.Fields(line)...)
		wantNamed(t, line, out+errs, unmappable)
		if strings.Contains(out, "1754") {
			t.Errorf("%s: a directory is dated 1754:\n%s", line, out)
		}
	}

	wantNamed(t, "doctor", s.doctor(), unmappable)
	_, warnings := s.fails(exitOK, "fs", "migrate", "--verify", "--skip-unmappable", "/b", target)
	wantNamed(t, "migrate --skip-unmappable", warnings, unmappable)

	for _, key := range reachable {
		wantFile(t, filepath.Join(target, key), key)
	}
}

func wantNamed(t *testing.T, command, output string, keys []string) {
	t.Helper()
	for _, key := range keys {
		if quoted := fmt.Sprintf("%q", "/b/"+key); !strings.Contains(output, quoted[:min(len(quoted), 200)]) {
			t.Errorf("%s does not name %q", command, key)
		}
	}
}

// TestDirectoryRenameSurvivesRestart makes a directory rename in a bucket fail halfway, and
// restarts the cluster. The master must then finish the rename, although the client that requested
// it is gone.
func TestDirectoryRenameSurvivesRestart(t *testing.T) {
	testenv.Virtual(t, testDirectoryRenameSurvivesRestart)
}

func testDirectoryRenameSurvivesRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	server := s3fake.Start(t)
	state := t.TempDir()

	for i := range 100 {
		server.Put(fmt.Sprintf("from/%02d", i), fmt.Sprint(i))
	}

	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, "/50") {
			return &s3fake.Failure{Status: http.StatusServiceUnavailable}
		}
		return nil
	})

	s, cluster := startShell(t, state)
	s.mountBucket("/b", "s3://bucket", server.Options())
	s.ok("fs", "ls", "/b/from")
	s.fails(exitUnavailable, "--timeout", "2s", "fs", "mv", "/b/from", "/b/to")
	poll(t, "doctor reports the rename", func() bool { return strings.Contains(s.doctor(), "/b/from to /b/to") })
	check(t, cluster.Stop(t.Context()))

	server.Fail(nil)
	s, _ = startShell(t, state)
	poll(t, "the rename has finished", func() bool { return !strings.Contains(s.doctor(), "rename") })
	s.play("/b", "", []step{{line: "fs test AT/from", code: 1}, {line: "fs cat AT/to/50", out: "50"}})
	if keys := server.Keys(); len(keys) != 101 || keys[0] != "to/" {
		t.Errorf("the bucket has %v", keys)
	}
}

func TestHungStore(t *testing.T) { testenv.Virtual(t, testHungStore) }

func testHungStore(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	server := s3fake.Start(t)
	server.Put("dir/f", "cached")
	s := newShell(t)
	s.mountBucket("/b", "s3://bucket", server.Options(), "--sync", "1ms")
	s.play("/b", "", []step{{line: "fs ls AT/dir", has: "AT/dir/f"}, {line: "fs cat AT/dir/f", out: "cached"}})
	answers := make(chan struct{})
	server.Fail(func(*http.Request) *s3fake.Failure {
		<-answers
		return nil
	})

	time.Sleep(time.Second) // A sync is due.
	s.play("/b", "", []step{
		{line: "fs cat AT/dir/f", out: "cached"},
		{line: "fs ls AT/dir", has: "AT/dir/f"},
		{line: "fs put -w ASYNC_THROUGH - AT/dir/g", in: "g"},
		{line: "admin doctor", code: 1, has: "does not respond"},
	})

	close(answers)
	server.Put("dir/f", "changed")
	poll(t, "the change is visible", func() bool { return s.ok("fs", "cat", "/b/dir/f") == "changed" })
}

// TestStoredCredentialsStay checks that no update sends stored credentials anywhere else.
func TestStoredCredentialsStay(t *testing.T) { testenv.Virtual(t, testStoredCredentialsStay) }

func testStoredCredentialsStay(t *testing.T) {
	server, other := s3fake.Start(t), s3fake.Start(t)
	var requests atomic.Int64
	other.Fail(func(*http.Request) *s3fake.Failure {
		requests.Add(1)
		return nil
	})

	s := newShell(t)
	s.mountBucket("/b", "s3://bucket", server.Options(), "-O", "session_token=stored")

	const update = "fs mount update AT --accept-store "
	const keys = " -O access_key=key -O secret_key=secret"
	s.play("/b", "", []step{
		{line: update + "-O endpoint=" + other.URL, code: 5, errs: "access_key, secret_key, session_token"},
		{line: update + "-O endpoint=" + other.URL + keys, code: 5, errs: "unset session_token"},
		{line: update + "-O role_arn=r -O sts_endpoint=" + other.URL, code: 5, errs: "stored credentials"},
		{line: update + "-O region=elsewhere", code: 5, errs: "stored credentials"},
		{line: update + "-O insecure=true", code: 5, errs: "stored credentials"},
		{line: update + "--unset endpoint", code: 5, errs: "stored credentials"},
		{line: update + "-O max_requests=100 --unset part_size"},
	})

	if n := requests.Load(); n > 0 {
		t.Errorf("the other server got %d requests", n)
	}

	s.ok(strings.Fields("fs mount update /b --accept-store --unset session_token -O endpoint=" + other.URL + keys)...)
}

// TestPrivateMount checks that a bucket with credentials is closed to other users until it is given
// modes, and that this opens even what has been loaded.
func TestPrivateMount(t *testing.T) { testenv.Virtual(t, testPrivateMount) }

func testPrivateMount(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("d/f", "f")
	s := newShell(t)

	mount := "fs mount AT s3://bucket -O path_style=true -O endpoint=" + server.URL
	const keys = " -O access_key=key -O secret_key=secret"
	readable := step{line: "--user ann fs cat AT/d/f", out: "f"}
	denied := step{line: readable.line, code: 5, errs: "private until it is given modes"}

	for i, open := range []string{"fs chmod 755 AT", "fs chown ann AT", "fs mount update AT -O dir_mode=755"} {
		s.play(fmt.Sprint("/b", i), "", []step{
			{line: mount + keys, errs: "forebay fs chmod 755 AT"},
			{line: "fs cat AT/d/f", out: "f"},
			denied,
			{line: "--user ann fs ls AT", code: 5, errs: denied.errs},
			{line: open},
			readable,
		})
	}

	s.play("/narrow", "", []step{
		{line: mount + keys, errs: "private"},
		{line: "fs cat AT/d/f", out: "f"},
		{line: "fs mount update AT -O file_mode=600"},
		{line: readable.line, code: 5, errs: "may not search"},
	})
	s.play("/prepared", "", []step{{line: "fs mkdir --mode 777 AT"}, {line: mount + keys, errs: "private"}, denied})
	s.play("/public", "", []step{{line: mount + " -O anonymous=true"}, readable})
	s.ok(strings.Fields("fs mount update /public --unset anonymous" + keys)...)
	s.play("/public", "", []step{denied})

	s.mountBucket("/modes", "s3://bucket", server.Options(), "-O", "dir_mode=755")
	s.play("/modes", "", []step{readable})

	// A migration keeps the permissions, whether the new store has credentials or not.
	anonymous := " s3://bucket/new -O anonymous=true -O path_style=true -O endpoint=" + s3fake.Start(t).URL
	s.ok(strings.Fields("fs migrate /prepared" + anonymous)...)
	s.play("/prepared", "", []step{{line: readable.line, code: 5, errs: "may not search"}})

	withKeys := " s3://bucket/new -O path_style=true -O endpoint=" + s3fake.Start(t).URL + keys
	s.ok(strings.Fields("fs migrate /modes" + withKeys)...)
	s.play("/modes", "", []step{readable})
}

func TestMountUpdate(t *testing.T) { testenv.Virtual(t, testMountUpdate) }

func testMountUpdate(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("f", "f")
	var accepted atomic.Value
	accepted.Store("key")

	server.Fail(func(r *http.Request) *s3fake.Failure {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential="+accepted.Load().(string)+"/") {
			return &s3fake.Failure{Status: http.StatusForbidden, Code: "InvalidAccessKeyId"}
		}
		return nil
	})

	s := newShell(t)
	s.mountBucket("/b", "s3://bucket", server.Options())
	s.play("/b", "", []step{{line: "fs mounts", has: "auto"}, {line: "fs cat AT/f", out: "f"}})
	id := s.object("fs", "stat", "/b/f")["id"]
	accepted.Store("rotated")

	s.play("/b", "", []step{
		{line: "admin doctor", code: 1, has: "access_key"},
		{line: "fs mount update AT", code: exitUsage, errs: "at least one setting"},
		{line: "fs mount update -O access_key=typo AT", code: 5, errs: "the mount is unchanged"},
		{line: "fs mount update -O acess_key=rotated AT", code: 5, errs: "the option acess_key"},
		{line: "fs mount update -O secret_kee=rotated AT", code: exitUsage, errs: "no such option"},
		{line: "fs mount update -O endpoint=http://localhost:1 AT", code: exitUsage, errs: "--accept-store"},
		{line: "fs mount update --sync -5s AT", code: exitUsage, errs: "want auto, a duration"},
		{line: "--user ann fs mount update --sync 1s AT", code: 5, errs: "superuser"},
		{line: "fs mount update -O access_key=rotated --sync never AT"},
		{line: "fs mounts", has: "never"},
	})

	poll(t, "the workers use the new key", func() bool { return strings.Contains(s.doctor(), "no problems") })
	s.play("/b", "", []step{{line: "fs put - AT/g", in: "g"}})
	if now := s.object("fs", "stat", "/b/f")["id"]; now != id {
		t.Errorf("the file's ID changed from %v to %v", id, now)
	}
}

func TestListFileOnSyncingMount(t *testing.T) { testenv.Virtual(t, testListFileOnSyncingMount) }

func testListFileOnSyncingMount(t *testing.T) {
	s, at, dir := mountDirectory(t, map[string]string{"f": "x"}, "--sync", "0s")
	s.play(at, dir, []step{{line: "fs ls AT/f", has: "AT/f"}})
}

// TestUnwritableStoreRoot checks that overwrites and asynchronous writes work in a subdirectory of
// an under store whose top directory is not writable.
func TestUnwritableStoreRoot(t *testing.T) { testenv.Virtual(t, testUnwritableStoreRoot) }

func testUnwritableStoreRoot(t *testing.T) {
	s, at, dir := mountDirectory(t, map[string]string{"team/f": "old"})
	root, err := os.Open(dir)
	check(t, err)
	defer func() { _ = root.Close() }()

	const immutable = 0x10 // FS_IMMUTABLE_FL, which prevents writes even by root
	flags, err := unix.IoctlGetUint32(int(root.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil || unix.IoctlSetPointerInt(int(root.Fd()), unix.FS_IOC_SETFLAGS, int(flags|immutable)) != nil {
		testenv.Missing(t, "cannot make a directory immutable here")
	}
	defer func() { _ = unix.IoctlSetPointerInt(int(root.Fd()), unix.FS_IOC_SETFLAGS, int(flags)) }()

	s.play(at, dir,
		[]step{{line: "fs put -f - AT/team/f", in: "new"}, {line: "fs put -w ASYNC_THROUGH - AT/team/g", in: "g"}})
	wantFile(t, dir+"/team/f", "new")
	poll(t, "the file is persisted", func() bool { _, err := os.Stat(dir + "/team/g"); return err == nil })
}

// TestDelayedOverwriteSparesLaterWrite overwrites files in the cache only, after which another
// program changes the same files in the under store. Persisting, renaming or removing the cached
// files must not destroy those later changes.
func TestDelayedOverwriteSparesLaterWrite(t *testing.T) {
	testenv.Virtual(t, testDelayedOverwriteSparesLaterWrite)
}

func testDelayedOverwriteSparesLaterWrite(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	local(t, dir, map[string]string{"persisted": "old", "moved": "old", "removed": "old", "earlier": "old"})
	s.play("/m", dir, []step{{line: "fs mount AT LOCAL"}, {line: "fs cat AT/earlier", out: "old"}})
	local(t, dir, map[string]string{"earlier": "written before the overwrite"})

	for _, name := range []string{"persisted", "moved", "removed", "earlier"} {
		s.play("/m", dir, []step{{line: "fs put -f -w MUST_CACHE - AT/" + name, in: "ours"}})
	}

	local(t, dir, map[string]string{"persisted": "theirs", "moved": "theirs", "removed": "theirs"})
	s.play("/m", dir, []step{
		{line: "fs unmount AT", code: exitcode.Of(dfs.Errorf(dfs.Conflict, "", "", "any")), errs: "--discard"},
		{line: "fs mv AT/moved AT/away"},
		{line: "fs rm AT/removed"},
	})

	s.fails(exitUnderStore, "fs", "persist", "/m/persisted", "/m/earlier")
	poll(t, "doctor reports the conflict", func() bool {
		return strings.Contains(s.doctor(), "another program created")
	})
	poll(t, "the overwrite is persisted", func() bool {
		got, _ := os.ReadFile(dir + "/earlier")
		return string(got) == "ours"
	})

	for _, name := range []string{"persisted", "moved", "removed"} {
		wantFile(t, filepath.Join(dir, name), "theirs")
	}
}

// TestOverwriteRechecksPermissions checks that permissions are checked again when an overwrite is
// closed. While a user is overwriting a file, another program replaces it with a file owned by
// root, so Close must fail.
func TestOverwriteRechecksPermissions(t *testing.T) {
	testenv.Virtual(t, testOverwriteRechecksPermissions)
}

func testOverwriteRechecksPermissions(t *testing.T) {
	testenv.NeedRoot(t)
	s, at, dir := mountDirectory(t, map[string]string{"f": "mine"})
	check(t, os.Chmod(dir, 0o755), os.Chown(dir+"/f", 1234, 1234))
	id := s.object("fs", "stat", at+"/f")["id"]
	w, err := s.client().As(dfs.Identity{User: "1234"}).Create(t.Context(), at+"/f", client.WithOverwrite(),
		client.WithWriteType(dfs.WriteThrough))
	check(t, err)
	_, err = w.Write([]byte("planted"))
	check(t, err, os.Remove(dir+"/f"), os.WriteFile(dir+"/f", []byte("root's"), 0o644))
	if err := w.Close(); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("close: %v, want PermissionDenied", err)
	}

	wantFile(t, dir+"/f", "root's")
	poll(t, "root's file is another inode", func() bool {
		s.ok("fs", "ls", "--sync", "0s", at)
		return s.object("fs", "stat", at+"/f")["id"] != id
	})
}

// TestCopiesDropSetID checks that a copy made by root loses the setuid and setgid bits if the
// original's owner does not exist on this machine. The copy belongs to root in the under store, so
// it would otherwise be setuid root.
func TestCopiesDropSetID(t *testing.T) { testenv.Virtual(t, testCopiesDropSetID) }

func testCopiesDropSetID(t *testing.T) {
	testenv.NeedRoot(t)
	s, at, dir := mountDirectory(t, nil)
	check(t, os.Chmod(dir, 0o777))

	s.play(at, dir, []step{
		{line: "--user stranger fs put - AT/f", in: "x"},
		{line: "--user stranger fs chmod 6755 AT/f"},
		{line: "fs cp AT/f AT/by-cp"},
	})

	forebay(t, s.environ, "fs", "cp", "--verify", at+"/f", at+"/by-job")
	for _, name := range []string{"by-cp", "by-job"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode() != 0o755 {
			t.Errorf("%s in the store: %v, %v; want mode 0755", name, info, err)
		}
	}
}

// TestRecreatedDirectoryIsListed checks listings after another program removes and recreates a
// directory that holds an unpersisted file.
func TestRecreatedDirectoryIsListed(t *testing.T) {
	testenv.Virtual(t, testRecreatedDirectoryIsListed)
}

func testRecreatedDirectoryIsListed(t *testing.T) {
	s, at, dir := mountDirectory(t, map[string]string{"d/old": "x"})
	s.play(at, dir, []step{{line: "fs put -w MUST_CACHE - AT/d/ours", in: "x"}})
	check(t, os.RemoveAll(dir+"/d"))
	s.ok("fs", "ls", "-R", "--sync", "0s", at)
	local(t, dir, map[string]string{"d/new": "x"})
	s.play(at, dir, []step{{line: "fs ls --sync 0s AT/d", has: "AT/d/new"}})
}

// TestRenameOntoItselfThroughAnotherMount renames a file onto itself, using two under-store mounts
// that expose the same directory. The error must not be CrossMount (EXDEV), because mv(1) would
// then fall back to copying and deleting, which would destroy the file.
func TestRenameOntoItselfThroughAnotherMount(t *testing.T) {
	testenv.Virtual(t, testRenameOntoItselfThroughAnotherMount)
}

func testRenameOntoItselfThroughAnotherMount(t *testing.T) {
	s, at, dir := mountDirectory(t, map[string]string{"d/f": "x"})
	s.ok("fs", "mount", at+"2", dir+"/d")
	defer s.ok("fs", "unmount", at+"2")
	s.play(at, dir, []step{{line: "fs mv -f AT2/f AT/d/f", code: exitUsage, errs: "overlaps the source"}})
}

// TestListFileThatBecameDirectory checks that the first listing after another program has replaced
// a file with a directory shows the directory's entries.
func TestListFileThatBecameDirectory(t *testing.T) {
	testenv.Virtual(t, testListFileThatBecameDirectory)
}

func testListFileThatBecameDirectory(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	for _, sync := range []string{"0s", "1ns"} {
		name := "k" + sync
		local(t, dir, map[string]string{name: "a file"})
		s.play("/"+sync, dir, []step{{line: "fs mount --sync " + sync + " AT LOCAL"}, {line: "fs ls AT", has: name}})
		check(t, os.Remove(dir+"/"+name))
		local(t, dir, map[string]string{name + "/child": "z"})
		s.play("/"+sync, dir, []step{{line: "fs ls AT/" + name, has: "child"}, {line: "fs unmount AT"}})
	}
}
