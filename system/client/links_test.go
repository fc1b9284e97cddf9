package client_test

import (
	"io/fs"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestLinksAreFollowed checks that Open follows relative, absolute and chained symbolic links, that
// loops and dangling links fail, and that Stat does not follow.
func TestLinksAreFollowed(t *testing.T) { testenv.Virtual(t, testLinksAreFollowed) }

func testLinksAreFollowed(t *testing.T) {
	c := newCluster(t, 1)
	c.ok(c.client.Mkdir(c.ctx, "/a/b", client.WithParents()))
	c.ok(c.client.WriteFile(c.ctx, "/a/file", []byte("content")))

	for at, to := range map[dfs.Path]string{
		"/a/b/up": "../file", "/far": "a/./b/up", "/absolute": "/a/b/../../far", "/beyond": "../../a/file", "/dir": "a",
		"/none": "a/none", "/self": "self", "/ping": "pong", "/pong": "ping", "/long": string(make([]byte, 5)),
	} {
		c.ok(c.client.Symlink(c.ctx, to, string(at)))
	}

	fsys := c.client.FS(c.ctx)
	for _, p := range []dfs.Path{"/a/b/up", "/far", "/absolute", "/beyond"} {
		if got, err := c.client.ReadFile(c.ctx, string(p)); err != nil || string(got) != "content" {
			t.Errorf("%s: %q, %v", p, got, err)
		}
		info, err := fs.Stat(fsys, string(p[1:]))
		if err != nil || info.Name() != p.Name() || info.Size() != 7 || !info.Mode().IsRegular() {
			t.Errorf("fs.Stat(%s): %v, %v", p, info, err)
		}
		if got, err := fs.ReadFile(fsys, string(p[1:])); err != nil || string(got) != "content" {
			t.Errorf("fs.ReadFile returned %q for %s, err = %v", got, p, err)
		}
	}

	if entries, err := fs.ReadDir(fsys, "dir"); err != nil || len(entries) != 2 {
		t.Errorf("ReadDir through a symlink = %v, %v; want 2 entries", entries, err)
	}
	if s, err := c.client.Stat(c.ctx, "/far"); err != nil || s.Symlink() != "a/./b/up" {
		t.Errorf("%+v, %v", s, err)
	}

	for p, want := range map[dfs.Path]dfs.Kind{
		"/none": dfs.NotFound, "/self": dfs.InvalidArgument, "/ping": dfs.InvalidArgument, "/dir": dfs.IsDirectory,
		"/long": dfs.InvalidArgument,
	} {
		if _, err := c.client.ReadFile(c.ctx, string(p)); !dfs.IsKind(err, want) {
			t.Errorf("%s: %v, want %v", p, err, want)
		}
	}
}

// TestReplace checks that Rename with WithIfVersion replaces only that version.
func TestReplace(t *testing.T) { testenv.Virtual(t, testReplace) }

func testReplace(t *testing.T) {
	c := newCluster(t, 1)
	for _, w := range []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteMustCache} {
		write := func(p dfs.Path, text string) dfs.FileVersion {
			c.ok(c.client.WriteFile(c.ctx, string(p), []byte(text), client.WithWriteType(w)))
			s, err := c.client.Stat(c.ctx, string(p))
			c.ok(err)
			return s.File()
		}

		holds := func(p dfs.Path, want string) {
			t.Helper()
			if got, err := c.client.ReadFile(c.ctx, string(p)); err != nil || string(got) != want {
				t.Errorf("%v: %s holds %q, want %q: %v", w, p, got, want, err)
			}
		}

		write("/new", "new")
		seen := write("/file", "old")
		now := write("/file", "changed")
		c.wants(dfs.Stale, c.client.Rename(c.ctx, "/new", "/file", client.WithIfVersion(seen)))
		c.wants(dfs.Stale, c.client.Rename(c.ctx, "/new", "/nowhere", client.WithIfVersion(now)))
		holds("/new", "new")
		holds("/file", "changed")
		c.ok(c.client.Rename(c.ctx, "/new", "/file", client.WithIfVersion(now)))
		holds("/file", "new")
		c.ok(c.client.Remove(c.ctx, "/file", client.RemoveOptions{}))
	}
}
