//go:build e2e

package fuse

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// writerPair is the fixture for tests in which two clients write one file. a and b are the file's
// paths in two FUSE mounts, and path is its path for the plain client c.
type writerPair struct {
	*testing.T
	a, b    string
	path    dfs.Path
	c       *client.Client
	stored  string // the file in the under store
	staging string // the first mount's staging directory
}

func (w writerPair) open(path string, flags int) *os.File {
	w.Helper()
	f, err := os.OpenFile(path, flags, 0o644)
	ok(w.T, err)
	w.Cleanup(func() { _ = f.Close() })
	return f
}

func (w writerPair) pwrite(f *os.File, offset int64, text string) {
	w.Helper()
	_, err := syscall.Pwrite(int(f.Fd()), []byte(text), offset)
	ok(w.T, err)
}

// checkEverywhere checks the file in both mounts, in the cluster and in the under store.
func (w writerPair) checkEverywhere(want string) {
	w.Helper()
	checkContent(w.T, w.a, want)
	checkContent(w.T, w.b, want)
	checkContent(w.T, w.stored, want)
	if got, err := w.c.ReadFile(w.Context(), string(w.path)); err != nil || string(got) != want {
		w.Errorf("the cluster has %q: %v; want %q", got, err, want)
	}
}

func (w writerPair) refused(err error) {
	w.Helper()
	if !errors.Is(err, syscall.ESTALE) {
		w.Errorf("got %v, want ESTALE", err)
	}
}

// twoWriterCases all begin with a file that holds eight dots.
var twoWriterCases = map[string]func(writerPair){
	"disjoint and overlapping writes": func(w writerPair) {
		x, y := w.open(w.a, os.O_RDWR), w.open(w.b, os.O_RDWR)
		w.pwrite(x, 0, "AAAA")
		w.pwrite(x, 10, "A")
		w.pwrite(y, 3, "BBB")
		ok(w.T, x.Sync(), y.Sync())
		got := make([]byte, 20)
		if n, _ := y.ReadAt(got, 0); string(got[:n]) != "AAABBB..\x00\x00A" {
			w.Errorf("after its fsync the second writer reads %q", got[:n])
		}
		w.checkEverywhere("AAABBB..\x00\x00A")
	},
	"appends by open descriptors": func(w writerPair) {
		x, y := w.open(w.a, os.O_WRONLY|os.O_APPEND), w.open(w.b, os.O_WRONLY|os.O_APPEND)
		for range 2 {
			w.pwrite(x, 0, "a")
			w.pwrite(y, 0, "b")
			ok(w.T, x.Sync(), y.Sync())
		}
		w.checkEverywhere("........abab")
	},
	"an open merges another client's append": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		writeFile(w.T, w.b, "........b")
		checkContent(w.T, w.a, "........ba")
		ok(w.T, x.Close())
		w.checkEverywhere("........ba")
	},
	"a write does not undo a truncation": func(w writerPair) {
		x := w.open(w.a, os.O_RDWR)
		w.pwrite(x, 1, "A")
		ok(w.T, os.Truncate(w.b, 3), x.Close())
		w.checkEverywhere(".A.")
	},
	"a truncation keeps earlier writes": func(w writerPair) {
		x, y := w.open(w.a, os.O_RDWR), w.open(w.b, os.O_RDWR)
		w.pwrite(y, 0, "BB")
		ok(w.T, y.Close(), x.Truncate(4), x.Close())
		w.checkEverywhere("BB..")
	},
	"a truncation does not discard later writes": func(w writerPair) {
		x, y := w.open(w.a, os.O_WRONLY|os.O_TRUNC), w.open(w.b, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "mine")
		w.pwrite(y, 0, "b")
		ok(w.T, y.Close())
		w.refused(x.Close())
		w.checkEverywhere("........b")
		kept, _ := filepath.Glob(filepath.Join(w.staging, "unsent-*-"+w.path.Name()+".*"))
		if len(kept) != 1 {
			w.Fatalf("preserved files: %v", kept)
		}
		checkContent(w.T, kept[0], "mine")
	},
	"writes fail after a refused truncation": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_TRUNC)
		writeFile(w.T, w.b, "........b")
		w.refused(x.Sync())
		if _, err := x.WriteString("a"); !errors.Is(err, syscall.EIO) {
			w.Errorf("write: %v", err)
		}
		w.checkEverywhere("........b")
	},
	"identical rewrites": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_TRUNC)
		w.pwrite(x, 0, "same")
		writeFile(w.T, w.b, "same")
		ok(w.T, x.Close())
		w.checkEverywhere("same")
	},
	"both create and write their parts": func(w writerPair) {
		ok(w.T, os.Remove(w.a))
		x, y := w.open(w.a, os.O_CREATE|os.O_TRUNC|os.O_WRONLY), w.open(w.b, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
		w.pwrite(x, 0, "AA")
		w.pwrite(y, 2, "BB")
		ok(w.T, y.Close(), x.Close())
		w.checkEverywhere("AABB")
	},
	"removed": func(w writerPair) {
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
	"replaced": func(w writerPair) {
		x := w.open(w.a, os.O_RDWR)
		w.pwrite(x, 0, "A")
		writeFile(w.T, w.b+".new", "new")
		ok(w.T, os.Rename(w.b+".new", w.b))
		w.refused(x.Chmod(0o600))
		w.refused(x.Close())
		w.checkEverywhere("new")
	},
	"rotated": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "old")
		ok(w.T, os.Rename(w.b, w.b+".1"))
		y := w.open(w.a, os.O_WRONLY|os.O_APPEND|os.O_CREATE)
		w.pwrite(y, 0, "new")
		ok(w.T, y.Close(), x.Close())
		w.checkEverywhere("new")
		checkContent(w.T, w.b+".1", "........old")
	},
	"attributes": func(w writerPair) {
		x := w.open(w.a, os.O_RDWR)
		when := time.Unix(1_000_000, 0)
		w.pwrite(x, 0, "A")
		ok(w.T, x.Chmod(0o600), os.Chmod(w.b, 0o440), os.Chtimes(w.b, when, when),
			unix.Setxattr(w.b, "user.k", []byte("v"), 0))
		ok(w.T, os.Chown(w.b, 1234, 1234), x.Close())
		s, err := w.c.Stat(w.Context(), string(w.path))
		if err != nil || s.Mode != 0o440 || s.Owner != "1234" || !s.ModTime.Equal(when) ||
			string(s.Xattr["user.k"]) != "v" {
			w.Errorf("the cluster has %+v: %v", s, err)
		}
		w.checkEverywhere("A.......")
	},
	"a write after another's utimes moves the time": func(w writerPair) {
		x := w.open(w.a, os.O_RDWR)
		when := time.Unix(1_000_000, 0)
		ok(w.T, os.Chtimes(w.b, when, when))
		w.pwrite(x, 0, "A")
		ok(w.T, x.Chmod(0o600), x.Close())
		if s, err := w.c.Stat(w.Context(), string(w.path)); err != nil || s.ModTime.Equal(when) {
			w.Errorf("the cluster has %+v: %v", s, err)
		}
	},
	"a plain client": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		ok(w.T, w.c.WriteFile(w.Context(), string(w.path), []byte("put")), x.Close())
		w.checkEverywhere("puta")
	},
	"a program that writes to the under store": func(w writerPair) {
		x := w.open(w.a, os.O_WRONLY|os.O_APPEND)
		w.pwrite(x, 0, "a")
		writeFile(w.T, w.stored, "foreign")
		ok(w.T, x.Close())
		w.checkEverywhere("foreigna")
	},
	"an upload that ends after it was superseded": func(w writerPair) {
		late, err := w.c.Create(w.Context(), string(w.path), client.WithOverwrite())
		ok(w.T, err)
		_, err = late.Write([]byte("late"))
		ok(w.T, err)
		writeFile(w.T, w.b+".new", "new")
		ok(w.T, os.Rename(w.b+".new", w.b))
		if err := late.Close(); !dfs.IsKind(err, dfs.Stale) {
			w.Errorf("the late writer got %v", err)
		}
		w.checkEverywhere("new")
	},
	"F_SETFL": func(w writerPair) {
		x := w.open(w.a, os.O_RDWR|os.O_APPEND)
		_, err := unix.FcntlInt(x.Fd(), unix.F_SETFL, 0)
		w.pwrite(x, 0, "bb")
		y := w.open(w.b, os.O_RDWR)
		_, errY := unix.FcntlInt(y.Fd(), unix.F_SETFL, unix.O_APPEND)
		w.pwrite(y, 0, "y")
		w.pwrite(x, 8, "x")
		ok(w.T, err, errY, x.Close(), y.Close())
		w.checkEverywhere("bb......xy")
	},
	"400 appends": func(w writerPair) {
		var wg sync.WaitGroup
		var want []string
		ok(w.T, os.Remove(w.a))

		for i, path := range []string{w.a, w.b, w.a, w.b} {
			for j := range 100 {
				want = append(want, fmt.Sprintf("%d-%d", i, j))
			}
			wg.Go(func() {
				script := fmt.Sprintf(`for j in $(seq 0 99); do echo %d-$j >> '%s'; done`, i, path)
				if out, err := shellIn(w.Context(), "/", script).CombinedOutput(); err != nil || len(out) > 0 {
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
		w.checkEverywhere(string(text))
	},
}

// TestTwoWriters checks that a flush never undoes another client's acknowledged change.
func TestTwoWriters(t *testing.T) {
	testenv.NeedRoot(t)
	c, _ := clusterOf(t, 1, 3)
	store, staging := t.TempDir(), t.TempDir()
	ok(t, admin.For(c[2]).Mount(t.Context(), admin.Mount{Path: "/s", URI: "file://" + store, SyncInterval: -1}))

	one, two := mount(t, c[0], Options{Root: "/s", StagingDir: staging}), mount(t, c[1], Options{Root: "/s"})
	for name, test := range twoWriterCases {
		t.Run(name, func(t *testing.T) {
			file := strings.NewReplacer(" ", "-", "'", "").Replace(name)
			w := writerPair{
				t, filepath.Join(one, file), filepath.Join(two, file), dfs.Path("/s/" + file), c[2],
				filepath.Join(store, file), staging,
			}
			writeFile(t, w.a, "........")
			test(w)
		})
	}

	if left, _ := filepath.Glob(filepath.Join(store, ".forebay-tmp-*")); len(left) > 0 {
		t.Errorf("left in the under store: %v", left)
	}
}

// TestRetryAfterFailedCreate checks that a program can write a new file again at once after its
// close has failed. The mount is then still removing the empty file of the first attempt.
func TestRetryAfterFailedCreate(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	ok(t, os.Mkdir(point+"/team", 0o755), admin.For(c).SetQuota(t.Context(), "/team", nil, new(int64(1000))))

	// This open has got the file's status before the removal.
	f := testFSOf(assemble(t, c, Options{Root: "/team"}))
	created := f.create(t, "late", syscall.O_WRONLY|syscall.O_TRUNC)
	n := f.nodeAt("late")
	late := content.OpenRequest{Node: n, Status: f.Files.Of(n).BaseStatus(), Flags: syscall.O_WRONLY}
	wantStatus(t, fuse.OK, f.write(created.Fh, 0, strings.Repeat("x", 2000)))
	f.Release(nil, &fuse.ReleaseIn{Fh: created.Fh})
	if _, err := f.Files.Of(n).Open(late); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("an open of the removed file returned %v, want Stale", err)
	}

	for i := range 60 {
		path := fmt.Sprint("/team/", i)
		wantErr(t, "a write beyond the quota", os.WriteFile(point+path, make([]byte, 2000), 0o644), syscall.EDQUOT)
		for range i % 20 { // Vary the delay.
			_, _ = os.Stat(point + "/missing")
		}

		writeFile(t, point+path, "x")
		checkClusterFile(t, c, dfs.Path(path), "x")
	}
}
