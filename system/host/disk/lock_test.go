package disk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// TestLostLock checks that no operation reaches the files of a directory's next holder.
func TestLostLock(t *testing.T) {
	for name, lose := range map[string]func(dir string) error{
		"deleted": os.RemoveAll,
		"moved":   func(dir string) error { return os.Rename(dir, dir+".old") },
		"emptied": func(dir string) error { return os.Remove(filepath.Join(dir, "LOCK")) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "state")
			must(t, os.Mkdir(dir, 0o700))
			lock, err := LockDir(Real, dir, "LOCK")
			must(t, err)
			defer lock.Close()

			file := filepath.Join(dir, "file")
			must(t, lock.Check(), lose(dir), os.MkdirAll(dir, 0o700))
			must(t, os.WriteFile(filepath.Join(dir, "LOCK"), nil, 0o600), os.WriteFile(file, []byte("theirs"), 0o600))

			fs := lock.FS()
			other := filepath.Join(dir, "other")
			for op, err := range map[string]error{
				"Create":        errorOf(fs.Create(file, "")),
				"Open":          errorOf(fs.Open(file)),
				"OpenReadWrite": errorOf(fs.OpenReadWrite(other, "")),
				"OpenDir":       errorOf(fs.OpenDir(dir)),
				"ReuseForWrite": errorOf(fs.ReuseForWrite(file, other, "")),
				"Lock":          errorOf(fs.Lock(file)),
				"List":          errorOf(fs.List(dir)),
				"Stat":          errorOf(fs.Stat(file)),
				"Link":          fs.Link(file, other),
				"Rename":        fs.Rename(file, other),
				"Remove":        fs.Remove(file),
				"RemoveAll":     fs.RemoveAll(dir),
				"MkdirAll":      fs.MkdirAll(other, 0o700),
			} {
				// Callers react to a missing file by creating it, or take it for removed.
				if !errors.Is(err, ErrLockLost) || errors.Is(err, os.ErrNotExist) {
					t.Errorf("%s: %v", op, err)
				}
			}

			names, _ := os.ReadDir(dir)
			if text, _ := os.ReadFile(file); string(text) != "theirs" || len(names) != 2 {
				t.Errorf("the directory has %v, and its file %q", names, text)
			}
		})
	}
}

// TestLostLockStaysLost moves a directory away and back.
func TestLostLockStaysLost(t *testing.T) {
	dir := t.TempDir()
	lock, err := LockDir(Real, dir, "LOCK")
	must(t, err)
	defer lock.Close()

	must(t, os.Rename(dir, dir+".old"))
	away := lock.Check()
	must(t, os.Rename(dir+".old", dir))
	if back := lock.Check(); !errors.Is(away, ErrLockLost) || !errors.Is(back, ErrLockLost) {
		t.Errorf("away: %v; back: %v", away, back)
	}
}

// TestLockKeepsFromCleanup tries the flock that systemd-tmpfiles takes before it cleans up.
func TestLockKeepsFromCleanup(t *testing.T) {
	dir := t.TempDir()
	lock, err := LockDir(Real, dir, "LOCK")
	must(t, err)

	cleaner, err := os.Open(dir)
	must(t, err)
	defer cleaner.Close()

	try := func() error { return syscall.Flock(int(cleaner.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }
	if try() == nil {
		t.Error("a directory in use can be cleaned up")
	}
	must(t, lock.Close(), try())
}

// TestReplacedAfterCheck replaces the directory between the check and the operation, as can happen
// to a suspended process.
func TestReplacedAfterCheck(t *testing.T) {
	for op, do := range map[string]func(fs pinningFS, a, b string) error{
		"Remove":        func(fs pinningFS, a, _ string) error { return fs.Remove(a) },
		"RemoveAll":     func(fs pinningFS, a, _ string) error { return fs.RemoveAll(a) },
		"Rename":        pinningFS.Rename,
		"Create":        func(fs pinningFS, a, _ string) error { return errorOf(fs.Create(a, "")) },
		"ReuseForWrite": func(fs pinningFS, a, b string) error { return errorOf(fs.ReuseForWrite(a, b, "")) },
	} {
		dir := filepath.Join(t.TempDir(), "state")
		a := filepath.Join(dir, "a")
		b := filepath.Join(dir, "b")
		fill := func(text []byte) error {
			return errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(a, text, 0o600), os.WriteFile(b, text, 0o600))
		}
		replace := func() error { return errors.Join(os.Rename(dir, dir+".old"), fill([]byte("theirs"))) }

		must(t, fill([]byte("ours")), do(pinningFS{Real, replace}, a, b))
		for _, path := range []string{a, b} {
			if text, err := os.ReadFile(path); string(text) != "theirs" {
				t.Errorf("after %s, %s has %q: %v", op, path, text, err)
			}
		}
	}
}
