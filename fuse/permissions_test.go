//go:build e2e

package fuse

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestPermissionsFollowPOSIX checks that a file's permissions are enforced at open and not on later
// I/O, and that search permission is needed only on the directories that the caller's path
// traverses.
func TestPermissionsFollowPOSIX(t *testing.T) {
	testenv.NeedRoot(t)
	c, _ := clusterOf(t, 1, 2)
	point := mount(t, c[0], Options{AllowOther: true})
	ok(t, os.Chmod(filepath.Dir(point), 0o755), os.Chmod(point, 0o755), os.Mkdir(point+"/team", 0o700))

	for _, dir := range []string{"/home", "/team/vol"} {
		ok(t, os.Mkdir(point+dir, 0o755), os.Chown(point+dir, overflowID, overflowID))
	}

	bound := t.TempDir()
	ok(t, unix.Mount(point+"/team/vol", bound, "", unix.MS_BIND, ""))
	defer unix.Unmount(bound, unix.MNT_DETACH)

	rooted := mount(t, c[1], Options{AllowOther: true, Root: "/team/vol"})
	const work = "mkdir -p d && echo x > d/f && echo y >> d/f && mv d/f g && ls && cat g && rm -r d g"
	for _, c := range []struct{ dir, line, want string }{
		{bound, work, "d\ng\nx\ny"},
		{rooted, work, "d\ng\nx\ny"},
		{point + "/home", "mkdir -p p/q && cd p/q && chmod 0 .. && " + work, "d\ng\nx\ny"},
		{point + "/home",
			"echo one > f && exec 3<f 4>>f && chmod 0 f && echo two >&4 && exec 4>&- && cat <&3", "one\ntwo"},
		{point + "/home", "echo x > r && chmod 444 r && touch -d @86400 r && stat -c %Y r", "86400"},
		{point + "/home", "umask 777 && echo x > born && stat -c '%a %s' born", "0 2"},
	} {
		if got, err := runUnprivileged(t, c.dir, c.line); err != nil || got != c.want {
			t.Errorf("%s: %q, %v; want %q", c.line, got, err, c.want)
		}
	}

	writeFile(t, point+"/team/vol/secret", "x")
	writeFile(t, point+"/home/shared", "x")
	ok(t, os.Chmod(point+"/home/shared", 0o666))
	if got, err := runUnprivileged(t, point, "cat home/shared"); err != nil {
		t.Fatal(got, err)
	}

	ok(t, c[1].SetAttr(t.Context(), "/home/shared", client.Attributes{Mode: new(uint32(0o600))}))
	for _, line := range []string{
		"echo y >> home/shared", "cat home/shared", "cat team/vol/secret", "ls team/vol", "cat home/f",
		"echo y >> home/r",
	} {
		if got, err := runUnprivileged(t, point, line); err == nil {
			t.Errorf("%s is allowed: %q", line, got)
		}
	}
}

// TestDirectoryTimes checks that adding, removing or renaming an entry updates the directory's
// mtime and ctime. The same mount must see the new times at once, and another mount eventually.
func TestDirectoryTimes(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	a, b := mount(t, c[0], Options{})+"/d", mount(t, c[1], Options{ttl: 10 * time.Millisecond})+"/d"

	times := func(path string) [2]int64 {
		var s unix.Stat_t
		ok(t, unix.Stat(path, &s))
		return [2]int64{s.Mtim.Nano(), s.Ctim.Nano()}
	}

	ok(t, os.Mkdir(a, 0o755))
	old := time.Unix(1000, 0)
	for i, change := range []func() error{
		func() error { return os.WriteFile(a+"/f", nil, 0o644) },
		func() error { return os.WriteFile(a+"/g", nil, 0o644) },
		func() error { return os.Rename(a+"/g", a+"/h") },
		func() error { return os.Chtimes(a, old, old) },
		func() error { return os.Symlink("f", a+"/l") },
		func() error { return os.Mkdir(a+"/sub", 0o755) },
		func() error { return os.Rename(a+"/l", a+"/sub/l") },
		func() error { return os.Remove(a + "/h") },
	} {
		before := times(a)
		ok(t, change())
		after := times(a)
		if after[0] == before[0] || after[1] <= before[1] {
			t.Errorf("change %d took the times from %v to %v", i, before, after)
		}

		for deadline := time.Now().Add(10 * time.Second); times(b) != after; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("after change %d the other mount shows %v, not %v", i, times(b), after)
			}
		}
	}

	before := times(a)
	writeFile(t, a+"/f", "content")
	if s, err := c[1].Stat(t.Context(), "/d", client.WithSyncInterval(-1)); err != nil ||
		s.ModTime.UnixNano() != before[0] {
		t.Errorf("writing to a file changed its directory: %+v, %v", s, err)
	}
}

// TestTimesAreClamped checks that times after 2262 or before 1677 are clamped and that the epoch is
// preserved, with or without unflushed data.
func TestTimesAreClamped(t *testing.T) {
	c := cluster(t)
	path := mount(t, c, Options{}) + "/f"
	for seconds, want := range map[int64]time.Time{
		0: time.Unix(0, 0), 1 << 36: dfs.MaxTime, -1 << 36: dfs.MinTime, math.MaxInt64: dfs.MaxTime,
	} {
		for _, dirty := range []bool{false, true} {
			f, err := os.Create(path)
			ok(t, err)
			if _, err = f.WriteString("x"); !dirty {
				err = errors.Join(err, f.Sync())
			}

			ok(t, err, unix.UtimesNano(path, []unix.Timespec{{Sec: seconds}, {Sec: seconds}}), f.Close())
			// The disk of the under store may have a narrower range.
			s, err := c.Stat(t.Context(), "/f", client.WithSyncInterval(dfs.SyncNever))
			if err != nil || !s.ModTime.Equal(want) {
				t.Errorf("%d seconds, dirty %t: %+v, %v", seconds, dirty, s, err)
			}
		}
	}
}

// runUnprivileged runs a shell command as the unprivileged user with ID overflowID.
func runUnprivileged(t *testing.T, dir, line string) (string, error) {
	t.Helper()
	cmd := shellIn(t.Context(), dir, line)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: overflowID, Gid: overflowID}}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// TestOtherUsers checks that with AllowOther each user has its own permissions and owns the files
// that it creates.
func TestOtherUsers(t *testing.T) {
	testenv.NeedRoot(t)
	c := cluster(t)
	point := mount(t, c, Options{AllowOther: true})
	ok(t, os.Chmod(filepath.Dir(point), 0o755), os.Chmod(point, 0o755), os.Mkdir(point+"/all", 0o777),
		os.Chmod(point+"/all", 0o777))
	writeFile(t, point+"/secret", "root's")
	writeFile(t, point+"/public", "public text")
	ok(t, os.Chmod(point+"/secret", 0o600))

	for _, c := range []struct{ line, want string }{
		{"cat public", "public text"}, {"echo mine > all/f && cat all/f", "mine"},
		{"chmod 640 all/f && stat -c %a all/f", "640"},
		{"echo more >> all/f; cat all/f", "mine\nmore"},
		{"mkdir all/d && mv all/f all/d/g && cat all/d/g", "mine\nmore"},
	} {
		if got, err := runUnprivileged(t, point, c.line); err != nil || got != c.want {
			t.Errorf("%s: %q, %v; want %q", c.line, got, err, c.want)
		}
	}

	for _, line := range []string{
		"cat secret", "echo x > public", "echo x > new", "rm public", "mv public all/x", "chmod 777 public",
		"chown 65534 public", "mkdir d", "ln -s x y", "truncate -s 0 public",
	} {
		if got, err := runUnprivileged(t, point, line); err == nil {
			t.Errorf("%s is allowed: %q", line, got)
		}
	}

	s, err := c.Stat(t.Context(), "/all/d/g")
	if err != nil || identity.NewNames().UID(s.Owner) != overflowID || s.Mode != 0o640 {
		t.Errorf("the cluster has %+v: %v", s, err)
	}
	checkContent(t, point+"/public", "public text")
}
