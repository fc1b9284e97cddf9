//go:build e2e

package local_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// TestDiskFull checks the error kinds for a full and a read-only file system. It needs root to
// mount a tmpfs.
func TestDiskFull(t *testing.T) {
	root := t.TempDir()
	if err := syscall.Mount("tmpfs", root, "tmpfs", 0, "size=64k"); err != nil {
		testenv.Missing(t, "cannot mount a small tmpfs: %v", err)
	}
	defer func() { _ = syscall.Unmount(root, syscall.MNT_DETACH) }()

	s := open(t, root)
	w, err := s.Create(t.Context(), "o", ufs.CreateOptions{})
	must(t, err)
	_, err = w.Write(make([]byte, 1<<20))
	if !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("write to a full disk: %v", err)
	}

	w.Abort()
	if got := list(t, s, ""); len(got) != 0 {
		t.Errorf("left: %v", got)
	}
	if err := syscall.Mount("", root, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Create(context.Background(), "o", ufs.CreateOptions{}); !dfs.IsKind(err, dfs.ReadOnly) {
		t.Errorf("create on a read-only disk: %v", err)
	}
	if err := s.Mkdir(context.Background(), "d", ufs.Attributes{Mode: 0o755}); !dfs.IsKind(err, dfs.ReadOnly) {
		t.Errorf("mkdir on a read-only disk: %v", err)
	}
}

// TestCommitAcrossFileSystems checks that a file can be written on a nested file system, but that
// data prepared outside cannot be committed there.
func TestCommitAcrossFileSystems(t *testing.T) {
	root := t.TempDir()
	nested := filepath.Join(root, "nested")
	must(t, os.Mkdir(nested, 0o755))
	if err := syscall.Mount("tmpfs", nested, "tmpfs", 0, "size=1m"); err != nil {
		testenv.Missing(t, "cannot mount a tmpfs: %v", err)
	}
	defer func() { _ = syscall.Unmount(nested, syscall.MNT_DETACH) }()

	s := open(t, root)
	ufstest.Put(t.Context(), t, s, "nested/new/f", []byte("old"))
	w, err := s.Create(t.Context(), "f", ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()

	if _, err := w.Commit(t.Context(), ufs.CommitOptions{Path: "nested/new/f"}); !errors.Is(err, ufs.ErrCannotMove) {
		t.Errorf("commit on another file system: %v", err)
	}
	if got := string(ufstest.Get(t.Context(), t, s, "nested/new/f", 0, 10)); got != "old" {
		t.Errorf("the target holds %q", got)
	}
}

// TestOwnState checks that no name leads a store into a marked directory, even one that is marked
// after the store was opened.
func TestOwnState(t *testing.T) {
	ctx := t.Context()
	h := host.NewReal()
	dir := t.TempDir()

	ok := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	ok(os.MkdirAll(dir+"/state/sub", 0o700), os.WriteFile(dir+"/state/sub/key", []byte("key"), 0o600),
		os.Symlink("state/sub", dir+"/dirlink"), os.Symlink("state/sub/key", dir+"/filelink"))
	plain, err := local.Open(h, dir, local.Options{})
	ok(err)
	following, err := local.Open(h, dir, local.Options{FollowSymlinks: true})
	ok(err)
	statedir.MarkTree(dir + "/state")

	roots := []string{dir + "/state", dir + "/state/sub", dir + "/dirlink"}
	if bind := t.TempDir(); exec.Command("mount", "--bind", dir+"/state/sub", bind).Run() == nil { // It needs root.
		defer exec.Command("umount", bind).Run()
		roots = append(roots, bind)
	}
	for _, root := range roots {
		if _, err := local.Open(h, root, local.Options{}); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("open the store %s: %v", root, err)
		}
	}

	for _, s := range []*local.Store{plain, following} {
		for _, path := range []string{"state/sub/key", "dirlink/key", "filelink"} {
			if _, err := s.Open(ctx, path, 0, 1); err == nil {
				t.Errorf("opened %s", path)
			}
		}
		for e, err := range s.List(ctx, "", "") {
			if err != nil || e.Name == "state" {
				t.Errorf("listed %q: %v", e.Name, err)
			}
		}
	}

	for i, err := range []error{
		plain.Remove(ctx, "state/"+statedir.Marker), plain.Mkdir(ctx, "state/new", ufs.Attributes{}),
		plain.Rename(ctx, "state", "moved", ufs.RenameOptions{}),
		plain.Rename(ctx, "filelink", statedir.Marker, ufs.RenameOptions{}),
	} {
		if !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("change %d: %v", i, err)
		}
	}
}
