package executor_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// stores is a cluster with three local stores, in which /hot/d/log contains MONDAY.
type stores struct {
	*testing.T
	c    *client.Client
	dirs map[string]string
}

func newStores(t *testing.T) *stores {
	s := &stores{T: t, c: connect(t), dirs: map[string]string{}}
	for _, p := range []dfs.Path{"/hot", "/cold", "/other"} {
		s.dirs[string(p)] = mount(t, s.c, p)
	}
	s.put("/hot/d/log", "MONDAY")
	return s
}

func (s *stores) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *stores) put(p dfs.Path, text string) {
	s.Helper()
	s.must(s.c.WriteFile(s.Context(), string(p), []byte(text), client.WithParents()))
}

// job runs all steps of a job and expects the given number of failed files.
func (s *stores) job(kind, from, to string, failed int64, change ...func(*proto.JobSpec)) *proto.ReportTaskRequest {
	s.Helper()
	spec := &proto.JobSpec{Kind: kind, Paths: []string{from}, Target: to}
	for _, f := range change {
		f(spec)
	}

	executor.ListAll(s.Context(), s.c, spec, []*proto.JobRoot{{Path: from}})
	r := work(s.T, s.c, spec)
	if r.Error != nil || r.Counts.Failed != failed {
		s.Fatal(r)
	}

	return r
}
func verifying(spec *proto.JobSpec) { spec.Verify = true }

// onDisks returns the contents of the regular files in the stores.
func (s *stores) onDisks() map[string]string {
	all := map[string]string{}
	for at, dir := range s.dirs {
		s.must(filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				text, _ := os.ReadFile(p)
				all[at+p[len(dir):]] = string(text)
			}
			return err
		}))
	}
	return all
}

// rot corrupts a file's first byte in its store, keeping its length and time.
func (s *stores) rot(mount, name string) {
	p := filepath.Join(s.dirs[mount], name)
	info, err := os.Stat(p)
	s.must(err)
	f, err := os.OpenFile(p, os.O_WRONLY, 0)
	s.must(err)
	_, err = f.WriteString("?")
	s.must(err)
	s.must(f.Close())
	s.must(os.Chtimes(p, info.ModTime(), info.ModTime()))
}

// TestTargetStoreDecides checks that a job copies a file again if the copy is missing or corrupt in
// the target's under store, even though the namespace or the cache still has it.
func TestTargetStoreDecides(t *testing.T) { testenv.Virtual(t, testTargetStoreDecides) }

func testTargetStoreDecides(t *testing.T) {
	s := newStores(t)
	s.put("/other/d/f", "right")

	for _, from := range []string{"/other/d", "/other/d", "/other/d/f"} {
		_ = os.Remove(filepath.Join(s.dirs["/cold"], "d/f")) // It does not exist the first time.
		if r := s.job(job.Copy, from, "/cold"+strings.TrimPrefix(from, "/other"), 0); r.Counts.Unchanged != 0 {
			t.Errorf("%s: %v", from, r)
		}
	}

	s.job(job.Load, "/cold/d", "", 0)
	s.rot("/cold", "d/f")
	s.job(job.Move, "/other/d", "/cold/d", 0, verifying)
	if got := s.onDisks(); got["/cold/d/f"] != "right" || got["/other/d/f"] != "" {
		t.Errorf("under store contents = %v, want an intact /cold/d/f and no /other/d/f", got)
	}
}

// TestListingsWarn checks the warnings for unmatched patterns, symbolic links and loads that exceed
// the cache.
func TestListingsWarn(t *testing.T) { testenv.Virtual(t, testListingsWarn) }

func testListingsWarn(t *testing.T) {
	s := newStores(t)
	s.must(s.c.Symlink(t.Context(), "/hot/d", "/other/link"))
	large := filepath.Join(s.dirs["/other"], "large")
	s.must(os.WriteFile(large, nil, 0o644))
	s.must(os.Truncate(large, 40<<20)) // The worker has 64 MiB.

	for want, c := range map[string]struct {
		roots    []*proto.JobRoot
		replicas int32
	}{
		"": {
			roots: []*proto.JobRoot{{Path: "/other/large"}, {Path: "/hot/d/log"}, {Path: "/hot", Pattern: "/hot/*"}},
		},
		"nothing matches /hot/*.x": {roots: []*proto.JobRoot{{Path: "/hot", Pattern: "/hot/*.x"}, {Path: "/cold"}}},
		"name /hot/d":              {roots: []*proto.JobRoot{{Path: "/other/link"}}},
		"more than the 64 MiB":     {roots: []*proto.JobRoot{{Path: "/other"}}, replicas: 2},
	} {
		var told []string
		for _, r := range executor.ListAll(t.Context(), s.c,
			&proto.JobSpec{Kind: job.Load, Replicas: c.replicas}, c.roots) {
			told = append(told, r.Problems...)
		}
		if len(told) != min(len(want), 1) || !strings.Contains(strings.Join(told, ""), want) {
			t.Errorf("%v: %q, want %q", c.roots, told, want)
		}
	}
}

// TestRewriteWithSameTime checks that a file is read, copied and moved with its new bytes after a
// rewrite that keeps its length and time, and that Forebay's own changes keep it cached.
func TestRewriteWithSameTime(t *testing.T) { testenv.Virtual(t, testRewriteWithSameTime) }

func testRewriteWithSameTime(t *testing.T) {
	s := newStores(t)
	ctx := t.Context()
	version := func(p string) uint64 {
		status, err := s.c.Stat(ctx, p, client.WithSyncInterval(0))
		s.must(err)
		return status.Version
	}

	s.put("/other/d/tmp", "right")
	written := version("/other/d/tmp")
	s.must(s.c.Rename(ctx, "/other/d/tmp", "/other/d/f"))
	s.must(s.c.SetAttr(ctx, "/other/d/f", client.Attributes{Mode: new(uint32(0o600))}))
	if now := version("/other/d/f"); written != 1 || now != written {
		t.Errorf("the file has version %d after its write, and %d after a rename and a chmod", written, now)
	}

	s.job(job.Copy, "/other/d", "/cold/d", 0)
	testenv.Until(t, "the rewrite is noticed", func() bool { // The kernel's clock may be coarse.
		s.rot("/other", "d/f")
		return version("/other/d/f") != written
	})
	if got, err := s.c.ReadFile(ctx, "/other/d/f"); err != nil || string(got) != "?ight" {
		t.Errorf("read %q, %v", got, err)
	}

	s.job(job.Copy, "/other/d", "/cold/d", 0)
	if got := s.onDisks()["/cold/d/f"]; got != "?ight" {
		t.Errorf("the second copy has %q", got)
	}
}

// TestMoveReadsTheStore checks that a move trusts neither the cache nor an earlier copy. A write
// through a mapping changes no time once its page is dirty.
func TestMoveReadsTheStore(t *testing.T) { testenv.Virtual(t, testMoveReadsTheStore) }

func testMoveReadsTheStore(t *testing.T) {
	s := newStores(t)
	f, err := os.OpenFile(filepath.Join(s.dirs["/hot"], "d/log"), os.O_RDWR, 0)
	s.must(err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, len("MONDAY"), unix.PROT_WRITE, unix.MAP_SHARED)
	s.must(errors.Join(err, f.Close()))
	mapped[0] = 'M'

	s.job(job.Load, "/hot/d", "", 0)
	s.job(job.Copy, "/hot/d", "/cold/d", 0)
	copy(mapped, "FRIDAY")
	s.must(unix.Munmap(mapped))

	s.job(job.Move, "/hot/d", "/cold/d", 0)
	if got := s.onDisks(); got["/cold/d/log"] != "FRIDAY" || len(got) != 1 {
		t.Errorf("the stores have %v", got)
	}
}
