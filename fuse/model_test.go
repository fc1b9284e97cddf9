//go:build e2e

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// twin runs the same operations in a local directory and on the mount, and compares the results.
type twin struct {
	t     *testing.T
	rnd   *rand.Rand
	roots [2]string // the local directory and the mount
	open  [][2]*os.File
}

// name returns a random path from a small set, so that operations often hit the same file.
func (w *twin) name() string {
	dir := []string{"", "a", "b", "a/c"}[w.rnd.IntN(4)]
	return filepath.Join(dir, string(rune('m'+w.rnd.IntN(6))))
}

// both runs do in the local directory and on the mount. It fails the test if the errnos differ, and
// reports whether do succeeded.
func (w *twin) both(what string, do func(root string, side int) error) bool {
	w.t.Helper()
	var no [2]syscall.Errno
	for side, root := range w.roots {
		err := do(root, side)
		if err != nil && !errors.As(err, &no[side]) {
			w.t.Fatalf("%s: %v", what, err)
		}
	}

	if no[0] != no[1] {
		w.t.Fatalf("%s: %q here, %q on the mount", what, no[0], no[1])
	}
	return no[0] == 0
}

// step runs one random operation.
func (w *twin) step(i int) {
	name, other, offset := w.name(), w.name(), int64(w.rnd.IntN(200_000))
	data := bytes.Repeat([]byte{byte('a' + i%26)}, 1+w.rnd.IntN(70_000))
	at := func(do func(path string) error) func(string, int) error {
		return func(root string, _ int) error { return do(filepath.Join(root, name)) }
	}
	switch kind := w.rnd.IntN(12); kind {
	case 0, 1:
		flags := []int{
			os.O_RDWR | os.O_CREATE, os.O_RDWR, os.O_RDWR | os.O_CREATE | os.O_EXCL, os.O_RDWR | os.O_TRUNC,
			os.O_RDWR | os.O_APPEND | os.O_CREATE,
		}[w.rnd.IntN(5)]
		var files [2]*os.File
		if w.both(fmt.Sprintf("%d: open %s %#x", i, name, flags), func(root string, side int) (err error) {
			files[side], err = os.OpenFile(filepath.Join(root, name), flags, 0o644)
			return err
		}) {
			w.open = append(w.open, files)
		}
	case 2, 3, 4:
		w.handle(i, kind, data, offset)
	case 5:
		w.both(fmt.Sprintf("%d: unlink %s", i, name), at(syscall.Unlink))
	case 6:
		w.both(fmt.Sprintf("%d: rename %s %s", i, name, other), func(root string, _ int) error {
			return syscall.Rename(filepath.Join(root, name), filepath.Join(root, other))
		})
	case 7:
		w.both(fmt.Sprintf("%d: mkdir %s", i, name), at(func(p string) error { return syscall.Mkdir(p, 0o755) }))
	case 8:
		w.both(fmt.Sprintf("%d: rmdir %s", i, name), at(syscall.Rmdir))
	case 9:
		w.both(fmt.Sprintf("%d: truncate %s %d", i, name, offset), at(func(p string) error {
			return syscall.Truncate(p, offset)
		}))
	case 10:
		w.both(fmt.Sprintf("%d: symlink %s to %s", i, name, other), at(func(p string) error {
			return os.Symlink(filepath.Base(other), p)
		}))
	case 11:
		w.compare(i, name)
	}
}

// handle closes, writes or reads an open file, which may have been removed or renamed.
func (w *twin) handle(i, kind int, data []byte, offset int64) {
	if len(w.open) == 0 {
		return
	}

	n := w.rnd.IntN(len(w.open))
	files := w.open[n]
	switch {
	case kind == 2 || len(w.open) > 6:
		w.both(fmt.Sprintf("%d: close %s", i, files[0].Name()), func(_ string, side int) error {
			return files[side].Close()
		})
		w.open = append(w.open[:n], w.open[n+1:]...)
	case kind == 3:
		w.both(fmt.Sprintf("%d: write %s", i, files[0].Name()), func(_ string, side int) error {
			_, err := files[side].Seek(offset, 0)
			if err == nil {
				_, err = files[side].Write(data)
			}
			return err
		})
	default:
		var got [2][]byte
		w.both(fmt.Sprintf("%d: read %s", i, files[0].Name()), func(_ string, side int) error {
			got[side] = make([]byte, 100_000)
			n, _ := files[side].ReadAt(got[side], offset)
			got[side] = got[side][:n]
			return nil
		})

		if !bytes.Equal(got[0], got[1]) {
			w.t.Fatalf("%d: read %s at %d: %d bytes here, %d on the mount, and not the same",
				i, files[0].Name(), offset, len(got[0]), len(got[1]))
		}
	}
}

// compare compares the attributes and content of one name.
func (w *twin) compare(i int, name string) {
	var info [2]fs.FileInfo
	if !w.both(fmt.Sprintf("%d: lstat %s", i, name), func(root string, side int) (err error) {
		info[side], err = os.Lstat(filepath.Join(root, name))
		return err
	}) {
		return
	}

	if a, b := info[0], info[1]; a.Mode() != b.Mode() || (!a.IsDir() && a.Size() != b.Size()) {
		w.t.Fatalf("%d: %s is %v of %d bytes here, %v of %d on the mount",
			i, name, a.Mode(), a.Size(), b.Mode(), b.Size())
	}

	var got [2][]byte
	w.both(fmt.Sprintf("%d: read file %s", i, name), func(root string, side int) (err error) {
		got[side], err = os.ReadFile(filepath.Join(root, name))
		return err
	})
	if !bytes.Equal(got[0], got[1]) {
		w.t.Fatalf("%d: %s has another content on the mount", i, name)
	}
}

// seeds is the number of runs of each random test.
const seeds = 2

// TestLikeALocalDisk checks that random file operations give the same results as on the local disk.
func TestLikeALocalDisk(t *testing.T) {
	point := mount(t, cluster(t), Options{})
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &twin{
				t: t, rnd: rand.New(rand.NewPCG(seed, 1)),
				roots: [2]string{t.TempDir(), filepath.Join(point, fmt.Sprint(seed))},
			}
			if err := os.Mkdir(w.roots[1], 0o755); err != nil {
				t.Fatal(err)
			}

			w.both("mkdir", func(root string, _ int) error {
				return errors.Join(os.MkdirAll(filepath.Join(root, "a/c"), 0o755),
					os.Mkdir(filepath.Join(root, "b"), 0o755))
			})

			for i := range 400 {
				w.step(i)
			}

			for _, files := range w.open {
				w.both("close", func(_ string, side int) error { return files[side].Close() })
			}

			_ = filepath.WalkDir(w.roots[0], func(path string, _ fs.DirEntry, err error) error {
				if rel, _ := filepath.Rel(w.roots[0], path); rel != "." {
					w.compare(-1, rel)
				}
				return err
			})
		})
	}
}

// attribute runs one random operation on attributes, listings or descriptors.
func (w *twin) attribute(i int) {
	name := w.name()
	at := func(do func(path string) error) func(string, int) error {
		return func(root string, _ int) error { return do(filepath.Join(root, name)) }
	}
	mode := uint32(w.rnd.IntN(0o10000))
	when := time.Unix(w.rnd.Int64N(2e9), 0)
	switch w.rnd.IntN(8) {
	case 0:
		w.both(fmt.Sprintf("%d: chmod %o %s", i, mode, name), at(func(p string) error {
			return syscall.Chmod(p, mode)
		}))
	case 1:
		w.both(fmt.Sprintf("%d: utimes %s", i, name), at(func(p string) error { return os.Chtimes(p, when, when) }))
	case 2:
		w.both(fmt.Sprintf("%d: setxattr %s", i, name), at(func(p string) error {
			return unix.Setxattr(p, "user.k", []byte(fmt.Sprint(i)), 0)
		}))
	case 3:
		w.same(fmt.Sprintf("%d: getxattr %s", i, name), name, func(p string) (string, error) {
			value := make([]byte, 20)
			n, err := unix.Getxattr(p, "user.k", value)
			return string(value[:max(n, 0)]), err
		})
	case 4:
		w.same(fmt.Sprintf("%d: readdir %s", i, name), filepath.Dir(name), func(p string) (string, error) {
			all, err := os.ReadDir(p)
			var names []string
			for _, e := range all {
				names = append(names, fmt.Sprint(e.Name(), e.Type()))
			}
			slices.Sort(names)
			return strings.Join(names, " "), err
		})
	case 5:
		w.same(fmt.Sprintf("%d: readlink %s", i, name), name, func(p string) (string, error) {
			to := make([]byte, 100)
			n, err := syscall.Readlink(p, to)
			return string(to[:max(n, 0)]), err
		})
	case 6:
		w.same(fmt.Sprintf("%d: stat %s", i, name), name, func(p string) (string, error) {
			var s syscall.Stat_t
			err := syscall.Lstat(p, &s)
			if err != nil || s.Mode&syscall.S_IFMT == syscall.S_IFDIR {
				// A directory's size and link count depend on the file system.
				return fmt.Sprintf("%o", s.Mode), err
			}
			return fmt.Sprintf("%o, %d bytes, %d links, of %d:%d", s.Mode, s.Size, s.Nlink, s.Uid, s.Gid), nil
		})
	case 7:
		if len(w.open) == 0 {
			return
		}

		files := w.open[w.rnd.IntN(len(w.open))]
		length := w.rnd.Int64N(100_000)
		w.both(fmt.Sprintf("%d: ftruncate %s %d", i, files[0].Name(), length), func(_ string, side int) error {
			return files[side].Truncate(length)
		})
		w.both(fmt.Sprintf("%d: fsync %s", i, files[0].Name()), func(_ string, side int) error {
			return files[side].Sync()
		})
	}
}

// same checks that ask returns the same result in the local directory and on the mount.
func (w *twin) same(what, name string, ask func(path string) (string, error)) {
	w.t.Helper()
	var results [2]string
	w.both(what, func(root string, side int) (err error) {
		results[side], err = ask(filepath.Join(root, name))
		return err
	})
	if results[0] != results[1] {
		w.t.Fatalf("%s: %q here, %q on the mount", what, results[0], results[1])
	}
}

// TestAttributesLikeALocalDisk is like TestLikeALocalDisk, with modes, times, extended attributes
// and listings.
func TestAttributesLikeALocalDisk(t *testing.T) {
	point := mount(t, cluster(t), Options{})
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &twin{
				t: t, rnd: rand.New(rand.NewPCG(seed, 2)),
				roots: [2]string{t.TempDir(), filepath.Join(point, fmt.Sprint("attributes", seed))},
			}
			ok(t, os.Mkdir(w.roots[1], 0o755))

			for _, root := range w.roots {
				ok(t, os.MkdirAll(root+"/a/c", 0o755), os.Mkdir(root+"/b", 0o755))
			}

			for i := range 300 {
				if i%2 == 0 {
					w.step(i)
				} else {
					w.attribute(i)
				}
			}

			for _, files := range w.open {
				w.both("close", func(_ string, side int) error { return files[side].Close() })
			}
		})
	}
}
