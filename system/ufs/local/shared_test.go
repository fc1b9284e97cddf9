package local_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// write creates an empty file with the given options.
func write(t *testing.T, s ufs.Store, path string, o ufs.CommitOptions) {
	t.Helper()
	w, err := s.Create(t.Context(), path, ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()
	_, err = w.Commit(t.Context(), o)
	must(t, err)
}

func ownerAndMode(t *testing.T, path string) (uid, mode uint32) {
	t.Helper()
	var st syscall.Stat_t
	must(t, syscall.Lstat(path, &st))
	return st.Uid, uint32(st.Mode) & 0o7777
}

// TestSetIDNeedsTheRealOwner checks that a file becomes setuid or setgid only for the user and
// group that it was written for.
func TestSetIDNeedsTheRealOwner(t *testing.T) { testenv.Virtual(t, testSetIDNeedsTheRealOwner) }

func testSetIDNeedsTheRealOwner(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	stranger := ufs.CommitOptions{Mode: 0o6755, Owner: "no-such-user", Group: "no-such-group"}
	write(t, s, "new", stranger)
	write(t, s, "chmod", stranger)
	must(t, s.SetAttr(t.Context(), "chmod", new(uint32(0o6755)), nil, nil, nil))
	must(t, os.WriteFile(filepath.Join(root, "replaced"), nil, 0o755))
	must(t, syscall.Chmod(filepath.Join(root, "replaced"), 0o6755))
	write(t, s, "replaced", stranger)

	for _, name := range []string{"new", "chmod", "replaced"} {
		if _, mode := ownerAndMode(t, filepath.Join(root, name)); mode != 0o755 {
			t.Errorf("%s has mode %04o", name, mode)
		}
	}

	e, err := s.Stat(t.Context(), "new")
	must(t, err)
	must(t, s.SetAttr(t.Context(), "new", new(uint32(0o4755)), &e.Owner, nil, nil))
	if _, mode := ownerAndMode(t, filepath.Join(root, "new")); mode != 0o4755 {
		t.Errorf("setuid for the real owner: mode %04o", mode)
	}
}

// TestOwnership checks that new entries belong to their writer and that an overwrite keeps the
// owner, mode and extended attributes of the file that it replaces.
func TestOwnership(t *testing.T) { testenv.Virtual(t, testOwnership) }

func testOwnership(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	s := open(t, root)
	file := filepath.Join(root, "file")
	write(t, s, "file", ufs.CommitOptions{Mode: 0o640, Owner: "1234", Group: "1234"})
	must(t, s.Mkdir(t.Context(), "dir", ufs.Attributes{Mode: 0o700, Owner: "1234"}))
	must(t, s.Symlink(t.Context(), "link", "file", ufs.Attributes{Owner: "1234"}))
	hasXattrs := unix.Setxattr(file, "user.origin", []byte("camera"), 0) == nil

	write(t, s, "file", ufs.CommitOptions{Mode: 0o666, Owner: "99", Group: "99"})
	must(t, s.SetAttr(t.Context(), "link", new(uint32(0o777)), nil, nil, new(time.Unix(1, 0))))

	for name, want := range map[string]uint32{"file": 0o640, "dir": 0o700, "link": 0o777} {
		if uid, mode := ownerAndMode(t, filepath.Join(root, name)); uid != 1234 || mode != want {
			t.Errorf("%s: owner %d, mode %04o", name, uid, mode)
		}
	}

	value := make([]byte, 16)
	if n, err := unix.Getxattr(file, "user.origin", value); hasXattrs && (err != nil || string(value[:n]) != "camera") {
		t.Errorf("the extended attribute after an overwrite: %q, %v", value, err)
	}
}

// TestIdentity checks that operations fail with Unavailable while the root directory is missing or
// replaced by another, and succeed again when the original directory is back.
func TestIdentity(t *testing.T) { testenv.Virtual(t, testIdentity) }

func testIdentity(t *testing.T) {
	root := filepath.Join(t.TempDir(), "share")
	must(t, os.Mkdir(root, 0o755))
	id, err := open(t, root).ID(t.Context())
	must(t, err)
	s, err := local.Open(host.NewReal(), root, local.Options{ID: id})
	must(t, err)
	ufstest.Put(t.Context(), t, s, "f", []byte("x"))
	begun, err := s.Create(t.Context(), "begun", ufs.CreateOptions{})
	must(t, err)
	defer begun.Abort()

	wantOutage := func(when string) {
		t.Helper()
		_, statErr := s.Stat(t.Context(), "f")
		_, createErr := s.Create(t.Context(), "g", ufs.CreateOptions{})
		_, commitErr := begun.Commit(t.Context(), ufs.CommitOptions{Mode: 0o644})
		errs := []error{statErr, createErr, commitErr, s.Mkdir(t.Context(), "d", ufs.Attributes{Mode: 0o755})}
		for _, err := range s.List(t.Context(), "", "") {
			errs = append(errs, err)
		}

		for i, err := range errs {
			if !dfs.IsKind(err, dfs.Unavailable) || len(errs) != 5 {
				t.Errorf("%s: operation %d of %d: %v", when, i, len(errs), err)
			}
		}
	}

	must(t, os.Rename(root, root+".away"))
	wantOutage("missing")
	must(t, os.Mkdir(root, 0o755))
	wantOutage("replaced")
	must(t, os.Remove(root)) // fails if anything was written into the replacement
	must(t, os.Rename(root+".away", root))
	_, err = begun.Commit(t.Context(), ufs.CommitOptions{Mode: 0o644})
	must(t, err)
	if got := list(t, s, ""); len(got) != 2 {
		t.Errorf("after the outage: %v", got)
	}
}

// TestChangeDuringRead checks that a reader never returns bytes written after it was opened.
func TestChangeDuringRead(t *testing.T) { testenv.Virtual(t, testChangeDuringRead) }

func testChangeDuringRead(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	file := filepath.Join(root, "f")
	must(t, os.WriteFile(file, []byte("aaaaaaaa"), 0o644))
	must(t, os.Chtimes(file, time.Time{}, time.Unix(1e9, 0)))
	r, err := s.Open(t.Context(), "f", 0, 8)
	must(t, err)
	defer func() { _ = r.Close() }()

	half := make([]byte, 4)
	_, err = io.ReadFull(r, half)
	must(t, err)
	must(t, os.WriteFile(file, []byte("bbbbbbbb"), 0o644))
	if n, err := r.Read(half); n != 0 || !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("read %q, %v", half[:n], err)
	}
}

// TestFollowSymlinks checks that with Options.FollowSymlinks, links are read as their targets,
// cycles are not followed, and the store is read-only.
func TestFollowSymlinks(t *testing.T) { testenv.Virtual(t, testFollowSymlinks) }

func testFollowSymlinks(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(outside, "blob"), []byte("data"), 0o644))

	for name, target := range map[string]string{"file": outside + "/blob", "dir": outside, "dangling": "nowhere"} {
		must(t, os.Symlink(target, filepath.Join(root, name)))
	}

	must(t, os.Symlink(root, filepath.Join(outside, "back")))
	s, err := local.Open(host.NewReal(), root, local.Options{FollowSymlinks: true})
	must(t, err)
	if got := list(t, s, ""); got["file"].Size != 4 || !got["dir"].Dir || got["dangling"].Symlink != "nowhere" {
		t.Errorf("listed %+v", got)
	}
	if got := list(t, s, "dir"); got["back"].Symlink != root {
		t.Errorf("a link to an ancestor: %+v", got["back"])
	}

	for _, path := range []string{"file", "dir/blob"} {
		if got := string(ufstest.Get(t.Context(), t, s, path, 0, 10)); got != "data" {
			t.Errorf("%s reads %q", path, got)
		}
		if err := s.Remove(t.Context(), path); !dfs.IsKind(err, dfs.ReadOnly) {
			t.Errorf("remove %s: %v", path, err)
		}
	}
}

func TestRenameOntoHardLink(t *testing.T) { testenv.Virtual(t, testRenameOntoHardLink) }

func testRenameOntoHardLink(t *testing.T) {
	root := t.TempDir()
	must(t, os.WriteFile(filepath.Join(root, "a"), []byte("x"), 0o644))
	must(t, os.Link(filepath.Join(root, "a"), filepath.Join(root, "b")))
	s := open(t, root)
	must(t, s.Rename(t.Context(), "a", "b", ufs.RenameOptions{}))
	if got := list(t, s, ""); len(got) != 1 || got["b"].Size != 1 {
		t.Errorf("listed %+v, want only b", got)
	}
}

// TestChownWithoutAccount checks that a file for an unknown user leaves its former owner, and never
// becomes a setuid program of the server's user.
func TestChownWithoutAccount(t *testing.T) { testenv.Virtual(t, testChownWithoutAccount) }

func testChownWithoutAccount(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	s := open(t, root)
	for _, owner := range []string{"0", "12345"} {
		for _, mode := range []*uint32{nil, new(uint32(0o6755))} {
			write(t, s, "f", ufs.CommitOptions{Mode: 0o6755, Owner: owner, Group: owner})
			must(t, s.SetAttr(t.Context(), "f", mode, new("no-such-user"), new("no-such-group"), nil))
			if uid, mode := ownerAndMode(t, filepath.Join(root, "f")); uid != 0 || mode != 0o755 {
				t.Errorf("a file of %s now has owner %d and mode %o", owner, uid, mode)
			}
			must(t, s.Remove(t.Context(), "f"))
		}
	}
}

// losesMkdirReply is a store whose first Mkdir returns Unavailable, whatever it has done.
type losesMkdirReply struct {
	ufs.Store
	lost bool
}

func (s *losesMkdirReply) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	err := s.Store.Mkdir(ctx, path, a)
	if s.lost {
		return err
	}
	s.lost = true
	return dfs.Errorf(dfs.Unavailable, "mkdir", path, "the reply was lost")
}

// TestExclusiveMkdir checks that a retry accepts the directory of its first attempt, and no other.
func TestExclusiveMkdir(t *testing.T) { testenv.Virtual(t, testExclusiveMkdir) }

func testExclusiveMkdir(t *testing.T) {
	s := open(t, t.TempDir())
	a := ufs.Attributes{Mode: 0o755, Owner: "no-such-user", Exclusive: true}
	retried := func() error {
		return ufs.Retry(host.NewReal(), &losesMkdirReply{Store: s}, ufs.RetryOptions{}).Mkdir(t.Context(), "a/b", a)
	}

	must(t, retried())
	if err := s.Mkdir(t.Context(), "a/b", a); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("a second Mkdir: %v", err)
	}

	write(t, s, "a/b/f", ufs.CommitOptions{})
	if err := retried(); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("a retry that finds another user's directory: %v", err)
	}
}

// TestSillyRenamedFiles checks that an NFS client's name for a removed file is hidden, and that an
// ordinary file with a similar name is not.
func TestSillyRenamedFiles(t *testing.T) { testenv.Virtual(t, testSillyRenamedFiles) }

func testSillyRenamedFiles(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	const copied = ".nfs000000000000000000000001"
	write(t, s, copied, ufs.CommitOptions{})
	write(t, s, "open", ufs.CommitOptions{})

	var st syscall.Stat_t
	must(t, syscall.Stat(filepath.Join(dir, "open"), &st))
	must(t, os.Rename(filepath.Join(dir, "open"), fmt.Sprintf("%s/.nfs%016x00000001", dir, st.Ino)))

	if entries := list(t, s, ""); len(entries) != 1 || entries[copied].Name != copied {
		t.Errorf("listed %v", entries)
	}
}

// TestServerKeepsAccess checks that a restrictive mode does not lock the server out of the entries
// that it keeps for another user.
func TestServerKeepsAccess(t *testing.T) { testenv.Virtual(t, testServerKeepsAccess) }

func testServerKeepsAccess(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	must(t, s.Mkdir(t.Context(), "d", ufs.Attributes{Mode: 0o050, Owner: "no-such-user"}))
	write(t, s, "d/f", ufs.CommitOptions{Mode: 0o040, Owner: "no-such-user"})

	for path, want := range map[string]uint32{"d": 0o750, "d/f": 0o440} {
		if _, mode := ownerAndMode(t, filepath.Join(dir, path)); mode != want {
			t.Errorf("%s has mode %o, want %o", path, mode, want)
		}
	}
}

// TestChangeTime checks that the option notices a rewrite that keeps the length and the mtime.
func TestChangeTime(t *testing.T) { testenv.Virtual(t, testChangeTime) }

func testChangeTime(t *testing.T) {
	root := t.TempDir()
	rewrite := func(content string) {
		must(t, os.WriteFile(root+"/f", []byte(content), 0o644))
		must(t, os.Chtimes(root+"/f", time.Time{}, time.Unix(1e9, 0)))
	}
	rewrite("old")

	o, err := local.ParseOptions(map[string]string{ufs.OptionChangeTime: "true"})
	must(t, err)
	s, err := local.Open(host.NewReal(), root, o)
	must(t, err)
	r, err := s.Open(t.Context(), "f", 0, 3)
	must(t, err)
	defer r.Close()

	changed := func() bool {
		e, err := s.Stat(t.Context(), "f")
		must(t, err)
		return e.Fingerprint != ufs.FingerprintOf(r)
	}
	if changed() {
		t.Fatal("Stat and Open disagree on the fingerprint")
	}

	testenv.Until(t, "the fingerprint changes", func() bool { // The kernel's clock may be coarse.
		rewrite("new")
		return changed()
	})
	if got, err := io.ReadAll(r); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("read %q, %v; want Stale", got, err)
	}
	if err := s.Remove(t.Context(), "f"); !dfs.IsKind(err, dfs.ReadOnly) {
		t.Errorf("remove: %v, want ReadOnly", err)
	}
}
