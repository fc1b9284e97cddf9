package fuse

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// writers is one file as two mounts and a plain client see it.
type writers struct {
	*testing.T
	a, b    string
	path    dfs.Path
	c       *client.Client
	stored  string // the file in the under store
	staging string // of the first mount
}

func (w writers) open(path string, flags int) *os.File {
	w.Helper()
	f, err := os.OpenFile(path, flags, 0o644)
	ok(w.T, err)
	w.Cleanup(func() { _ = f.Close() })
	return f
}

func (w writers) pwrite(f *os.File, offset int64, text string) {
	w.Helper()
	_, err := syscall.Pwrite(int(f.Fd()), []byte(text), offset)
	ok(w.T, err)
}

// all checks the file in both mounts, in the cluster and in the under store.
func (w writers) all(want string) {
	w.Helper()
	holds(w.T, w.a, want)
	holds(w.T, w.b, want)
	holds(w.T, w.stored, want)
	if got, err := w.c.ReadFile(w.Context(), string(w.path)); err != nil || string(got) != want {
		w.Errorf("the cluster has %q: %v; want %q", got, err, want)
	}
}

func (w writers) refused(err error) {
	w.Helper()
	if !errors.Is(err, syscall.ESTALE) {
		w.Errorf("got %v, want ESTALE", err)
	}
}

// twoWriterCases all begin with a file that holds eight dots.
var twoWriterCases = map[string]func(writers){
	"disjoint and overlapping writes": func(w writers) {
		x, y := w.open(w.a, os.O_RDWR), w.open(w.b, os.O_RDWR)
		w.pwrite(x, 0, "AAAA")
		w.pwrite(x, 10, "A")
		w.pwrite(y, 3, "BBB")
		ok(w.T, x.Sync(), y.Sync())
		got := make([]byte, 20)
		if n, _ := y.ReadAt(got, 0); string(got[:n]) != "AAABBB..\x00\x00A" {
			w.Errorf("after its fsync the second writer reads %q", got[:n])
		}
		w.all("AAABBB..\x00\x00A")
	},
	"appends by open descriptors": func(w writers) {
		x, y := w.open(w.a, os.O_WRONLY|os.O_APPEND), w.open(w.b, os.O_WRONLY|os.O_APPEND)
		for range 2 {
			w.pwrite(x, 0, "a")
			w.pwrite(y, 0, "b")
			ok(w.T, x.Sync(), y.Sync())
		}
		w.all("........abab")
	},
	"an open sees the other's append beside an unsent one": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		put(w.T, w.b, "........b")
		holds(w.T, w.a, "........ba")
		ok(w.T, x.Close())
		w.all("........ba")
	},
	"a write does not undo a truncation": func(w writers) {
		x := w.open(w.a, os.O_RDWR)
		w.pwrite(x, 1, "A")
		ok(w.T, os.Truncate(w.b, 3), x.Close())
		w.all(".A.")
	},
	"a truncation keeps earlier writes": func(w writers) {
		x, y := w.open(w.a, os.O_RDWR), w.open(w.b, os.O_RDWR)
		w.pwrite(y, 0, "BB")
		ok(w.T, y.Close(), x.Truncate(4), x.Close())
		w.all("BB..")
	},
	"a truncation does not discard later writes": func(w writers) {
		x, y := w.open(w.a, os.O_WRONLY|os.O_TRUNC), w.open(w.b, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "mine")
		w.pwrite(y, 0, "b")
		ok(w.T, y.Close())
		w.refused(x.Close())
		w.all("........b")
		kept, _ := filepath.Glob(filepath.Join(w.staging, "unsent-*-"+w.path.Name()+".*"))
		if len(kept) != 1 {
			w.Fatalf("kept are %v", kept)
		}
		holds(w.T, kept[0], "mine")
	},
	"writes fail after a refused truncation": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_TRUNC)
		put(w.T, w.b, "........b")
		w.refused(x.Sync())
		if _, err := x.WriteString("a"); !errors.Is(err, syscall.EIO) {
			w.Errorf("write: %v", err)
		}
		w.all("........b")
	},
	"identical rewrites": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_TRUNC)
		w.pwrite(x, 0, "same")
		put(w.T, w.b, "same")
		ok(w.T, x.Close())
		w.all("same")
	},
	"both create and write their parts": func(w writers) {
		ok(w.T, os.Remove(w.a))
		x, y := w.open(w.a, os.O_CREATE|os.O_TRUNC|os.O_WRONLY), w.open(w.b, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
		w.pwrite(x, 0, "AA")
		w.pwrite(y, 2, "BB")
		ok(w.T, y.Close(), x.Close())
		w.all("AABB")
	},
	"removed": func(w writers) {
		x := w.open(w.a, os.O_RDWR)
		w.pwrite(x, 0, "A")
		ok(w.T, os.Remove(w.b))
		w.refused(x.Close())
		for _, path := range []string{w.b, w.stored} {
			if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
				w.Errorf("%s is back: %v", path, err)
			}
		}
	},
	"replaced": func(w writers) {
		x := w.open(w.a, os.O_RDWR)
		w.pwrite(x, 0, "A")
		put(w.T, w.b+".new", "new")
		ok(w.T, os.Rename(w.b+".new", w.b))
		w.refused(x.Chmod(0o600))
		w.refused(x.Close())
		w.all("new")
	},
	"rotated": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "old")
		ok(w.T, os.Rename(w.b, w.b+".1"))
		y := w.open(w.a, os.O_WRONLY|os.O_APPEND|os.O_CREATE)
		w.pwrite(y, 0, "new")
		ok(w.T, y.Close(), x.Close())
		w.all("new")
		holds(w.T, w.b+".1", "........old")
	},
	"attributes": func(w writers) {
		x, when := w.open(w.a, os.O_RDWR), time.Unix(1_000_000, 0)
		w.pwrite(x, 0, "A")
		ok(w.T, x.Chmod(0o600), os.Chmod(w.b, 0o440), os.Chtimes(w.b, when, when),
			unix.Setxattr(w.b, "user.k", []byte("v"), 0))
		ok(w.T, os.Chown(w.b, 1234, 1234), x.Close())
		s, err := w.c.Stat(w.Context(), string(w.path))
		if err != nil || s.Mode != 0o440 || s.Owner != "1234" || !s.ModTime.Equal(when) ||
			string(s.Xattr["user.k"]) != "v" {
			w.Errorf("the cluster has %+v: %v", s, err)
		}
		w.all("A.......")
	},
	"a write after another's utimes moves the time": func(w writers) {
		x, when := w.open(w.a, os.O_RDWR), time.Unix(1_000_000, 0)
		ok(w.T, os.Chtimes(w.b, when, when))
		w.pwrite(x, 0, "A")
		ok(w.T, x.Chmod(0o600), x.Close())
		if s, err := w.c.Stat(w.Context(), string(w.path)); err != nil || s.ModTime.Equal(when) {
			w.Errorf("the cluster has %+v: %v", s, err)
		}
	},
	"a client that is no mount": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		ok(w.T, w.c.WriteFile(w.Context(), string(w.path), []byte("put")), x.Close())
		w.all("puta")
	},
	"a program that writes to the under store": func(w writers) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		put(w.T, w.stored, "foreign")
		ok(w.T, x.Close())
		w.all("foreigna")
	},
	"an upload that ends after it was superseded": func(w writers) {
		late, err := w.c.Create(w.Context(), string(w.path), client.WithOverwrite())
		ok(w.T, err)
		_, err = late.Write([]byte("late"))
		ok(w.T, err)
		put(w.T, w.b+".new", "new")
		ok(w.T, os.Rename(w.b+".new", w.b))
		if err := late.Close(); !dfs.IsKind(err, dfs.Stale) {
			w.Errorf("the late writer got %v", err)
		}
		w.all("new")
	},
	"F_SETFL": func(w writers) {
		x := w.open(w.a, os.O_RDWR|os.O_APPEND)
		_, err := unix.FcntlInt(x.Fd(), unix.F_SETFL, 0)
		w.pwrite(x, 0, "bb")
		y := w.open(w.b, os.O_RDWR)
		_, errY := unix.FcntlInt(y.Fd(), unix.F_SETFL, unix.O_APPEND)
		w.pwrite(y, 0, "y")
		w.pwrite(x, 8, "x")
		ok(w.T, err, errY, x.Close(), y.Close())
		w.all("bb......xy")
	},
	"400 appends": func(w writers) {
		var wg sync.WaitGroup
		var want []string
		ok(w.T, os.Remove(w.a))
		for i, path := range []string{w.a, w.b, w.a, w.b} {
			for j := range 100 {
				want = append(want, fmt.Sprintf("%d-%d", i, j))
			}
			wg.Go(func() {
				script := fmt.Sprintf(`for j in $(seq 0 99); do echo %d-$j >> '%s'; done`, i, path)
				if out, err := inside(w.Context(), "/", script).CombinedOutput(); err != nil || len(out) > 0 {
					w.Errorf("%s: %v", out, err)
				}
			})
		}
		wg.Wait()
		text, err := os.ReadFile(w.a)
		ok(w.T, err)
		if got := strings.Fields(string(text)); !slices.Equal(slices.Sorted(slices.Values(got)),
			slices.Sorted(slices.Values(want))) {
			w.Errorf("%d lines of %d", len(got), len(want))
		}
		w.all(string(text))
	},
}

// TestTwoWriters: a flush never undoes what another client did and was told had succeeded.
func TestTwoWriters(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root changes owners")
	}
	c, _ := clusterOf(t, 1, 3)
	store, staging := t.TempDir(), t.TempDir()
	ok(t, admin.For(c[2]).Mount(t.Context(), admin.Mount{Path: "/s", URI: "file://" + store, SyncInterval: -1}))
	one, two := mount(t, c[0], Options{Root: "/s", StagingDir: staging}), mount(t, c[1], Options{Root: "/s"})
	for name, test := range twoWriterCases {
		t.Run(name, func(t *testing.T) {
			file := strings.NewReplacer(" ", "-", "'", "").Replace(name)
			w := writers{
				t, filepath.Join(one, file), filepath.Join(two, file), dfs.Path("/s/" + file), c[2],
				filepath.Join(store, file), staging,
			}
			put(t, w.a, "........")
			test(w)
		})
	}
	if left, _ := filepath.Glob(filepath.Join(store, ".forebay-tmp-staged-write-*")); len(left) > 0 {
		t.Errorf("left in the under store: %v", left)
	}
}

// TestMappedPagesMerge: the kernel writes whole mapped pages back. Their unchanged bytes do not
// undo another client's write, also when the page is older than a merge.
func TestMappedPagesMerge(t *testing.T) {
	f := apart(t, cluster(t))
	file, path := f.create(t, "f", syscall.O_RDWR), f.o.Root.Join("f")
	c := &f.tree.get(file.NodeId).content
	f.write(file.Fh, 0, "....")
	f.send(file.Fh)
	mapped := func(page string) {
		_, err := c.writeMapped(t.Context(), f, []byte(page), 0)
		ok(t, err, c.send(t.Context(), f, c.mu.node))
	}
	ok(t, f.c.WriteFile(t.Context(), string(path), []byte("..B.")))
	mapped("A...")
	f.sent(t, "f", "A.B.")
	mapped("AA..") // the kernel has not dropped its page yet
	f.sent(t, "f", "AAB.")
	f.send(file.Fh)
	mapped("AA..") // now it has, so this is the program's doing
	f.sent(t, "f", "AA..")
}

// TestChangesReplay: merging random changes into a newer version gives what the same calls give
// when they are made on that version, or a conflict. Without truncation or writes to the appended
// part there is no conflict.
func TestChangesReplay(t *testing.T) {
	dir := t.TempDir()
	file := func(name string, content []byte) image {
		path := filepath.Join(dir, name)
		ok(t, os.WriteFile(path, content, 0o600))
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		ok(t, err)
		return image{f, int64(len(content))}
	}
	resize := func(b []byte, n int) []byte { return append(b, make([]byte, max(n-len(b), 0))...)[:n] }
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 1))
		ours, theirs := []byte(strings.Repeat(".", 1+rng.IntN(20))), []byte(strings.Repeat("t", rng.IntN(30)))
		want, ch, plain := slices.Clone(theirs), newChanges(&dfs.FileStatus{Length: int64(len(ours))}), true
		var tail []byte
		for step := range rng.IntN(60) {
			text := []byte(strings.Repeat(string(rune('A'+step%26)), 1+rng.IntN(2)))
			switch at := rng.IntN(len(ours) - len(tail) + 3); {
			case rng.IntN(8) == 0:
				ch.appended(int64(len(ours)))
				ours, tail = append(ours, text...), append(tail, text...)
			case tail == nil || at+len(text) <= len(ours)-len(tail):
				ch.wrote(int64(at), int64(at+len(text)))
				ours, want = resize(ours, max(len(ours), at+len(text))), resize(want, max(len(want), at+len(text)))
				copy(ours[at:], text)
				copy(want[at:], text)
			}
		}
		if rng.IntN(5) == 0 {
			ch.truncated(0)
			ours, want, tail, plain = nil, nil, nil, false
		}
		a, b := file("ours", ours), file("theirs", theirs)
		length, _, err := ch.apply(a, b, !plain)
		got, _ := os.ReadFile(b.file.Name())
		if want = append(want, tail...); err != nil || string(got) != string(want) || length != int64(len(want)) {
			t.Fatalf("seed %d: got %q of length %d, %v; want %q", seed, got, length, err, want)
		}
		ok(t, a.file.Close(), b.file.Close())
	}
}
