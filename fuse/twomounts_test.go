//go:build e2e

package fuse

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// TestTwoMounts checks that an open sees another mount's changes to a cached name, and that late
// responses do not undo a mount's own changes.
func TestTwoMounts(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	one, two := mount(t, c[0], Options{}), mount(t, c[1], Options{})

	t.Run("truncate to same length after another wrote", func(t *testing.T) {
		a, b := filepath.Join(one, "t"), filepath.Join(two, "t")
		writeFile(t, a, "aaaa")
		checkContent(t, b, "aaaa")
		writeFile(t, a, "bbbb")
		if err := os.Truncate(b, 4); err != nil {
			t.Fatal(err)
		}
		checkContent(t, b, "bbbb")
	})

	t.Run("create what another removed", func(t *testing.T) {
		a, b := filepath.Join(one, "r"), filepath.Join(two, "r")
		writeFile(t, a, "aaaa")
		checkContent(t, b, "aaaa")
		if err := os.Remove(a); err != nil {
			t.Fatal(err)
		}
		writeFile(t, b, "new")
		checkContent(t, a, "new")
	})

	// The rename deletes the old file from the under store, and workers drop it soon afterwards.
	t.Run("reader gets the old file or ESTALE after another replaced it", func(t *testing.T) {
		a, b := filepath.Join(one, "k"), filepath.Join(two, "k")
		writeFile(t, a, "old")
		f, err := os.Open(b)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()

		writeFile(t, a+".new", "fresh")
		if err := os.Rename(a+".new", a); err != nil {
			t.Fatal(err)
		}

		checkContent(t, b, "fresh")
		testenv.Until(t, "the old file is gone", func() bool {
			ok(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
			got := make([]byte, 9)
			n, err := f.ReadAt(got, 0)
			gone := n == 0 && errors.Is(err, syscall.ESTALE)
			if !gone && string(got[:n]) != "old" {
				t.Fatalf("the old handle reads %q: %v", got[:n], err)
			}
			return gone
		})

		if s, err := f.Stat(); err != nil || s.Size() != 3 {
			t.Errorf("the old handle has size %d: %v", s.Size(), err)
		}
	})

	t.Run("listing that began before a rename", func(t *testing.T) {
		dir := filepath.Join(one, "l")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}

		for i := range 60 {
			writeFile(t,
				filepath.Join(dir,
					string(rune('a'+i/26))+string(rune('a'+i%26))+"-a-name-that-takes-some-room-in-an-answer"), "")
		}

		writeFile(t, filepath.Join(dir, "zz"), "old")
		d, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()

		if _, err := d.Readdirnames(1); err != nil {
			t.Fatal(err)
		}

		f, err := os.Create(filepath.Join(dir, "tmp"))
		if err != nil {
			t.Fatal(err)
		}

		if _, err := f.WriteString("one "); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(dir, "tmp"), filepath.Join(dir, "zz")); err != nil {
			t.Fatal(err)
		}
		if _, err := d.Readdirnames(-1); err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString("two"); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		checkContent(t, filepath.Join(dir, "zz"), "one two")
	})
}

// TestReplacedWhileOpened checks that opening a name that alternates between a file and a symlink
// never returns ESTALE.
func TestReplacedWhileOpened(t *testing.T) {
	path := filepath.Join(mount(t, cluster(t), Options{}), "f")
	writeFile(t, path, "file")

	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range 40 {
			var err error
			if i%2 == 0 {
				err = os.Symlink("nowhere", path+".tmp")
			} else {
				err = os.WriteFile(path+".tmp", []byte("file"), 0o644)
			}
			if err = errors.Join(err, os.Rename(path+".tmp", path)); err != nil {
				t.Error(err)
			}
		}
	})

	for range 200 {
		fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_NOFOLLOW, 0)
		if err == nil {
			err = syscall.Close(fd)
		}
		if err != nil && !errors.Is(err, syscall.ELOOP) {
			t.Error(err)
		}
	}
	wg.Wait()
}

// TestCloseToOpenOfRandomPrograms checks that both mounts read the last closed content after each
// random change.
func TestCloseToOpenOfRandomPrograms(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	roots := []string{mount(t, c[0], Options{}), mount(t, c[1], Options{})}
	for seed := range uint64(2) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		files := map[string]string{}
		for step := range 40 {
			side := rnd.IntN(2)
			name, other := fmt.Sprint("f", rnd.IntN(3)), fmt.Sprint("f", rnd.IntN(3))
			path := filepath.Join(roots[side], name)
			text := strings.Repeat(string(rune('a'+step%26)), 1+rnd.IntN(9000))
			_, there := files[name]
			var err error
			what := ""
			switch kind := rnd.IntN(5); {
			case kind == 0 || !there:
				what, files[name] = "write", text
				err = os.WriteFile(path, []byte(text), 0o644)
			case kind == 1:
				what = "append"
				files[name] += text
				var f *os.File
				f, err = os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
				if err == nil {
					_, err = f.WriteString(text)
					err = errors.Join(err, f.Close())
				}
			case kind == 2:
				what = "truncate"
				n := rnd.IntN(len(files[name]) + 1)
				files[name] = files[name][:n]
				err = os.Truncate(path, int64(n))
			case kind == 3:
				what = "remove"
				delete(files, name)
				err = os.Remove(path)
			case name != other:
				what = "rename to " + other
				files[other] = files[name]
				delete(files, name)
				err = os.Rename(path, filepath.Join(roots[side], other))
			}

			if err != nil {
				t.Fatalf("seed %d, step %d: mount %d: %s %s: %v", seed, step, side, what, name, err)
			}

			for _, root := range roots {
				for name, want := range files {
					if got, err := os.ReadFile(filepath.Join(root, name)); err != nil || string(got) != want {
						t.Fatalf("seed %d, step %d: after %s %s by mount %d, %s has %d bytes, want %d: %v",
							seed, step, what, name, side, filepath.Join(root, name), len(got), len(want), err)
					}
				}
			}
		}

		for name := range files {
			ok(t, os.Remove(filepath.Join(roots[0], name)))
		}
	}
}

// TestTreesOfTwoMounts checks that both mounts match a model after each random mkdir, write, remove
// or rename.
func TestTreesOfTwoMounts(t *testing.T) {
	c := cluster(t)
	roots := []string{mount(t, c, Options{}), mount(t, c, Options{})}
	rnd := rand.New(rand.NewPCG(1, 6))
	tree := map[string]bool{} // maps each existing path to whether it is a directory

	name := func() string {
		p := string(rune('a' + rnd.IntN(3)))
		for range rnd.IntN(3) {
			p = path.Join(p, string(rune('a'+rnd.IntN(3))))
		}
		return p
	}

	placed := func(p string) bool { return path.Dir(p) == "." || tree[path.Dir(p)] }
	for step := range 120 {
		side := rnd.IntN(2)
		p, to := name(), name()
		at := func(p string) string { return filepath.Join(roots[side], p) }
		dir, there := tree[p]
		what := ""
		allowed := false
		err := error(nil)
		switch rnd.IntN(4) {
		case 0:
			what, allowed = "mkdir "+p, placed(p) && !there
			if err = os.Mkdir(at(p), 0o755); allowed {
				tree[p] = true
			}
		case 1:
			what, allowed = "write "+p, placed(p) && !dir
			if err = os.WriteFile(at(p), []byte(p), 0o644); allowed {
				tree[p] = false
			}
		case 2:
			what, allowed = "remove "+p, there
			if allowed {
				err = os.RemoveAll(at(p))
				maps.DeleteFunc(tree, func(q string, _ bool) bool { return q == p || strings.HasPrefix(q, p+"/") })
			} else {
				err = os.Remove(at(p))
			}
		case 3:
			_, taken := tree[to]
			what, allowed = "rename "+p+" to "+to, there && !taken && placed(to) && !strings.HasPrefix(to+"/", p+"/")
			if taken || p == to {
				continue // other tests cover replacement
			}

			if err = os.Rename(at(p), at(to)); allowed {
				moved := map[string]bool{}
				for q, d := range tree {
					if q == p || strings.HasPrefix(q, p+"/") {
						moved[to+q[len(p):]] = d
						delete(tree, q)
					}
				}
				maps.Copy(tree, moved)
			}
		}

		if (err == nil) != allowed {
			t.Fatalf("step %d, mount %d: %s: %v, allowed is %t", step, side, what, err, allowed)
		}

		for side, root := range roots {
			if got, want := walked(t, root), listed(tree); got != want {
				t.Fatalf("step %d: after %s mount %d has\n%s\nwant\n%s", step, what, side, got, want)
			}
		}
	}
}

func listed(tree map[string]bool) string {
	var all []string
	for p, dir := range tree {
		all = append(all, fmt.Sprint(p, " ", dir))
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

// walked describes the tree under root. An entry that is listed but cannot be found is an error.
func walked(t *testing.T, root string) string {
	t.Helper()
	tree := map[string]bool{}
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if rel, _ := filepath.Rel(root, p); rel != "." {
			tree[rel] = d.IsDir()
			if _, statErr := os.Lstat(p); err == nil {
				err = statErr
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.SkipAll) {
		t.Errorf("walk %s: %v", root, err)
	}
	return listed(tree)
}

// TestLongListing checks that listing a large directory adds at most maxListedNodes nodes to the
// inode table, and that all files remain readable.
func TestLongListing(t *testing.T) {
	const files, limit = 40, 10
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, profile := range []Profile{General, Dataset} {
		m := mounted(t, c, Options{Root: "/set", Profile: profile, maxListedNodes: limit})
		entries, err := os.ReadDir(m.point)
		ok(t, err)
		nodes := inodesOf(m).Len() - 1
		if len(entries) != files || nodes != limit {
			t.Fatalf("%s: %d entries have made %d nodes, want %d and %d", profile, len(entries), nodes, files, limit)
		}
		for i, e := range entries {
			checkContent(t, filepath.Join(m.point, e.Name()), string(want[i]))
		}
	}
}

// TestDirectoryRecreated checks that a mount can write into a directory that another mount has just
// recreated, while its kernel still caches the old one.
func TestDirectoryRecreated(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{ttl: time.Minute}), mount(t, c[1], Options{})
	for name, lists := range map[string]bool{"/opened": false, "/listed": true} {
		ok(t, os.Mkdir(here+name, 0o755), os.Remove(there+name), os.Mkdir(there+name, 0o755))
		if lists {
			writeFile(t, there+name+"/f", "")
			_, err := os.ReadDir(here + name)
			ok(t, err)
		}

		f := openRW(t, here+name+"/f", os.O_CREATE)
		writeString(t, f, "weights")
		wantErr(t, "mkdir, which looks the name up", os.Mkdir(here+name, 0o755), os.ErrExist)
		ok(t, f.Close())
		checkContent(t, there+name+"/f", "weights")
	}
}

// TestRenameDuringSync checks that renaming files during fsync loses no data and recreates no old
// name.
func TestRenameDuringSync(t *testing.T) {
	const files, turns = 2, 10
	point := mount(t, cluster(t), Options{})
	var all sync.WaitGroup
	for i := range files {
		name := func(turn int) string { return filepath.Join(point, fmt.Sprintf("log%d.%d", i, turn)) }
		f := openRW(t, name(0), os.O_CREATE)
		written, renamed := make(chan string, 1), make(chan struct{})
		all.Go(func() {
			var text strings.Builder
			for line := 0; ; line++ {
				fmt.Fprintf(&text, "line %d\n", line)
				if _, err := fmt.Fprintf(f, "line %d\n", line); err != nil {
					t.Error(err)
				}
				if err := f.Sync(); err != nil {
					t.Error(err)
				}

				select {
				case <-renamed:
					written <- text.String()
					return
				default:
				}
			}
		})

		all.Go(func() {
			for turn := range turns {
				if err := os.Rename(name(turn), name(turn+1)); err != nil {
					t.Error(err)
				}
			}

			close(renamed)
			want := <-written
			if err := f.Close(); err != nil {
				t.Error(err)
			}
			checkContent(t, name(turns), want)
		})
	}

	all.Wait()
	names, err := os.ReadDir(point)
	if err != nil || len(names) != files {
		t.Errorf("%d names are left of %d files: %v: %v", len(names), files, names, err)
	}
}
