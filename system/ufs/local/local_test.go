package local_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

func open(t *testing.T, dir string) *local.Store {
	t.Helper()
	s, err := local.Open(host.NewReal(), dir, local.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// TestConformance runs the conformance suite on a real directory.
func TestConformance(t *testing.T) {
	ufstest.RunWith(t, testenv.RunVirtual, func(t *testing.T) ufs.Store {
		return open(t, t.TempDir())
	}, ufstest.Options{BigObjectBytes: 9 << 20,
		Model: func() ufs.Store { return mem.New(host.NewReal()) }})
}

// TestOpenErrors checks that Open explains an invalid root.
func TestOpenErrors(t *testing.T) { testenv.Virtual(t, testOpenErrors) }

func testOpenErrors(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	must(t, os.WriteFile(file, nil, 0o644))

	for _, test := range []struct {
		dir  string
		kind dfs.Kind
		word string
	}{
		{filepath.Join(dir, "missing"), dfs.NotFound, "create it"},
		{file, dfs.NotDirectory, "mount the directory"},
		{"relative/path", dfs.InvalidArgument, "absolute"},
	} {
		_, err := local.Open(host.NewReal(), test.dir, local.Options{})
		if !dfs.IsKind(err, test.kind) || !strings.Contains(err.Error(), test.word) {
			t.Errorf("open %q: %v, want %v with %q", test.dir, err, test.kind, test.word)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func list(t *testing.T, s ufs.Store, dir string) map[string]ufs.Entry {
	t.Helper()
	entries := map[string]ufs.Entry{}
	for e, err := range s.List(t.Context(), dir, "") {
		must(t, err)
		entries[e.Name] = e
	}
	return entries
}

// TestSpecialFiles checks that pipes and odd names are reported as unmappable, and that opening a
// pipe does not hang.
func TestSpecialFiles(t *testing.T) { testenv.Virtual(t, testSpecialFiles) }

func testSpecialFiles(t *testing.T) {
	root := t.TempDir()
	must(t, syscall.Mkfifo(filepath.Join(root, "pipe"), 0o644))
	must(t, os.WriteFile(filepath.Join(root, "bad\xff"), nil, 0o644))
	must(t, os.WriteFile(filepath.Join(root, "good"), nil, 0o644))
	s := open(t, root)
	if got := list(t, s, ""); len(got) != 3 || got["pipe"].Unmappable == "" || got["bad\xff"].Unmappable == "" {
		t.Errorf("listed %v", got)
	}
	if _, err := s.Open(t.Context(), "pipe", 0, 1); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("open of a pipe: %v", err)
	}
	if _, err := s.Stat(t.Context(), "pipe"); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("stat of a pipe: %v", err)
	}
}

// TestTemporaryFiles checks that a listing hides temporary files, and removes only those older than
// a day.
func TestTemporaryFiles(t *testing.T) { testenv.Virtual(t, testTemporaryFiles) }

func testTemporaryFiles(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	local.DisableUnnamedFiles(s)
	must(t, os.Mkdir(filepath.Join(root, "dir"), 0o755))
	w, err := s.Create(t.Context(), "dir/o", ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()

	live, err := filepath.Glob(filepath.Join(root, "dir", ufs.TempPrefix+"*"))
	must(t, err)
	recent := time.Now().Add(-23 * time.Hour)
	must(t, os.Chtimes(live[0], recent, recent))

	stale := filepath.Join(root, "dir", ufs.TempPrefix+"1-1-0000000a")
	must(t, os.WriteFile(stale, []byte("left by a crash"), 0o600))
	old := time.Now().Add(-25 * time.Hour)
	must(t, os.Chtimes(stale, old, old))
	if got := list(t, s, "dir"); len(got) != 0 {
		t.Errorf("listed %v", got)
	}

	names, err := os.ReadDir(filepath.Join(root, "dir"))
	must(t, err)
	if len(names) != 1 || names[0].Name() == filepath.Base(stale) {
		t.Errorf("left: %v", names)
	}
}

// TestModes checks that modes are stored exactly, regardless of the umask.
func TestModes(t *testing.T) { testenv.Virtual(t, testModes) }

func testModes(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	w, err := s.Create(t.Context(), "o", ufs.CreateOptions{})
	must(t, err)
	e, err := w.Commit(t.Context(), ufs.CommitOptions{Mode: 0o666})
	must(t, err)
	must(t, s.Mkdir(t.Context(), "d", ufs.Attributes{Mode: 0o1777}))
	d, err := s.Stat(t.Context(), "d")
	must(t, err)
	if again, _ := s.Stat(t.Context(), "o"); again.Mode != 0o666 || d.Mode != 0o1777 ||
		again.Fingerprint != e.Fingerprint {
		t.Errorf("file %+v, directory %+v", again, d)
	}
}

// TestRemoveDirectoryWithWriters checks that a directory that holds only the temporary files of
// uncommitted writes can be removed, and that those writes then fail to commit. A directory with a
// regular entry cannot be removed.
func TestRemoveDirectoryWithWriters(t *testing.T) {
	testenv.Virtual(t, testRemoveDirectoryWithWriters)
}

func testRemoveDirectoryWithWriters(t *testing.T) {
	dir := t.TempDir()
	s, err := local.Open(host.NewReal(), dir, local.Options{})
	if err != nil {
		t.Fatal(err)
	}

	local.DisableUnnamedFiles(s)
	ctx := context.Background()
	for _, entry := range []bool{false, true} {
		must(t, s.Mkdir(ctx, "d", ufs.Attributes{Mode: 0o755}))
		w, err := s.Create(ctx, "d/f", ufs.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		if entry {
			ufstest.Put(ctx, t, s, "d/real", []byte("x"))
		}

		removed := s.Remove(ctx, "d")
		_, committed := w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
		w.Abort()
		if entry && (!dfs.IsKind(removed, dfs.NotEmpty) || committed != nil) {
			t.Errorf("with an entry: removed %v, committed %v", removed, committed)
		}
		if !entry && (removed != nil || !errors.Is(committed, ufs.ErrCannotMove)) {
			t.Errorf("with a temporary file alone: removed %v, committed %v", removed, committed)
		}
	}
}

// TestSpecialFilesAreNotReplaced checks that neither a write nor a rename replaces a pipe.
func TestSpecialFilesAreNotReplaced(t *testing.T) {
	testenv.Virtual(t, testSpecialFilesAreNotReplaced)
}

func testSpecialFilesAreNotReplaced(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	ctx := t.Context()
	if err := syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600); err != nil {
		t.Fatal(err)
	}

	ufstest.Put(ctx, t, s, "f", []byte("x"))
	w, err := s.Create(ctx, "pipe", ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()

	if _, err := w.Commit(ctx, ufs.CommitOptions{}); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("written to: %v", err)
	}
	if err := s.Rename(ctx, "f", "pipe", ufs.RenameOptions{}); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("renamed over: %v", err)
	}
	if info, err := os.Lstat(filepath.Join(dir, "pipe")); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		t.Errorf("the pipe is %v: %v", info, err)
	}
}

// TestRenameOverWriters checks that a rename can replace a directory with only temporary files, but
// not one with a real entry.
func TestRenameOverWriters(t *testing.T) { testenv.Virtual(t, testRenameOverWriters) }

func testRenameOverWriters(t *testing.T) {
	for _, entry := range []bool{false, true} {
		s := open(t, t.TempDir())
		ctx := t.Context()
		ufstest.Put(ctx, t, s, "from/new", []byte("x"))
		local.DisableUnnamedFiles(s)
		must(t, s.Mkdir(ctx, "to", ufs.Attributes{Mode: 0o755}))
		w, err := s.Create(ctx, "to/late", ufs.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		if entry {
			ufstest.Put(ctx, t, s, "to/old", []byte("x"))
		}

		err = s.Rename(ctx, "from", "to", ufs.RenameOptions{})
		_, committed := w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
		w.Abort()
		if entry != dfs.IsKind(err, dfs.NotEmpty) || entry != (committed == nil) {
			t.Errorf("with an entry %t: renamed %v, committed %v", entry, err, committed)
		}
		if _, err := s.Stat(ctx, "to/new"); (err == nil) == entry {
			t.Errorf("with an entry %t: the new content %v", entry, err)
		}
	}
}

// TestLinksIntoRepository checks that a followed link does not lead into a snapshot repository.
func TestLinksIntoRepository(t *testing.T) { testenv.Virtual(t, testLinksIntoRepository) }

func testLinksIntoRepository(t *testing.T) {
	const chunk = ufs.SnapshotRepository + "/chunk"
	dir := t.TempDir()
	ufstest.Put(t.Context(), t, open(t, dir), chunk, []byte("private"))
	must(t, os.Symlink(chunk, filepath.Join(dir, "file")))
	must(t, os.Symlink(ufs.SnapshotRepository, filepath.Join(dir, "dir")))

	s, err := local.Open(host.NewReal(), dir, local.Options{FollowSymlinks: true})
	must(t, err)

	for _, path := range []string{"file", "dir/chunk", chunk} {
		r, err := s.Open(t.Context(), path, 0, 1)
		if err == nil {
			must(t, r.Close())
		}
		if (err == nil) != (path == chunk) {
			t.Errorf("open %s: %v", path, err)
		}
	}

	for e, err := range s.List(t.Context(), "dir", "") {
		if err == nil {
			t.Errorf("listed %s", e.Name)
		}
	}
}

// TestRepositoryFingerprint checks that all calls give a copy a fingerprint that is not a digest.
func TestRepositoryFingerprint(t *testing.T) { testenv.Virtual(t, testRepositoryFingerprint) }

func testRepositoryFingerprint(t *testing.T) {
	const path = ufs.SnapshotRepository + "/copy"
	s := open(t, t.TempDir())
	w, err := s.Create(t.Context(), path, ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()

	made, err := w.Commit(t.Context(), ufs.CommitOptions{Mode: 0o600})
	must(t, err)
	found, err := s.Stat(t.Context(), path)
	must(t, err)
	r, err := s.Open(t.Context(), path, 0, 1)
	must(t, err)
	defer r.Close()

	listed := list(t, s, ufs.SnapshotRepository)["copy"]
	for _, got := range []string{found.Fingerprint, listed.Fingerprint, ufs.FingerprintOf(r)} {
		if got != made.Fingerprint || len(got) == len(ufs.Digest("")) {
			t.Errorf("got %q after the commit of %q", got, made.Fingerprint)
		}
	}
}
