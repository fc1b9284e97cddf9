//go:build e2e

package executor_test

import (
	"maps"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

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
