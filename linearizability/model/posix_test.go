package model

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// posix performs operations on a real directory, as a reference for the model.
type posix struct{ root string }

// errnoResults maps errno values to history results.
var errnoResults = map[syscall.Errno]string{
	syscall.ENOENT: notFound, syscall.EEXIST: alreadyExists, syscall.ENOTDIR: notDirectory, syscall.EISDIR: isDirectory,
	syscall.ENOTEMPTY: notEmpty, syscall.EINVAL: invalid,
}

func (p posix) do(t *testing.T, o *history.Op) (result, found string) {
	t.Helper()
	found, err := p.call(o)
	if err == nil {
		return history.OK, found
	}
	var errno syscall.Errno
	if !errors.As(err, &errno) || errnoResults[errno] == "" {
		t.Fatalf("%s: %v", o, err)
	}
	return errnoResults[errno], ""
}

func (p posix) call(o *history.Op) (found string, err error) {
	at := filepath.Join(p.root, o.Path)
	switch o.Kind {
	case history.Mkdir:
		if err := os.Mkdir(at, 0o755); err != nil {
			return "", err
		}
		return "", os.Chmod(at, 0o755) // override the umask
	case history.Create:
		f, err := os.OpenFile(at, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if errors.Is(err, fs.ErrExist) {
			// With O_EXCL the kernel returns EEXIST for a directory, so reopen to get EISDIR.
			if f, again := os.OpenFile(at, os.O_WRONLY, 0); again != nil {
				err = again
			} else {
				_ = f.Close()
			}
		}

		if err != nil {
			return "", err
		}
		return "", errors.Join(f.Chmod(0o644), f.Close())
	case history.Chmod:
		return "", os.Chmod(at, os.FileMode(o.Mode))
	case history.Rename:
		return "", syscall.Rename(at, filepath.Join(p.root, o.To)) // os.Rename adds checks of its own
	}

	info, err := os.Lstat(at)
	if err != nil {
		return "", err
	}

	switch {
	case o.Kind == history.Remove && (o.Only == "" || !info.IsDir()):
		return "", os.RemoveAll(at)
	case o.Kind == history.Remove:
		return "", syscall.Rmdir(at)
	case o.Kind == history.List && info.IsDir():
		return p.list(at)
	}
	return posixEntry(info), nil
}

func posixEntry(info fs.FileInfo) string {
	return Entry(info.Name(), info.IsDir(), true, uint32(info.Mode().Perm()))
}

func (p posix) list(dir string) (string, error) {
	all, err := os.ReadDir(dir)
	var found []string
	for _, e := range all {
		info, err := e.Info()
		if err != nil {
			return "", err
		}
		found = append(found, posixEntry(info))
	}
	return strings.Join(found, " "), err
}

// walk formats the directory like tree.String. With one-letter names, walk order equals path order.
func (p posix) walk(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(p.root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == p.root {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		name, err := filepath.Rel(p.root, path)
		all.WriteString(Entry(name, d.IsDir(), true, uint32(info.Mode().Perm())) + " ")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// random returns a random tree operation. Modes always include 0700, so that the test can run
// without root.
func random(rng *rand.Rand, token int) *history.Op {
	path := func() string {
		names := []string{"a", "b", "c"}
		p := names[rng.IntN(3)]
		for range rng.IntN(3) {
			p += "/" + names[rng.IntN(3)]
		}
		return p
	}

	all := []string{
		history.Create, history.Mkdir, history.Mkdir, history.Rename, history.Rename, history.Remove, history.Chmod,
		history.Stat, history.List,
	}
	o := &history.Op{Kind: all[rng.IntN(len(all))], Path: path(), Token: token, Mode: uint32(0o700 + rng.IntN(0o100))}
	switch {
	case o.Kind == history.Rename:
		o.To = path()
	case o.Kind == history.Remove && rng.IntN(4) > 0:
		o.Only = history.OnlyEmpty
	case o.Kind == history.List && rng.IntN(3) == 0:
		o.Path = ""
	}
	return o
}

// errorMayDiffer reports whether o is a rename for which the model and the kernel may report
// different errors. That can happen if the source is missing, or if one path is an ancestor of the
// other, because several errors then apply.
func errorMayDiffer(t *tree, o *history.Op) bool {
	if o.Kind != history.Rename {
		return false
	}
	source, _, _ := t.lookup(o.Path)
	return source == nil || below(o.Path, o.To) || below(o.To, o.Path)
}

// TestTreeIsPosix compares the model with the kernel on random operations, checking each result and
// the resulting tree.
func TestTreeIsPosix(t *testing.T) {
	resultCounts := map[string]int{}
	for seed := range uint64(3) {
		rng := rand.New(rand.NewPCG(seed, 1))
		real, state := posix{t.TempDir()}, &tree{}
		for i := 1; i <= 700; i++ {
			o := random(rng, i)
			before := state
			result, found, after := state.step(o)
			state = after
			if o.Kind == history.Create && result == history.OK {
				_, _, state = state.step(&history.Op{Kind: history.Complete, Token: o.Token})
			}

			wantResult, wantFound := real.do(t, o)
			sameResult := result == wantResult ||
				(errorMayDiffer(before, o) && result != history.OK && wantResult != history.OK)
			if !sameResult || found != wantFound {
				t.Fatalf("seed %d, step %d: %s of %q\nthe model: %s [%s]\nthe kernel: %s [%s]",
					seed, i, o, before, result, found, wantResult, wantFound)
			}

			if got, want := state.String(), real.walk(t); got != want {
				t.Fatalf("seed %d, step %d: after %s of %q\nthe model: %s\nthe kernel: %s",
					seed, i, o, before, got, want)
			}
			resultCounts[result]++
		}
	}

	for _, kind := range errnoResults {
		if resultCounts[kind] == 0 {
			t.Errorf("no operation returned %q, so that error is untested (%v)", kind, resultCounts)
		}
	}
}
