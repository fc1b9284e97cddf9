package ufstest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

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
	big := bytes.Repeat([]byte{'o'}, int(max(f.o.BigObjectBytes, 1<<20)))
	return map[string][]byte{"small": []byte("ours"), "big": big}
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

// testOvertakenWrite checks that a write whose path another program has written meanwhile can
// replace that file, or else says that it must be written again.
func testOvertakenWrite(t TB, f *fixture) {
	for name, ours := range f.contents() {
		w, _ := f.prepare(name, ours)
		defer w.Abort()

		theirs := ifFingerprint(f.put(name, "theirs"))
		_, err := w.Commit(f.ctx, theirs)
		if errors.Is(err, ufs.ErrCannotMove) {
			err = f.write(name, theirs, ours, nil)
		}

		f.ok("replace the other program's file", err)
		if f.get(name) != string(ours) {
			t.Errorf("%s: the file has another content", name)
		}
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

// racers is the number of concurrent calls in a race.
const racers = 4

// race makes concurrent calls, and checks that exactly one succeeds and that the others fail with
// the given kind. It returns the winner.
func (f *fixture) race(what string, refusal dfs.Kind, call func(i int) error) (winner int) {
	f.Helper()
	var errs [racers]error
	var calls sync.WaitGroup
	for i := range racers {
		calls.Go(func() { errs[i] = call(i) })
	}
	calls.Wait()

	winners := 0
	for i, err := range errs {
		switch {
		case err == nil:
			winner = i
			winners++
		case dfs.IsKind(err, dfs.Unavailable): // S3 may ask the loser of a race to try again.
		case !f.o.Retried || !errors.Is(err, ufs.ErrOutcomeUnknown):
			f.want(refusal, what, err)
		}
	}

	if winners != 1 {
		f.Fatalf("%s has %d winners: %v", what, winners, errs)
	}
	return winner
}

// testRaces checks that each condition that the store claims to enforce lets exactly one of several
// concurrent commits or renames succeed.
func testRaces(t TB, f *fixture) {
	enforced, err := ufs.MeasureEnforcement(f.ctx, f.s)
	f.ok("measure", err)
	f.wantList("", "")
	if !enforced.Absent {
		f.notApplicable = "the store enforces no conditions"
		return
	}

	commits := func(path string, refusal dfs.Kind, o ufs.CommitOptions) {
		var writers [racers]ufs.Writer
		for i := range writers {
			writers[i], _ = f.prepare(path, fmt.Append(nil, refusal, i))
			defer writers[i].Abort()
		}

		winner := f.race("a commit of "+path, refusal, func(i int) error {
			_, err := writers[i].Commit(f.ctx, o)
			return err
		})
		if got := f.get(path); got != fmt.Sprint(refusal, winner) {
			t.Errorf("%s has %q, but writer %d won", path, got, winner)
		}
	}

	// renames races files, or directories that each hold the file with the path suffix.
	renames := func(target, suffix string) {
		source := func(i int) string { return fmt.Sprint(target, "-", i) }
		for i := range racers {
			f.put(source(i)+suffix, source(i))
		}

		winner := f.race("a rename to "+target, dfs.AlreadyExists, func(i int) error {
			return f.s.Rename(f.ctx, source(i), target, ufs.RenameOptions{NoReplace: true})
		})
		for i := range racers {
			path := source(i)
			if i == winner {
				path = target
			}
			if got := f.get(path + suffix); got != source(i) {
				t.Errorf("%s has %q after rename %d won", path, got, winner)
			}
		}
	}

	for round := range 3 {
		path := fmt.Sprint("o", round)
		commits(path, dfs.AlreadyExists, ifAbsent)
		if enforced.Fingerprint {
			e, err := f.s.Stat(f.ctx, path)
			f.ok("stat", err)
			commits(path, dfs.Stale, ifFingerprint(e))
		}

		if enforced.Target {
			renames(fmt.Sprint("file", round), "")
		}
		renames(fmt.Sprint("dir", round), "/f")
	}
}

// testRenameFingerprints checks that the caller of a rename can know the new fingerprint of every
// file, and can make the rename depend on the fingerprint of its target.
func testRenameFingerprints(t TB, f *fixture) {
	rename := func(from, to, suffix string, o ufs.RenameOptions) {
		source, err := f.s.Stat(f.ctx, from+suffix)
		f.ok("stat", err)

		want := source.Fingerprint
		o.Copied = func(path, before, after string) {
			if path == from+suffix && before == source.Fingerprint {
				want = after
			}
		}

		if suffix == "" {
			o.Source = source
		}

		f.ok("rename "+from, f.s.Rename(f.ctx, from, to, o))
		if e, err := f.s.Stat(f.ctx, to+suffix); err != nil || e.Fingerprint != want {
			t.Errorf("%s has the fingerprint %q, want %q: %v", to+suffix, e.Fingerprint, want, err)
		}
	}

	for name, content := range f.contents() {
		Put(f.ctx, t, f.s, name+"/a", content)
		rename(name+"/a", name+"/b", "", ufs.RenameOptions{NoReplace: true})

		older := f.put(name+"/c", "older")
		newer := f.put(name+"/c", "newer")
		f.want(dfs.Stale, "rename over an older version",
			f.s.Rename(f.ctx, name+"/b", name+"/c", ufs.RenameOptions{IfReplaces: true, Replaces: older.Fingerprint}))
		rename(name+"/b", name+"/c", "", ufs.RenameOptions{IfReplaces: true, Replaces: newer.Fingerprint})

		rename(name, name+"-moved", "/c", ufs.RenameOptions{})
		if f.get(name+"-moved/c") != string(content) {
			t.Errorf("%s has another content after three renames", name)
		}
	}
}

// testRemoveFiles checks that a batch removes exactly its files, and may name missing ones.
func testRemoveFiles(_ TB, f *fixture) {
	paths := []string{"d/a", "d/<b> &amp;", "d/missing"}
	for _, path := range append(paths[:2:2], "d/kept") {
		f.put(path, "x")
	}

	f.ok("remove files", ufs.RemoveFiles(f.ctx, f.s, ufs.RemovalsOf(paths...)))
	f.wantList("d", "", "kept")
}
