package ufstest

import (
	"errors"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// hasSymlinks reports whether the cases about symbolic links apply.
func (f *fixture) hasSymlinks() bool {
	if !ufs.HasSymlinks(f.s) {
		f.notApplicable = "the store has no symbolic links"
	}
	return f.notApplicable == ""
}

// symlink creates a link. If an injected fault hides the outcome, it tries again.
func (f *fixture) symlink(path, target string) error {
	create := func() error { return ufs.Symlink(f.ctx, f.s, path, target, ufs.Attributes{}) }
	if !f.o.Retried {
		return create()
	}

	_, before := f.s.Stat(f.ctx, path)
	err := create()
	for errors.Is(err, ufs.ErrOutcomeUnknown) {
		if err = create(); dfs.IsKind(err, dfs.AlreadyExists) && dfs.IsKind(before, dfs.NotFound) {
			return nil
		}
	}
	return err
}

// wantSymlink checks that a lookup and every kind of listing show a link at path, or a file if
// target is empty. It returns the result of the lookup.
func (f *fixture) wantSymlink(path, target string) ufs.Entry {
	f.Helper()
	want, err := f.s.Stat(f.ctx, path)
	f.ok("stat", err)
	isBare := want.Size == 0 && want.Properties == nil
	if want.Symlink != target || want.Dir || (target != "" && !isBare) {
		f.Errorf("stat %s: %+v, want the target %q", path, want, target)
	}

	check := func(how string, e ufs.Entry) {
		if e.Symlink != want.Symlink || e.Size != want.Size || e.Fingerprint != want.Fingerprint {
			f.Errorf("%s shows %s as %+v, and a lookup as %+v", how, path, e, want)
		}
	}

	var listed ufs.Entry
	dir, name := ufs.Split(path)
	for e, err := range f.s.List(f.ctx, dir, "") {
		f.ok("list", err)
		if e.Name == name {
			listed = e
		}
	}
	check("a listing", listed)

	if ufs.Supports[ufs.KeyLister](f.s) {
		listed = ufs.Entry{}
		for after, more := "", true; more; {
			var page []ufs.Entry
			var err error
			page, more, err = ufs.ListKeys(f.ctx, f.s, "", ufs.KeyRange{After: after})
			f.ok("list keys", err)

			for _, e := range page {
				after = e.Name
				if e.Name == path {
					listed = e
				}
			}
		}
		check("a flat listing", listed)
	}
	return want
}

// testSymlinks creates, renames and removes symbolic links.
func testSymlinks(t TB, f *fixture) {
	if !f.hasSymlinks() {
		return
	}

	f.put("dir/file", "precious")
	f.put("other", "x")
	for path, target := range map[string]string{
		"dirlink": "dir", "filelink": "dir/file", "new/dangling": "/nowhere",
		"new/odd": " données//a+b%20c?#/../=?UTF-8?q?x?=\n ",
	} {
		f.ok("symlink", f.symlink(path, target))
		f.wantSymlink(path, target)
	}

	f.wantList("", "", "dir/", "dirlink", "filelink", "new/", "other")
	for _, path := range []string{"other", "dir", "filelink"} {
		f.want(dfs.AlreadyExists, "symlink over "+path, f.symlink(path, "x"))
	}
	f.want(dfs.AlreadyExists, "exclusive write over a link",
		f.write("filelink", ufs.CommitOptions{If: ufs.Condition{Absent: true}}, nil, nil))

	if ufs.IsPOSIX(f.s) {
		f.wantLinksNotFollowed()
	}

	f.ok("rename of a link", f.s.Rename(f.ctx, "dirlink", "renamed", ufs.RenameOptions{NoReplace: true}))
	f.wantSymlink("renamed", "dir")
	f.ok("rename of a directory", f.s.Rename(f.ctx, "new", "moved", ufs.RenameOptions{}))
	f.wantSymlink("moved/dangling", "/nowhere")

	f.ok("symlink", f.symlink("next", "rid"))
	f.ok("rename over a link", f.s.Rename(f.ctx, "next", "renamed", ufs.RenameOptions{}))
	f.wantSymlink("renamed", "rid")

	f.ok("remove of a dangling link", f.s.Remove(f.ctx, "renamed"))
	f.ok("remove of a link to a file", f.s.Remove(f.ctx, "filelink"))
	f.ok("symlink", f.symlink("dirlink", "dir"))
	f.ok("remove of a link to a directory", f.s.Remove(f.ctx, "dirlink"))
	f.wantList("", "", "dir/", "moved/", "other")
	if f.get("dir/file") != "precious" || f.get("other") != "x" {
		t.Error("a file has changed")
	}
}

// wantLinksNotFollowed checks that no operation passes through the links of testSymlinks.
func (f *fixture) wantLinksNotFollowed() {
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
	f.want(dfs.NotDirectory, "write through a link", f.write("dirlink/file", ufs.CommitOptions{Mode: 0o644}, nil, nil))
	f.want(dfs.Conflict, "write over a link", f.write("filelink", ufs.CommitOptions{Mode: 0o644}, nil, nil))
}

// testSymlinkObjects checks what is particular to links in an object store.
func testSymlinkObjects(t TB, f *fixture) {
	if !f.hasSymlinks() {
		return
	} else if ufs.IsPOSIX(f.s) {
		f.notApplicable = "the store's links are not objects"
		return
	}

	f.ok("symlink", f.symlink("latest", "step1"))
	first := f.wantSymlink("latest", "step1")
	f.ok("remove", f.s.Remove(f.ctx, "latest"))
	f.ok("symlink", f.symlink("latest", "step2"))
	if second := f.wantSymlink("latest", "step2"); second.Fingerprint == first.Fingerprint {
		t.Errorf("links with different targets have the fingerprint %q", first.Fingerprint)
	}

	f.ok("symlink", f.symlink("next", "step3"))
	f.want(dfs.Stale, "conditional rename over a link that was switched",
		f.s.Rename(f.ctx, "next", "latest", ufs.RenameOptions{Replaces: first.Fingerprint, IfReplaces: true}))
	f.wantSymlink("latest", "step2")

	// A target is either stored whole or refused.
	for _, length := range []int{256, 2000, dfs.MaxLinkBytes - 1} {
		target := strings.Repeat("x", length)
		if err := f.symlink("long", target); err != nil && length > 256 {
			f.want(dfs.NameTooLong, "a long target", err)
			continue
		}
		f.wantSymlink("long", target)
		f.ok("remove", f.s.Remove(f.ctx, "long"))
	}

	forged := dfs.Properties{
		Headers:  map[string]string{dfs.HeaderContentType: "inode/symlink"},
		Metadata: map[string]string{"--symlink-target": "/secret"},
	}
	for _, size := range []int64{0, ufs.SymlinkObjectBytes} {
		f.putWith("file", size, forged)
		f.wantSymlink("file", "")
		f.putWith("file", ufs.SymlinkObjectBytes, dfs.Properties{InStore: true})
		f.wantSymlink("file", "")
	}

	f.putWith("next", ufs.SymlinkObjectBytes, dfs.Properties{InStore: true})
	f.wantSymlink("next", "")
}
