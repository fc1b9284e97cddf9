package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// linkToFile creates /m/real/f, and the link /m/in/link to its directory.
func (s *sharedStore) linkToFile() {
	s.Helper()
	s.check(s.client.WriteFile(s.ctx, "/m/real/f", []byte("data"), client.WithParents()))
	s.check(s.client.Symlink(s.ctx, "../real", "/m/in/link", client.WithParents()))
}

// linkOutside creates a link directly in the store.
func (s *sharedStore) linkOutside(target, name string) {
	s.Helper()
	s.check(ufs.Symlink(s.ctx, s.store.On(s.node), strings.TrimPrefix(name, "/m/"), target, ufs.Attributes{}))
}

// wantStoredLink checks the target of a link in the store.
func (s *sharedStore) wantStoredLink(name, want string) {
	s.Helper()
	if e, err := s.store.Peek(strings.TrimPrefix(name, "/m/")); err != nil || e.Symlink != want {
		s.Errorf("the store has %+v at %s, want the target %q: %v", e, name, want, err)
	}
}

// TestSymlinksGiveNoRights checks permissions, scopes and the clients that follow no links.
func TestSymlinksGiveNoRights(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.linkToFile()
		refused := func(c *client.Client, name string, kind dfs.Kind) {
			s.Helper()
			_, err := c.ReadFile(s.ctx, name)
			s.wantKind(err, kind)
			s.wantKind(c.WriteFile(s.ctx, name, nil), kind)
			s.wantKind(c.Remove(s.ctx, name, client.RemoveOptions{}), kind)
			s.wantKind(c.Rename(s.ctx, name, "/m/in/taken"), kind)
		}

		refused(fuseclient.For(s.client).AsGateway().As(s.client.Identity()), "/m/in/link/f", dfs.NotDirectory)

		scoped := s.client.As(dfs.Identity{User: "root", Scope: dfs.Scope{Path: "/m/in"}})
		s.check(scoped.Symlink(s.ctx, "..", "/m/in/up"))
		s.check(scoped.Symlink(s.ctx, "/m/none/../in", "/m/in/probe"))

		for _, name := range []string{"/m/in/link/f", "/m/in/up/real/f", "/m/in/up/none", "/m/in/probe/f"} {
			refused(scoped, name, dfs.PermissionDenied)
		}

		s.wantKind(scoped.Pin(s.ctx, "/m/in/up"), dfs.PermissionDenied)
		for _, err := range scoped.List(s.ctx, "/m/in/up") {
			s.wantKind(err, dfs.PermissionDenied)
		}
		s.check(scoped.Mkdir(s.ctx, "/m/in/up/in/d"))

		s.chmod("/m/real", 0o777)
		s.check(s.eve.Symlink(s.ctx, "in/d/../link", "/m/eves"))
		for _, dir := range []string{"/m/in", "/m/in/d", "/m/real"} {
			s.chmod(dir, 0o700)
			refused(s.eve, "/m/eves/f", dfs.PermissionDenied)
			s.chmod(dir, 0o777)
		}

		s.chmod("/m", 0o1777)
		s.wantKind(s.client.WriteFile(s.ctx, "/m/eves/f", nil), dfs.PermissionDenied)
		s.check(s.eve.WriteFile(s.ctx, "/m/eves/own", nil))
	})
}

// TestPlantedSymlinks checks which changes follow a link whose owner does not own its target.
func TestPlantedSymlinks(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.linkToFile()
		s.chmod("/m/in", 0o777)
		s.chmod("/m/real", 0o777)
		s.check(s.eve.Symlink(s.ctx, "link", "/m/in/planted"))

		open := client.Attributes{Mode: new(uint32(0o777))}
		s.wantKind(s.client.SetAttr(s.ctx, "/m/in/planted", open), dfs.PermissionDenied)
		s.wantKind(s.client.SetAttr(s.ctx, "/m/in/planted/f", open), dfs.PermissionDenied)
		s.wantKind(s.client.Remove(s.ctx, "/m/in/planted/f", client.RemoveOptions{}), dfs.PermissionDenied)

		colleague := s.client.As(dfs.Identity{User: "colleague"})
		s.check(colleague.WriteFile(s.ctx, "/m/in/planted/new", nil))
		s.wantKind(colleague.SetAttr(s.ctx, "/m/in/planted/new", open), dfs.PermissionDenied)
		s.check(colleague.SetAttr(s.ctx, "/m/in/link/new", open))

		s.check(s.eve.Mkdir(s.ctx, "/m/in/step9"))
		s.check(s.eve.Symlink(s.ctx, "step9", "/m/in/latest"))
		s.check(s.client.SetAttr(s.ctx, "/m/in/latest", open))
	})
}

// TestSymlinksPlantedInBucket checks that a link which another program has put into a bucket is not
// trusted as one of the directory's owner, whose name it bears.
func TestSymlinksPlantedInBucket(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		_, nestedURI, err := s.AddStore("nested")
		s.check(err)
		s.putOutside("/m/secret/f")
		s.putOutside("/m/in/step9/f")
		s.linkOutside("../secret", "/m/in/planted")
		s.linkOutside("nested", "/m/in/across")
		s.linkOutside("step9", "/m/in/latest")
		s.sync()
		s.check(admin.For(s.client).Mount(s.ctx, admin.Mount{Path: "/m/in/nested", URI: nestedURI}))
		s.chmod("/m/secret", 0o700)
		s.wantUnreadable("/m/in/planted/f")

		open := client.Attributes{Mode: new(uint32(0o777))}
		for _, link := range []string{"/m/in/planted", "/m/in/across"} {
			s.wantKind(s.client.SetAttr(s.ctx, link, open), dfs.PermissionDenied)
			s.wantKind(s.client.WriteFile(s.ctx, link+"/new", nil), dfs.PermissionDenied)
		}
		s.check(s.client.WriteFile(s.ctx, "/m/in/latest/new", nil))

		s.check(s.client.Symlink(s.ctx, "../secret", "/m/in/own"))
		s.sync()
		s.check(s.client.WriteFile(s.ctx, "/m/in/own/new", nil))

		s.chmod("/m/in", 0o1777)
		s.wantKind(s.client.WriteFile(s.ctx, "/m/in/latest/other", nil), dfs.PermissionDenied)
	})
}

// TestSymlinksSpareOtherWriters checks that a link and another program's entry never replace each
// other, even if the namespace has not seen that entry.
func TestSymlinksSpareOtherWriters(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.putOutside("/m/file")
		s.putOutside("/m/dir/file")
		for _, name := range []string{"/m/file", "/m/dir"} {
			if err := s.client.Symlink(s.ctx, "x", name); err == nil {
				s.Errorf("a link was created at %s", name)
			}
			s.wantStoredLink(name, "")
		}

		s.linkOutside("theirs", "/m/link")
		if err := s.client.WriteFile(s.ctx, "/m/link", []byte("data")); err == nil {
			s.Errorf("a file was written over a link")
		}
		s.wantStoredLink("/m/link", "theirs")
	})
}

// TestSymlinkIsStored checks that a new link brings its directories into the store, is not changed
// by a sync, and can be replaced by a file that is not uploaded yet.
func TestSymlinkIsStored(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.check(s.client.Mkdir(s.ctx, "/m/a", client.WithWriteType(dfs.WriteMustCache)))
		s.check(s.client.Symlink(s.ctx, "x", "/m/a/b/link", client.WithParents()))
		s.wantStoredLink("/m/a/b/link", "x")

		before := s.stat("/m/a/b/link")
		for _, dir := range []string{"/m/a", "/m/a/b"} {
			if state := s.stat(dir).Persist; state != dfs.Persisted {
				s.Errorf("%s is %v", dir, state)
			}
		}

		s.sync()
		if after := s.stat("/m/a/b/link"); after.File() != before.File() {
			s.Errorf("a sync has changed the link from %+v to %+v", before, after)
		}

		s.check(s.client.WriteFile(s.ctx, "/m/a/b/file", []byte("data"), client.WithMode(0o777),
			client.WithWriteType(dfs.WriteAsyncThrough)))
		s.check(s.client.Rename(s.ctx, "/m/a/b/file", "/m/a/b/link"))
		s.wait()
		s.wantStoredLink("/m/a/b/link", "")
	})
}

// TestSymlinksSurviveLostReplies checks that a retry takes the link of an earlier attempt for its
// own.
func TestSymlinksSurviveLostReplies(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		s.check(s.store.SetFaults(store.Faults{LostReplies: 0.4, Errors: 0.2}))
		for i := range 50 {
			name := fmt.Sprint("/m/link", i)
			s.check(s.client.Symlink(s.ctx, "target", name))
			s.wantStoredLink(name, "target")
		}
		s.check(s.store.SetFaults(store.Faults{}))
	})
}

// TestRemovalsStopAtSymlinks checks that a recursive removal does not reach a target.
func TestRemovalsStopAtSymlinks(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		for _, name := range []string{"/m/in/link/", "/m/in"} {
			s.linkToFile()
			s.check(s.client.Remove(s.ctx, name, client.RemoveOptions{Recursive: true, Force: true}))
			s.wantInStore("/m/real/f", true)
		}
	})
}

// TestSymlinksInStore checks that links which another program creates and switches obey the sync
// interval, and that known ones work during an outage.
func TestSymlinksInStore(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		leadsTo := func(want dfs.Path, opts ...client.StatOption) {
			t.Helper()
			if got, err := s.client.Stat(s.ctx, "/m/latest/f", opts...); err != nil || got.Path != want {
				t.Errorf("Stat = %v, %v; want %s", got, err, want)
			}
		}

		point := func(target string) {
			s.putOutside("/m/" + target + "/f")
			_ = s.store.Remove(s.ctx, "latest") // It is missing at first.
			s.linkOutside(target, "/m/latest")
		}

		point("v1")
		if !ufs.IsPOSIX(s.store.On(nil)) { // In a bucket, a recent listing answers for the ancestors.
			s.wait()
		}

		leadsTo("/m/v1/f")
		point("v2")
		leadsTo("/m/v2/f", client.WithSyncInterval(0))
		point("v3")
		s.wait()
		s.check(s.client.WriteFile(s.ctx, "/m/latest/new", nil))
		s.wantInStore("/m/v3/new", true)
		leadsTo("/m/v3/f")

		s.check(s.store.SetFaults(store.Faults{Stalled: true}))
		s.wait()
		leadsTo("/m/v3/f")
		s.check(s.store.SetFaults(store.Faults{}))
	})
}

// TestUnseenSymlinks checks that each operation finds a link that is new in the store, however much
// of the path the namespace knows.
func TestUnseenSymlinks(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		operations := map[string]func(dir string) error{
			"read": func(dir string) error { _, err := s.client.ReadFile(s.ctx, dir+"/f"); return err },
			"write": func(dir string) error {
				return s.client.WriteFile(s.ctx, dir+"/new", nil, client.WithParents())
			},
			"mkdir":  func(dir string) error { return s.client.Mkdir(s.ctx, dir+"/new", client.WithParents()) },
			"remove": func(dir string) error { return s.client.Remove(s.ctx, dir+"/f", client.RemoveOptions{}) },
			"rename": func(dir string) error { return s.client.Rename(s.ctx, dir+"/f", dir+"/g") },
			"list": func(dir string) (err error) {
				for _, err = range s.client.List(s.ctx, dir) {
				}
				return err
			},
		}

		for _, name := range slices.Sorted(maps.Keys(operations)) {
			for _, run := range []string{"/m/" + name + "/unknown", "/m/" + name + "/listed"} {
				s.putOutside(run + "/step9/sub/f")
				if strings.HasSuffix(run, "listed") {
					s.sync()
				}

				s.linkOutside("step9", run+"/latest")
				s.wait()
				if err := operations[name](run + "/latest/sub"); err != nil {
					s.Errorf("%s: %v", name, err)
				}
				s.wantStoredLink(run+"/latest", "step9")
			}
		}
	})
}

// TestSymlinkSwitchedDuringMutation switches a link at each stage of a slow mkdir through it. After
// the switch, the old target must not change.
func TestSymlinkSwitchedDuringMutation(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		for delay := time.Duration(0); delay < 200*time.Millisecond; delay += 5 * time.Millisecond {
			dir := "/m/" + delay.String()
			for _, name := range []string{"old", "new"} {
				s.check(s.client.Mkdir(s.ctx, dir+"/"+name, client.WithParents()))
				s.check(s.client.Symlink(s.ctx, name, dir+"/to-"+name, client.WithWriteType(dfs.WriteMustCache)))
			}

			var err error
			done := s.node.NewEvent()
			s.node.Go("mkdir", func() {
				defer done.Set()
				err = s.client.Mkdir(s.ctx, dir+"/to-old/d")
			})
			exists := func(name string) bool {
				_, err := s.client.Stat(s.ctx, dir+name, client.WithoutSync())
				return err == nil
			}

			s.check(s.node.Sleep(s.ctx, delay))
			s.check(s.client.Rename(s.ctx, dir+"/to-new", dir+"/to-old"))
			early := exists("/old/d")
			s.check(done.Wait(s.ctx))
			s.check(err)
			if exists("/old/d") != early || exists("/new/d") == early {
				s.Errorf("%s: the mkdir did not take effect where the link led at the time", dir)
			}
		}
	})
}

// TestJobsResolveSymlinks checks that a job's paths are resolved when it is submitted.
func TestJobsResolveSymlinks(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Jobs: true})
	b.step("create", func(ctx context.Context) error {
		if err := b.client.WriteFile(ctx, "/real/d/f", []byte("data"), client.WithParents()); err != nil {
			return err
		}
		return b.client.Symlink(ctx, "real", "/link")
	})

	b.step("move into itself", func(ctx context.Context) error {
		spec := &proto.JobSpec{Kind: job.Move, Paths: []string{"/real/d"}, Target: "/link/d/e"}
		if _, err := admin.For(b.client).SubmitJob(ctx, spec); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("SubmitJob = %v, want InvalidArgument", err)
		}
		return nil
	})

	for _, tc := range []struct {
		spec *proto.JobSpec
		want string
	}{
		{&proto.JobSpec{Kind: job.Load, Paths: []string{"/link"}}, "/real"},
		{&proto.JobSpec{Kind: job.Free, Paths: []string{"/link/*/f"}}, "/real/*/f"},
		{&proto.JobSpec{Kind: job.Copy, Paths: []string{"/link/d"}, Target: "/link/copy"}, "/real/d"},
		{&proto.JobSpec{Kind: job.Remove, Paths: []string{"/link"}}, "/link"},
	} {
		var j *proto.Job
		b.step("submit", func(ctx context.Context) (err error) {
			j, err = admin.For(b.client).SubmitJob(ctx, tc.spec)
			return err
		})
		if j := b.waitForJob(j.Id); j.State != proto.JobState_JOB_DONE || j.Spec.Paths[0] != tc.want {
			t.Errorf("job = %v, want it done for %s", j, tc.want)
		}
	}

	b.step("read the copy", func(ctx context.Context) error {
		_, err := b.client.ReadFile(ctx, "/real/copy/f")
		return err
	})
}

// TestMoveSymlinkBetweenStores checks that a move takes a link to a bucket, but does not take its
// only stored copy to a store that cannot hold it.
func TestMoveSymlinkBetweenStores(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Jobs: true})
	directory, directoryURI, directoryErr := b.c.AddStore("nfs")
	bucket, bucketURI, bucketErr := b.c.AddStore("bucket")
	plain, plainURI, plainErr := b.c.AddStore("plain")
	if err := errors.Join(directoryErr, bucketErr, plainErr); err != nil {
		t.Fatal(err)
	}
	bucket.MakeBucket()
	plain.OmitSymlinks()

	b.step("prepare", func(ctx context.Context) error {
		return errors.Join(
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/nfs", URI: directoryURI}),
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/bucket", URI: bucketURI}),
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/plain", URI: plainURI}),
			b.client.WriteFile(ctx, "/nfs/d/f", []byte("data"), client.WithParents()),
			b.client.Symlink(ctx, "f", "/nfs/d/link"))
	})

	j := b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Move, Paths: []string{"/nfs/d"}, Target: "/bucket/d"}))
	if _, err := directory.Peek("d/link"); admin.JobError(j) != nil || err == nil {
		t.Errorf("the move to the bucket ended with %v; the link at its source: %v", admin.JobError(j), err)
	}

	j = b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Move, Paths: []string{"/bucket/d"}, Target: "/plain/d"}))
	if err := admin.JobError(j); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("the move ended with %v, want UnsupportedFeature", err)
	}

	link, linkErr := bucket.Peek("d/link")
	_, fileErr := plain.Peek("d/f")
	if link.Symlink != "f" || fileErr != nil {
		t.Errorf("the link at its source: %v; the file at its target: %v", linkErr, fileErr)
	}
}
