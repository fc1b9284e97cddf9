package executor_test

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// stores is a cluster with three local stores, in which /hot/d/log contains MONDAY and is archived
// at /cold/hot/d/log.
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
	s.hold(&proto.Policy{MoveTo: "/cold"})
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

// rotate renames the archived file /hot/d/log to log.1 and writes a new log.
func (s *stores) rotate() {
	s.must(s.c.Rename(s.Context(), "/hot/d/log", "/hot/d/log.1"))
	s.put("/hot/d/log", "TUESDAY")
}

// hold enforces one policy, on /hot by default.
func (s *stores) hold(p *proto.Policy) {
	s.Helper()
	p.Name = "p"
	if p.Pattern == "" {
		p.Pattern = "/hot"
	}

	j := &proto.Job{
		Spec: &proto.JobSpec{Kind: job.Enforce}, Roots: []*proto.JobRoot{{Path: p.Pattern}},
		Owner: &proto.Identity{User: "root"}, Counts: &proto.JobCounts{},
	}
	if r := executor.TryTask(s.Context(), s.c, j, &proto.JobTask{Job: 1, Id: 1, Range: &proto.JobRange{}},
		p); r.Error != nil || len(r.Problems) > 0 {
		s.Fatal(r)
	}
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

	if spec.Delete {
		if last := executor.Try(s.Context(), s.c, spec, proto.JobAction_JOB_PRUNE); last.Error != nil {
			s.Fatal(last)
		}
	}
	return r
}

func deleting(spec *proto.JobSpec)  { spec.Delete = true }
func verifying(spec *proto.JobSpec) { spec.Verify = true }

// onDisks returns the contents of the regular files in the stores, with numbers removed from names.
func (s *stores) onDisks() map[string]string {
	all := map[string]string{}
	for at, dir := range s.dirs {
		s.must(filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				text, _ := os.ReadFile(p)
				all[at+regexp.MustCompile(`~\d+~`).ReplaceAllString(p[len(dir):], "~")] = string(text)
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

// TestArchivedFiles checks how jobs and policies treat an archived file, which is a symbolic link
// to content in another under store. They must operate on the content, never lose it, and remove it
// together with the link.
func TestArchivedFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	type files = map[string]string
	const log, kept = "/hot/d/log", "/cold/hot/d/log"
	for name, c := range map[string]struct {
		do func(s *stores)
		// Expected file contents by path, as read through Forebay (where "" means NotFound) and as
		// found in the under stores.
		reads, stored files
	}{
		"rotated": {func(s *stores) { s.rotate(); s.hold(&proto.Policy{MoveTo: "/cold"}) },
			files{log + ".1": "MONDAY", log: "TUESDAY"}, files{kept: "MONDAY", kept + ".~": "TUESDAY"}},
		"archive path already taken": {func(s *stores) {
			s.put("/hot/d/f", "moved")
			s.put("/cold/hot/d/f", "own")
			s.hold(&proto.Policy{MoveTo: "/cold"})
		}, files{"/hot/d/f": "moved"}, files{kept: "MONDAY", "/cold/hot/d/f": "own", "/cold/hot/d/f.~": "moved"}},
		"hard-linked file": {func(s *stores) {
			s.put("/hot/d/f", "stays")
			_, err := s.c.Link(s.Context(), "/hot/d/f", "/hot/d/g")
			s.must(err)
			s.hold(&proto.Policy{MoveTo: "/cold"})
		}, files{"/hot/d/g": "stays"}, files{kept: "MONDAY", "/hot/d/f": "stays"}},
		"copied": {func(s *stores) { s.job(job.Copy, "/hot/d", "/other/d", 0, verifying) },
			files{log: "MONDAY"}, files{kept: "MONDAY", "/other/d/log": "MONDAY"}},
		"moved on": {func(s *stores) {
			s.job(job.Move, "/hot/d", "/other/d", 0)
		}, files{log: ""}, files{"/other/d/log": "MONDAY"}},
		"renamed": {func(s *stores) {
			s.job(job.Move, "/hot/d", "/hot/e", 0)
		}, files{"/hot/e/log": "MONDAY"}, files{kept: "MONDAY"}},
		"moved onto its content": {func(s *stores) {
			s.job(job.Move, "/hot/d", "/cold/hot/d", 0, verifying)
			// Jobs never overwrite archived content while a symbolic link points to it. The move
			// has removed the link, so the following copy job must succeed.
			s.put("/other/log", "NEW")
			s.job(job.Copy, "/other/log", kept, 0)
		}, files{log: ""}, files{kept: "NEW", "/other/log": "NEW"}},
		"synced onto its content": {func(s *stores) {
			s.job(job.Copy, "/hot/d", "/cold/hot/d", 0, deleting, verifying)
		}, files{log: "MONDAY"}, files{kept: "MONDAY"}},
		"different file copied onto the content": {func(s *stores) {
			s.rotate()
			s.job(job.Copy, "/hot/d", "/cold/hot/d", 1)
		},
			files{log + ".1": "MONDAY"}, files{kept: "MONDAY", kept + ".1": "MONDAY", log: "TUESDAY"}},
		"different file moved onto the content": {func(s *stores) {
			s.put("/cold/e/log", "NEW")
			s.job(job.Move, "/cold/e", "/cold/hot/d", 1)
		},
			files{log: "MONDAY"}, files{kept: "MONDAY", "/cold/e/log": "NEW"}},
		"not pruned": {func(s *stores) { s.put("/other/f", "f"); s.job(job.Copy, "/other", "/cold/hot", 0, deleting) },
			files{log: "MONDAY"}, files{kept: "MONDAY", "/other/f": "f", "/cold/hot/f": "f"}},
		"pruned with its link": {func(s *stores) {
			s.put("/other/f", "f")
			s.job(job.Copy, "/other", "/hot/d", 0, deleting)
		},
			files{log: ""}, files{"/other/f": "f", "/hot/d/f": "f"}},
		"moved back": {func(s *stores) {
			s.job(job.Move, "/cold/hot/d", "/hot/d", 0)
		}, files{log: "MONDAY"}, files{log: "MONDAY"}},
		"moved back after a rotation": {func(s *stores) {
			s.rotate()
			s.hold(&proto.Policy{MoveTo: "/cold"})
			s.job(job.Move, "/cold/hot/d", "/hot/d", 2)
			s.job(job.Copy, "/cold/hot/d", "/hot/d", 1, deleting)
		}, files{log + ".1": "MONDAY", log: "TUESDAY"},
			files{kept: "MONDAY", kept + ".~": "TUESDAY", log + ".~": "TUESDAY"}},
		"moved back after archiving twice": {func(s *stores) {
			s.hold(&proto.Policy{Pattern: "/cold", MoveTo: "/other"})
			s.job(job.Move, "/cold/hot/d", "/hot/d", 0)
		}, files{log: "MONDAY", kept: ""}, files{log: "MONDAY"}},
		"content moved away from its symlink": {func(s *stores) {
			s.job(job.Move, "/cold/hot", "/other/x", 1)
			s.job(job.Move, "/cold/hot", "/cold/x", 1)
		},
			files{log: "MONDAY"}, files{kept: "MONDAY"}},
		"hard-linked symlink": {func(s *stores) {
			_, err := s.c.Link(s.Context(), log, "/hot/second")
			s.must(err)
			s.job(job.Move, "/cold/hot/d", "/hot/d", 1)
			s.hold(&proto.Policy{Pattern: "/hot/d", Expire: new(true)})
		}, files{log: "", "/hot/second": "MONDAY"}, files{kept: "MONDAY"}},
		"replaced by a file of equal length and time": {func(s *stores) {
			s.must(s.c.WriteFile(s.Context(), "/other/log", []byte("FRIDAY"),
				client.WithModTime(stat(s.T, s.c, kept).ModTime)))
			s.job(job.Move, "/other/log", log, 0)
		}, files{log: "FRIDAY"}, files{log: "FRIDAY"}},
		"content replaced by a symlink": {func(s *stores) {
			s.put("/hot/secret", "secret")
			s.must(s.c.Remove(s.Context(), kept, client.RemoveOptions{}))
			s.must(s.c.Symlink(s.Context(), "/hot/secret", kept))
			s.job(job.Copy, "/hot/d", "/other/d", 0)
		}, nil, files{"/hot/secret": "secret"}},
		"archived by two executors": {func(s *stores) {
			s.put("/hot/d/f", "twice")
			before := stat(s.T, s.c, "/hot/d/f")
			s.hold(&proto.Policy{MoveTo: "/cold"})
			s.must(s.c.SetXattr(s.Context(), "/cold/hot/d/f", dfs.ArchivedXattr,
				dfs.ArchiveMark(before.ID, 0), client.XattrAny))
			s.must(executor.Archive(s.Context(), s.c, before, "/cold"))
			s.hold(&proto.Policy{Expire: new(true)})
		}, nil, files{}},
		"replaced": {func(s *stores) { s.put("/other/log", "NEW"); s.job(job.Copy, "/other", "/hot/d", 0) },
			files{log: "NEW"}, files{log: "NEW", "/other/log": "NEW"}},
		"archived copy still counts as up to date": {func(s *stores) {
			s.put("/other/f", "f")
			s.job(job.Copy, "/other", "/hot/e", 0)
			s.hold(&proto.Policy{MoveTo: "/cold"})
			s.job(job.Copy, "/other", "/hot/e", 0, verifying)
		}, files{"/hot/e/f": "f"}, files{kept: "MONDAY", "/other/f": "f", "/cold/hot/e/f": "f"}},
		"expired by its length": {func(s *stores) {
			s.hold(&proto.Policy{Expire: new(true), LargerBytes: 5})
		}, files{log: ""}, files{}},
		"too short to expire": {func(s *stores) {
			s.hold(&proto.Policy{Expire: new(true), LargerBytes: 6})
		}, files{log: "MONDAY"}, files{kept: "MONDAY"}},
		"archived twice, then expired": {func(s *stores) {
			s.hold(&proto.Policy{Pattern: "/cold", MoveTo: "/other"})
			s.hold(&proto.Policy{Expire: new(true), LargerBytes: 5})
		}, files{log: "", kept: ""}, files{}},
		"expiring a forged symlink keeps the content": {func(s *stores) {
			s.must(s.c.Symlink(s.Context(), kept, "/other/forged"))
			s.must(s.c.SetXattr(s.Context(), "/other/forged", dfs.MovedXattr, nil, client.XattrAny))
			s.hold(&proto.Policy{Pattern: "/other", Expire: new(true)})
		}, files{log: "MONDAY", "/other/forged": ""}, files{kept: "MONDAY"}},
		"user symlink copied or moved onto its target": {func(s *stores) {
			s.put("/other/f", "f")
			s.must(s.c.Symlink(s.Context(), "../other/f", "/hot/f"))
			s.job(job.Copy, "/hot/f", "/other/f", 1)
			s.must(s.c.Symlink(s.Context(), "f", "/other/g"))
			s.job(job.Move, "/other/g", "/other/f", 1)
		}, files{"/hot/f": "f"}, files{kept: "MONDAY", "/other/f": "f"}},
		"loaded and pinned": {func(s *stores) {
			s.hold(&proto.Policy{Pin: new(true)})
			if r := s.job(job.Load, "/hot", "", 0); r.Counts.Bytes != int64(len("MONDAY")) ||
				!stat(s.T, s.c, kept).Pinned {
				s.Error(r)
			}
		}, files{log: "MONDAY"}, files{kept: "MONDAY"}},
		"content missing": {func(s *stores) {
			s.must(s.c.Remove(s.Context(), kept, client.RemoveOptions{}))
			s.job(job.Copy, "/hot/d", "/other/d", 1)
		}, nil, files{}},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			s := newStores(t)
			c.do(s)

			for p, want := range c.reads {
				if got, err := s.c.ReadFile(t.Context(), p); string(got) != want ||
					dfs.IsKind(err, dfs.NotFound) != (want == "") {
					t.Errorf("%s holds %q, %v; want %q", p, got, err, want)
				}
			}

			if got := s.onDisks(); !maps.Equal(got, c.stored) {
				t.Errorf("under store contents = %v, want %v", got, c.stored)
			}
		})
	}
}

// TestMarksNeedSuperuser checks that ordinary users cannot forge or remove the xattrs that tie an
// archived file's symbolic link to its content.
func TestMarksNeedSuperuser(t *testing.T) { testenv.Virtual(t, testMarksNeedSuperuser) }

func testMarksNeedSuperuser(t *testing.T) {
	testenv.NeedRoot(t)
	s := newStores(t)
	const link, content = "/hot/d/log", "/cold/hot/d/log"
	ctx := t.Context()
	owner := s.c.As(dfs.Identity{User: "daemon"})
	other := s.c.As(dfs.Identity{User: "nobody"})
	s.must(s.c.SetAttr(ctx, content, client.Attributes{Owner: new("daemon"), Mode: new(uint32(0o666))}))

	for i, err := range []error{
		other.SetXattr(ctx, link, dfs.ArchivedXattr, dfs.ArchiveMark(1, 2), client.XattrAny),
		other.RemoveXattr(ctx, link, dfs.MovedXattr),
		other.RemoveXattr(ctx, content, dfs.ArchivedXattr),
		owner.SetXattr(ctx, content, dfs.ArchivedXattr, nil, client.XattrAny),
		owner.SetXattr(ctx, content, dfs.MovedXattr, nil, client.XattrAny),
	} {
		if !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("attempt %d: %v", i, err)
		}
	}
	s.must(owner.RemoveXattr(ctx, content, dfs.ArchivedXattr))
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
