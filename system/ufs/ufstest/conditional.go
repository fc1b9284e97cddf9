package ufstest

import (
	"bytes"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// write creates path with the given options. It calls beforeCommit, if not nil, between Write and
// Commit, and returns the first error.
func (f *fixture) write(path string, o ufs.CreateOptions, content []byte, beforeCommit func()) error {
	w, err := f.s.Create(f.ctx, path, o)
	if err != nil {
		return err
	}
	defer w.Abort()

	if _, err := w.Write(content); err != nil {
		return err
	}
	if beforeCommit != nil {
		beforeCommit()
	}

	_, err = w.Commit(f.ctx)
	return err
}

// testExclusive checks that an exclusive write never replaces an entry, even one that appears just
// before the commit.
func testExclusive(t TB, f *fixture) {
	exclusive := ufs.CreateOptions{Mode: 0o644, Exclusive: true}
	for name, size := range map[string]int64{"small": 4, "big": max(f.o.BigObjectBytes, 1<<20)} {
		ours := bytes.Repeat([]byte{'o'}, int(size))
		f.ok("exclusive write to a free path", f.write("free/"+name, exclusive, ours, nil))
		f.want(dfs.AlreadyExists, "second exclusive write of the same content",
			f.write("free/"+name, exclusive, ours, nil))
		f.want(dfs.AlreadyExists, "exclusive write that loses a race", f.write(name, exclusive, ours, func() {
			f.put(name, "theirs")
		}))
		checked := exclusive
		checked.Checked = true
		f.want(dfs.AlreadyExists, "exclusive write after an outdated check", f.write(name, checked, ours, nil))
		if got := f.get(name); got != "theirs" {
			t.Errorf("%s: the other writer's object has %d bytes", name, len(got))
		}
	}

	f.want(dfs.AlreadyExists, "exclusive write over a directory", f.write("free", exclusive, nil, nil))
	f.wantList("", "", "big", "free/", "small")
}

// testNoReplace checks that a no-replace rename fails on any existing target and changes nothing.
func testNoReplace(t TB, f *fixture) {
	noReplace := ufs.RenameOptions{NoReplace: true}
	f.put("a", "ours")
	f.put("b", "theirs")
	f.put("dir/x", "x")
	f.ok("mkdir", f.s.Mkdir(f.ctx, "empty", ufs.Attributes{Mode: 0o755}))
	f.want(dfs.AlreadyExists, "file onto file", f.s.Rename(f.ctx, "a", "b", noReplace))
	f.want(dfs.AlreadyExists, "resumed, onto another content",
		f.s.Rename(f.ctx, "a", "b", ufs.RenameOptions{NoReplace: true, Resume: true}))
	f.want(dfs.AlreadyExists, "directory onto empty directory", f.s.Rename(f.ctx, "dir", "empty", noReplace))
	if a, b := f.get("a"), f.get("b"); a != "ours" || b != "theirs" {
		t.Errorf("after refused renames: %q, %q", a, b)
	}

	f.ok("file to a free path", f.s.Rename(f.ctx, "a", "c", noReplace))
	f.ok("directory to a free path", f.s.Rename(f.ctx, "dir", "moved", noReplace))
	f.wantList("", "", "b", "c", "empty/", "moved/")
}

// testSymlinks checks that no operation passes through a symbolic link.
func testSymlinks(t TB, f *fixture) {
	linker, ok := ufs.As[ufs.Symlinker](f.s)
	if !ok {
		f.notApplicable = "the store has no symbolic links"
		return
	}

	f.put("dir/file", "precious")
	f.put("other", "x")

	for path, target := range map[string]string{"dirlink": "dir", "filelink": "dir/file", "new/dangling": "/nowhere"} {
		f.ok("symlink", linker.Symlink(f.ctx, path, target, ufs.Attributes{}))
		if e, err := f.s.Stat(f.ctx, path); err != nil || e.Symlink != target || e.Dir || e.Size != 0 ||
			e.Fingerprint != "" {
			t.Errorf("stat %s: %+v, %v", path, e, err)
		}
	}

	f.wantList("", "", "dir/", "dirlink", "filelink", "new/", "other")
	f.want(dfs.AlreadyExists, "symlink over a file", linker.Symlink(f.ctx, "other", "x", ufs.Attributes{}))

	_, err := f.s.Stat(f.ctx, "dirlink/file")
	f.want(dfs.NotDirectory, "stat through a link", err)
	_, err = f.s.Open(f.ctx, "dirlink/file", 0, 1)
	f.want(dfs.NotDirectory, "open through a link", err)
	_, err = f.s.Open(f.ctx, "filelink", 0, 1)
	f.want(dfs.Conflict, "open of a link", err)

	for _, err = range f.s.List(f.ctx, "dirlink", "") {
		break
	}

	f.want(dfs.NotDirectory, "list of a link", err)
	f.want(dfs.NotDirectory, "remove through a link", f.s.Remove(f.ctx, "dirlink/file"))
	f.want(dfs.NotDirectory, "rename out through a link",
		f.s.Rename(f.ctx, "dirlink/file", "stolen", ufs.RenameOptions{}))
	f.want(dfs.NotDirectory, "rename in through a link",
		f.s.Rename(f.ctx, "other", "dirlink/file", ufs.RenameOptions{}))
	f.want(dfs.NotDirectory, "mkdir through a link", f.s.Mkdir(f.ctx, "dirlink/sub", ufs.Attributes{Mode: 0o755}))
	f.want(dfs.NotDirectory, "write through a link", f.write("dirlink/file", ufs.CreateOptions{Mode: 0o644}, nil, nil))
	f.want(dfs.Conflict, "write over a link", f.write("filelink", ufs.CreateOptions{Mode: 0o644}, nil, nil))

	f.ok("rename of a link", f.s.Rename(f.ctx, "dirlink", "renamed", ufs.RenameOptions{}))
	f.ok("remove of a link to a directory", f.s.Remove(f.ctx, "renamed"))
	f.ok("remove of a link to a file", f.s.Remove(f.ctx, "filelink"))
	f.wantList("dir", "", "file")
	if f.get("dir/file") != "precious" {
		t.Error("the links' target changed")
	}
}

// testCompare checks that ufs.Compare accepts exactly the content that the object has.
func testCompare(t TB, f *fixture) {
	stored := f.put("o", "content")
	for content, same := range map[string]bool{
		"content": true, "conten": false, "contents": false, "CONTENT": false, "": false,
	} {
		w, err := ufs.Compare(f.ctx, f.s, "o")
		f.ok("compare", err)
		var e ufs.Entry
		if _, err = w.Write([]byte(content)); err == nil {
			e, err = w.Commit(f.ctx)
		}

		w.Abort()
		if (same && (err != nil || e.Fingerprint != stored.Fingerprint)) ||
			(!same && !dfs.IsKind(err, dfs.AlreadyExists)) {
			t.Errorf("%q: %+v, %v", content, e, err)
		}
	}
}
