package ufstest

import (
	"bytes"
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// write creates path with the given options. It calls beforeCommit, if not nil, between Write and
// Commit, and returns the first error.
func (f *fixture) write(path string, o ufs.CommitOptions, content []byte, beforeCommit func()) error {
	w, err := f.s.Create(f.ctx, path, ufs.CreateOptions{})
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

	_, err = w.Commit(f.ctx, o)
	return err
}

var ifAbsent = ufs.CommitOptions{Mode: 0o644, If: ufs.Condition{Absent: true}}

func ifFingerprint(e ufs.Entry) ufs.CommitOptions {
	return ufs.CommitOptions{Mode: 0o644, If: ufs.Condition{Fingerprint: e.Fingerprint}}
}

// contents returns a small content, and one that takes the driver's path for large objects.
func (f *fixture) contents() map[string][]byte {
	return map[string][]byte{"small": []byte("ours"), "big": bytes.Repeat([]byte{'o'}, int(max(f.o.BigObjectBytes, 1<<20)))}
}

// prepare returns a prepared writer, which the caller must abort, and the result of Prepare. The
// context of Create has ended.
func (f *fixture) prepare(path string, content []byte) (ufs.Writer, string) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()

	w, err := f.s.Create(ctx, path, ufs.CreateOptions{})
	f.ok("create", err)
	_, err = w.Write(content)
	f.ok("write", err)
	fingerprint, err := w.Prepare(ctx)
	f.ok("prepare", err)
	return w, fingerprint
}

// wantRefused checks that a commit fails with the given kind, and proves that it had no effect.
func (f *fixture) wantRefused(kind dfs.Kind, what string, w ufs.Writer, o ufs.CommitOptions) {
	f.Helper()
	_, err := w.Commit(f.ctx, o)
	if f.o.Retried && errors.Is(err, ufs.ErrOutcomeUnknown) {
		return // An injected fault has hidden the refusal.
	}

	f.want(kind, what, err)
	if errors.Is(err, ufs.ErrOutcomeUnknown) {
		f.Errorf("%s: the outcome is unknown: %v", what, err)
	}
}

// testPrepare checks that a prepared write is invisible, as are its parents, and that it is not
// committed under a context that has ended.
func testPrepare(t TB, f *fixture) {
	ended, cancel := context.WithCancel(f.ctx)
	cancel()

	for name, content := range f.contents() {
		before := f.list("", "")
		w, predicted := f.prepare(name+"/o", content)
		defer w.Abort()

		again, err := w.Prepare(f.ctx)
		if err != nil || again != predicted {
			t.Errorf("%s: a second Prepare returns %q, the first %q: %v", name, again, predicted, err)
		}
		if _, err := w.Write([]byte("late")); err == nil {
			t.Errorf("%s: a prepared writer accepts data", name)
		}

		_, err = w.Commit(ended, ifAbsent)
		if err == nil || errors.Is(err, ufs.ErrOutcomeUnknown) {
			t.Errorf("%s: commit under a context that has ended: %v", name, err)
		}
		f.wantList("", "", before...)

		e, err := w.Commit(f.ctx, ifAbsent)
		f.ok("commit", err)
		stored, err := f.s.Stat(f.ctx, name+"/o")
		f.ok("stat", err)
		if stored.Fingerprint != e.Fingerprint || (predicted != "" && predicted != e.Fingerprint) {
			t.Errorf("%s: the fingerprint is %q, but Prepare returned %q and Commit %q", name, stored.Fingerprint,
				predicted, e.Fingerprint)
		}
	}

	f.ok("check write access", ufs.CheckWritable(f.ctx, f.s, "small"))
	f.wantList("small", "", "o")
}

// testExclusive checks that a commit on the condition Absent never replaces an entry, even one that
// appears just before it or has the same content.
func testExclusive(t TB, f *fixture) {
	for name, ours := range f.contents() {
		f.ok("exclusive write to a free path", f.write("free/"+name, ifAbsent, ours, nil))
		same, _ := f.prepare("free/"+name, ours)
		defer same.Abort()
		f.wantRefused(dfs.AlreadyExists, "second exclusive write of the same content", same, ifAbsent)

		late, _ := f.prepare(name, ours)
		defer late.Abort()
		f.put(name, "theirs")
		f.wantRefused(dfs.AlreadyExists, "exclusive write that loses a race", late, ifAbsent)
		if got := f.get(name); got != "theirs" {
			t.Errorf("%s: the other writer's object has %d bytes", name, len(got))
		}
	}

	if !f.o.NoFileAsDirectory {
		w, _ := f.prepare("free", nil)
		defer w.Abort()
		f.wantRefused(dfs.AlreadyExists, "exclusive write over a directory", w, ifAbsent)
	}
	f.wantList("", "", "big", "free/", "small")
}

// testIfFingerprint checks that a commit replaces only the version that it names, does not bring
// back a removed file, and can follow a refused one.
func testIfFingerprint(t TB, f *fixture) {
	for name, ours := range f.contents() {
		first := f.put(name, "first")
		second := f.put(name, "second")
		w, _ := f.prepare(name, ours)
		defer w.Abort()

		f.wantRefused(dfs.Stale, "commit over an older version", w, ifFingerprint(first))
		f.wantRefused(dfs.AlreadyExists, "exclusive commit", w, ifAbsent)
		if got := f.get(name); got != "second" {
			t.Errorf("%s: after refused commits the object has %d bytes", name, len(got))
		}

		e, err := w.Commit(f.ctx, ifFingerprint(second))
		f.ok("commit over the current version", err)
		if f.get(name) != string(ours) {
			t.Errorf("%s: the object has another content", name)
		}

		late, _ := f.prepare(name, ours)
		defer late.Abort()
		f.ok("remove", f.s.Remove(f.ctx, name))
		f.wantRefused(dfs.Stale, "commit over a removed file", late, ifFingerprint(e))
		f.wantList("", "")
	}
}

// testCommitElsewhere checks that a prepared write does not block the rename of its directory, and
// that it is then committed at the new path or refused with ErrCannotMove.
func testCommitElsewhere(t TB, f *fixture) {
	for name, ours := range f.contents() {
		f.put(name+"/other", "x")
		w, _ := f.prepare(name+"/o", ours)
		defer w.Abort()
		f.ok("rename the directory", f.s.Rename(f.ctx, name, name+"-moved", ufs.RenameOptions{}))

		o := ifAbsent
		o.Path = name + "-moved/p"
		e, err := w.Commit(f.ctx, o)
		if errors.Is(err, ufs.ErrCannotMove) && name == "big" {
			f.wantList(name+"-moved", "", "other")
			continue
		}

		f.ok("commit at another path", err)
		f.wantList(name+"-moved", "", "other", "p")
		if e.Name != "p" || f.get(o.Path) != string(ours) {
			t.Errorf("%s: another content, or the wrong entry: %+v", name, e)
		}
	}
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
	f.want(dfs.NotDirectory, "write through a link", f.write("dirlink/file", ufs.CommitOptions{Mode: 0o644}, nil, nil))
	f.want(dfs.Conflict, "write over a link", f.write("filelink", ufs.CommitOptions{Mode: 0o644}, nil, nil))

	f.ok("rename of a link", f.s.Rename(f.ctx, "dirlink", "renamed", ufs.RenameOptions{}))
	f.ok("remove of a link to a directory", f.s.Remove(f.ctx, "renamed"))
	f.ok("remove of a link to a file", f.s.Remove(f.ctx, "filelink"))
	f.wantList("dir", "", "file")
	if f.get("dir/file") != "precious" {
		t.Error("the links' target changed")
	}
}
