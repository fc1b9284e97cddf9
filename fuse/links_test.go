//go:build e2e

package fuse

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// linkCount returns st_nlink.
func linkCount(t *testing.T, path string) uint64 {
	t.Helper()
	s, err := os.Stat(path)
	if err != nil {
		t.Error(err)
		return 0
	}
	return uint64(s.Sys().(*syscall.Stat_t).Nlink)
}

// TestHardLinksOfTwoMounts checks that all links of a file stay one file on both mounts while links
// are added, removed and replaced.
func TestHardLinksOfTwoMounts(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	one, two := mount(t, c[0], Options{}), mount(t, c[1], Options{})
	a := func(name string) string { return filepath.Join(one, name) }
	b := func(name string) string { return filepath.Join(two, name) }
	writeFile(t, a("x"), "first")
	ok(t, os.Link(a("x"), a("y")))
	checkContent(t, b("x"), "first")
	checkContent(t, b("y"), "first")
	ok(t, os.Link(b("y"), b("z")))

	writeFile(t, b("z"), "second") // a link that the first mount has not seen
	for _, name := range []string{"x", "y", "z"} {
		checkContent(t, a(name), "second")
		if n := linkCount(t, b(name)); n != 3 {
			t.Errorf("%s has %d names", name, n)
		}
	}

	open, err := os.OpenFile(a("x"), os.O_RDWR|os.O_APPEND, 0)
	ok(t, err)
	defer open.Close()
	ok(t, os.Remove(a("x"))) // Remove the name that the file was created with. The handle must stay valid.
	if _, err := open.WriteString(" and third"); err != nil {
		t.Error(err)
	}
	checkContent(t, a("y"), "second and third")
	ok(t, open.Sync())
	checkContent(t, b("z"), "second and third")

	writeFile(t, b("new"), "new")
	ok(t, os.Rename(b("new"), b("y")))
	checkContent(t, a("y"), "new")
	checkContent(t, a("z"), "second and third")
	if n := linkCount(t, a("z")); n != 1 {
		t.Errorf("the last name is one of %d", n)
	}

	ok(t, os.Remove(a("z")))
	if _, err := os.Stat(b("z")); !os.IsNotExist(err) {
		t.Errorf("the last name is removed, and the file is there: %v", err)
	}
}

// TestWritersOfLinks checks that writes reach a file's remaining links after the link that it was
// opened through is removed or replaced.
func TestWritersOfLinks(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	one, two := mount(t, c[0], Options{}), mount(t, c[1], Options{})
	for name, take := range map[string]func(name string) error{
		"removed here":      func(name string) error { return os.Remove(filepath.Join(one, name)) },
		"removed elsewhere": func(name string) error { return os.Remove(filepath.Join(two, name)) },
		"replaced here": func(name string) error {
			writeFile(t, filepath.Join(one, "new"), "new")
			return os.Rename(filepath.Join(one, "new"), filepath.Join(one, name))
		},
	} {
		t.Run(name, func(t *testing.T) {
			first, other := name+" first", name+" other"
			writeFile(t, filepath.Join(two, other), "old")
			ok(t, os.Link(filepath.Join(two, other), filepath.Join(two, first)))

			// Open the file before the first mount has looked up its other link.
			f, err := os.OpenFile(filepath.Join(one, first), os.O_WRONLY, 0)
			ok(t, err)
			if name == "removed elsewhere" {
				_, err := os.Stat(filepath.Join(one, other))
				ok(t, err)
			}

			ok(t, syscall.Flock(int(f.Fd()), syscall.LOCK_EX), take(first))
			_, err = f.WriteString("written")
			ok(t, err, f.Close())
			checkContent(t, filepath.Join(one, other), "written")
			checkContent(t, filepath.Join(two, other), "written")
			if _, err := os.Lstat(filepath.Join(two, first)); err == nil && name != "replaced here" {
				t.Error("the removed name is back")
			}
		})
	}
}

// TestLinkFromElsewhere checks that a user can use a link even if the file's other links are in a
// directory that the user cannot search.
func TestLinkFromElsewhere(t *testing.T) {
	testenv.NeedRoot(t)
	point := mount(t, cluster(t), Options{AllowOther: true})
	ok(t, os.Chmod(filepath.Dir(point), 0o755), os.Chmod(point, 0o755), os.Mkdir(point+"/pub", 0o777),
		os.Chmod(point+"/pub", 0o777), os.Mkdir(point+"/private", 0o700))
	writeFile(t, point+"/private/f", "text")
	ok(t, os.Link(point+"/private/f", point+"/pub/g"))
	checkContent(t, point+"/private/f", "text")
	if got, err := runUnprivileged(t, point,
		"exec 3<pub/g; cat pub/g; rm pub/g; stat -L -c %s /proc/self/fd/3"); err != nil || got != "text4" {
		t.Errorf("%q: %v", got, err)
	}
}

// TestHandleFollowsItsFile checks that writes reach a file after the opened link is removed and
// another link is renamed.
func TestHandleFollowsItsFile(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	one, two := mount(t, c[0], Options{}), mount(t, c[1], Options{})
	a := func(name string) string { return filepath.Join(one, name) }
	b := func(name string) string { return filepath.Join(two, name) }
	for name, c := range map[string]struct{ early, seen bool }{
		"opened by one of its names":            {},
		"opened before it had another":          {early: true},
		"opened before, and looked up by both":  {early: true, seen: true},
		"opened by one name, looked up by both": {seen: true},
	} {
		t.Run(name, func(t *testing.T) {
			writeFile(t, b("x"), "first")
			if !c.early {
				ok(t, os.Link(b("x"), b("y")))
			}

			open, err := os.OpenFile(a("x"), os.O_RDWR|os.O_APPEND, 0)
			ok(t, err)
			if c.early {
				ok(t, os.Link(b("x"), b("y")))
			}
			if c.seen {
				checkContent(t, a("y"), "first")
			}

			ok(t, os.Remove(a("x")), os.Rename(a("y"), a("z")))
			_, err = open.WriteString(" and second")
			ok(t, err, open.Close())
			checkContent(t, a("z"), "first and second")
			checkContent(t, b("z"), "first and second")
			ok(t, os.Remove(a("z")))
		})
	}
}
