//go:build integration

package drivers_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// openFiles is a directory in HDFS, mounted at dir, in which Hadoop's client has files open.
type openFiles struct {
	*testing.T
	c        cluster
	s        *server
	uri, dir string
	cold     string // a local directory that is mounted at dir + "-cold"
}

// flushed has the open files of an openFiles, and the sizes of the writes that were flushed. The
// NameNode knows none of the bytes of "new", and not the last write of the others.
var flushed = map[string][]int{"log": {20, 1_000_080}, "new": {0}, "appended": {5, 7}}

func (c cluster) newOpenFiles(t *testing.T, s *server) *openFiles {
	f := &openFiles{T: t, c: c, s: s, uri: s.newURI(t), cold: t.TempDir()}
	f.dir = "/open-" + t.Name()[strings.LastIndex(t.Name(), "/")+1:]
	c.forebay(t, s, "fs", "mount", f.dir, f.uri)
	c.forebay(t, nil, "fs", "mount", f.dir+"-cold", f.cold)

	// The first part of "appended" is cached when the file is opened again.
	store := s.open(t, f.uri, nil)
	ufstest.Put(t.Context(), t, store, "d/closed", []byte("closed"))
	ufstest.Put(t.Context(), t, store, "d/appended", []byte("xxxxx"))
	c.forebay(t, nil, "fs", "load", f.dir)

	f.command("flush 7", "appended")
	f.command("flush 20", "log")
	f.command("flush 1000080", "log")
	f.command("flush 0", "new")
	return f
}

// command has Hadoop's client act on a file.
func (f *openFiles) command(verb, name string) {
	f.Helper()
	must(f.T, f.s.Command(f.Context(), fmt.Sprintf("%s %s/d/%s", verb, strings.TrimPrefix(f.uri, f.s.Root), name)))
}

// try runs a command that may fail.
func (f *openFiles) try(args ...string) (string, error) {
	cmd := exec.CommandContext(f.Context(), f.c.binary, append([]string{"--master", f.c.Masters()[0]}, args...)...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// refused runs a command that must fail, and must name the given files as open.
func (f *openFiles) refused(names []string, args ...string) {
	f.Helper()
	out, err := f.try(args...)
	if err == nil || !reportsOpen(out, names) {
		f.Errorf("%q: %v, want an error about %q:\n%.2000s", args, err, names, out)
	}
}

func reportsOpen(out string, names []string) bool {
	missing := func(name string) bool { return !strings.Contains(out, "/d/"+name) }
	return strings.Contains(out, "open for writing") && !slices.ContainsFunc(names, missing)
}

// closeAll closes the files, which fails if one has been removed. It returns their contents.
func (f *openFiles) closeAll() map[string]string {
	contents := map[string]string{}
	for name, sizes := range flushed {
		f.command("close", name)
		contents[name] = ""
		for _, size := range sizes {
			contents[name] += strings.Repeat("x", size)
		}
	}
	return contents
}

// expectCopies checks that the local directory dir has the file "closed" and the given others.
func (f *openFiles) expectCopies(dir string, others map[string]string) {
	f.Helper()
	want := map[string]string{"closed": "closed"}
	maps.Copy(want, others)
	if got := readTree(f.T, dir); !maps.Equal(got, want) {
		f.Errorf("%s has %.20q, want %.20q", dir, got, want)
	}
}

// testOpenFiles checks that nothing copies, records or removes a part of a file that Hadoop's
// client has flushed but not closed, and that the whole file is available once it is closed.
func (c cluster) testOpenFiles(t *testing.T, s *server) {
	all := slices.Sorted(maps.Keys(flushed))

	t.Run("move", func(t *testing.T) {
		f := c.newOpenFiles(t, s)
		move := []string{"fs", "mv", "-fT", "--verify", f.dir + "/d", f.dir + "-cold/d"}
		f.refused(all, move...)
		f.expectCopies(f.cold+"/d", nil)

		whole := f.closeAll()
		c.forebay(t, nil, move...)
		f.expectCopies(f.cold+"/d", whole)
	})

	t.Run("read", func(t *testing.T) {
		f := c.newOpenFiles(t, s)
		f.refused(all, "fs", "load", f.dir)
		f.refused(all, "fs", "cp", "-rT", f.dir+"/d", f.dir+"-cold/d")

		mount := c.fuse(t) + f.dir + "/d/"
		for _, name := range all {
			f.refused(nil, "fs", "cat", f.dir+"/d/"+name)
			f.refused(nil, "fs", "cp", f.dir+"/d/"+name, f.dir+"-cold/d/"+name)
			if got, err := os.ReadFile(mount + name); err == nil {
				t.Errorf("the mount returns %d bytes of %s", len(got), name)
			}
		}
		f.expectCopies(f.cold+"/d", nil)

		for name, want := range f.closeAll() {
			testenv.Until(t, "the mount no longer returns ESTALE", func() bool {
				got, err := os.ReadFile(mount + name)
				if err == nil && string(got) != want {
					t.Errorf("the mount returns %d bytes of the closed %s, want %d", len(got), name, len(want))
				}
				return err == nil
			})
			if got := c.forebay(t, nil, "fs", "cat", f.dir+"/d/"+name); got != want {
				t.Errorf("%s has %d bytes after it was closed, want %d", name, len(got), len(want))
			}
		}
	})

	t.Run("migrate", func(t *testing.T) {
		f := c.newOpenFiles(t, s)
		target := t.TempDir()
		f.refused(all, "fs", "migrate", f.dir, target, "--verify")

		whole := f.closeAll()
		c.forebay(t, nil, "fs", "migrate", f.dir, target, "--verify")
		f.expectCopies(target+"/d", whole)
	})

	t.Run("snapshot", func(t *testing.T) {
		f := c.newOpenFiles(t, s)
		for name, flags := range map[string][]string{"plain": nil, "copied": {"--copy-to", f.dir + "-cold"}} {
			out := c.forebay(t, nil, append([]string{"snapshot", "create", f.dir + "/d", name}, flags...)...)
			listed := c.forebay(t, nil, "fs", "ls", f.dir+"/d/.snapshot/"+name)
			if strings.Count(out, "it is being written") != len(all) || strings.Count(listed, "\n") != 1 {
				t.Errorf("%s\nthe snapshot %s has:\n%s", out, name, listed)
			}
		}
		f.closeAll()
	})

	for name, action := range map[string]string{"expire": "--expire", "tier": "--move-to=/open-tier-cold"} {
		t.Run(name, func(t *testing.T) {
			f := c.newOpenFiles(t, s)
			c.forebay(t, nil, "fs", "ls", "--sync", "0s", f.dir+"/d")
			c.forebay(t, nil, "policy", "add", name, f.dir+"/d", action, "--yes")
			defer c.forebay(t, nil, "policy", "rm", name)

			testenv.UntilWithin(t, time.Minute, "a run reports the open files", func() bool {
				out, _ := f.try("policy", "run")
				return reportsOpen(out, all)
			})
			if left := names(t, s.open(t, f.uri, nil), "d"); left != strings.Join(all, " ") {
				t.Errorf("HDFS has %q, want %q", left, all)
			}
			f.closeAll()
		})
	}
}
