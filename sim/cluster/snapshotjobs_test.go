package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// snapshotRig manages dataset snapshots of /data.
type snapshotRig struct {
	*testCluster
	api *admin.Client
}

var (
	withCopies = admin.SnapshotOptions{Copy: true}
	slowCopies = admin.SnapshotOptions{Copy: true, MaxRequests: 1000} // takes several steps
)

func newSnapshotRig(t *testing.T, nodes int, bucket bool, files, perDir int) snapshotRig {
	b := newTestCluster(t, 5, Config{Masters: nodes, Workers: nodes, Jobs: true, Settings: neverSyncing()})
	r := snapshotRig{b, admin.For(b.client)}
	if bucket {
		b.c.Store.MakeBucket()
		b.c.Store.KeepVersions()
	}

	err := b.c.Store.Declare(store.Dataset{Dir: "data/%04d", File: "f%06d", Files: files, PerDir: perDir, Size: 10})
	if err != nil {
		t.Fatal(err)
	}

	if bucket { // The root mount was opened as a file system.
		for i := range nodes {
			b.c.CrashMaster(i)
			b.restart(i)
		}
		b.advance(10 * time.Second)
	}
	return r
}

func (r snapshotRig) start(name string, o admin.SnapshotOptions) uint64 {
	r.t.Helper()
	return r.submitJob(o.Job(job.CreateSnapshot, "/data", name))
}

func (r snapshotRig) finish(id uint64) *admin.SnapshotInfo {
	r.t.Helper()
	j := r.waitForJob(id)
	if err := admin.JobError(j); err != nil {
		r.t.Fatal(err)
	}
	return admin.DescribeSnapshotJob(j)
}

func (r snapshotRig) create(name string, o admin.SnapshotOptions) *admin.SnapshotInfo {
	r.t.Helper()
	return r.finish(r.start(name, o))
}

func (r snapshotRig) remove(name string) (warnings []string) {
	r.t.Helper()
	r.step("remove", func(ctx context.Context) (err error) {
		warnings, err = r.api.RemoveSnapshot(ctx, "/data", name)
		return err
	})
	return warnings
}

// awaitFiles waits until an unfinished job has recorded n files.
func (r snapshotRig) awaitFiles(id uint64, n int64) {
	r.t.Helper()
	for j := new(proto.Job); j.Counts.GetDone() < n; {
		r.step("get job", func(ctx context.Context) (err error) {
			j, err = r.api.Job(ctx, id)
			return err
		})
		if j.Finished != 0 || len(j.Next.GetCursor()) > 0 {
			r.t.Fatalf("job = %v, want it running, with a hidden cursor", j)
		}
	}
}

func (r snapshotRig) control(id uint64, action proto.ControlJobRequest_Action) {
	r.step("control", func(ctx context.Context) error {
		_, err := r.api.ControlJob(ctx, id, action)
		return err
	})
}

func (r snapshotRig) wantDamage(name string, want ...string) {
	r.t.Helper()
	var got []string
	r.step("verify", func(ctx context.Context) error {
		for part, err := range r.api.VerifySnapshot(ctx, "/data", name) {
			if err != nil {
				return err
			}
			for _, d := range part.Damage {
				got = append(got, d.Kind.String()+" "+d.Path)
			}
		}
		return nil
	})

	if !slices.Equal(got, want) {
		r.t.Errorf("damage of %s = %q, want %q", name, got, want)
	}
}

func (r snapshotRig) wantNoRepository() {
	r.t.Helper()
	if _, err := r.c.Store.Peek("data/" + ufs.SnapshotRepository); err == nil {
		r.t.Error("the repository remains")
	}
}

func (r snapshotRig) wantFailure(id uint64, kind dfs.Kind, text string) {
	r.t.Helper()
	if err := admin.JobError(r.waitForJob(id)); !dfs.IsKind(err, kind) || !strings.Contains(err.Error(), text) {
		r.t.Errorf("error = %v, want %v with %q", err, kind, text)
	}
}

func (r snapshotRig) wantProblem(text string) {
	r.t.Helper()
	var found *proto.CheckStoresResponse
	r.c.Masters[0].Go("doctor", func() { found, _ = r.c.Master(0).CheckStores(context.Background(), nil) })
	r.advance(10 * time.Second)
	if got := found.GetProblems(); len(got) != 1 || !strings.Contains(got[0], text) {
		r.t.Errorf("problems = %q, want one with %q", got, text)
	}
}

// TestSnapshotJobEntries checks the entries that need special treatment.
func TestSnapshotJobEntries(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	c := r.client
	r.putObjects(1, "data/.snapshot/hourly/f", "outside")

	r.step("write", func(ctx context.Context) error {
		written := c.WriteFile(ctx, "/data/new/cached", data(1), client.WithWriteType(dfs.WriteMustCache),
			client.WithParents())
		_, opened := c.Create(ctx, "/data/open")
		return errors.Join(written, opened, c.Symlink(ctx, "../outside", "/data/leaves"),
			c.Symlink(ctx, "../new/cached", "/data/new/stays"), c.WriteFile(ctx, "/data/empty", nil),
			c.Mkdir(ctx, "/pending", client.WithWriteType(dfs.WriteMustCache)))
	})

	got := r.create("v1", admin.SnapshotOptions{Repository: "/pending"})
	if got.Files != 5 || got.Skipped != 2 || len(got.Warnings) != 3 || got.Mode != "0444" {
		t.Errorf("snapshot = %+v", got)
	}
	r.wantDamage("v1")
	r.wantContent("/data/.snapshot/v1/new/stays", data(1))
}

// TestSnapshotJobOfUser checks what a user who does not own the files may do.
func TestSnapshotJobOfUser(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	const file = "/0000/f000000"
	ann := r.client.As(dfs.Identity{User: "ann", Groups: []string{"ann"}})
	create := func() uint64 { return r.submitJobAs(ann, withCopies.Job(job.CreateSnapshot, "/data", "v1")) }
	chmod := func(name string, mode uint32) {
		r.step("chmod", func(ctx context.Context) error {
			return r.client.SetAttr(ctx, name, client.Attributes{Mode: &mode})
		})
	}

	r.step("create as a reader", func(ctx context.Context) error {
		_, err := admin.For(ann).SubmitJob(ctx, withCopies.Job(job.CreateSnapshot, "/data", "v1"))
		if !strings.Contains(fmt.Sprint(err), "neither owns the directory") {
			return fmt.Errorf("got %w", err)
		}
		return nil
	})

	chmod("/data", 0o777)
	chmod("/data"+file, 0o600)
	r.wantFailure(create(), dfs.PermissionDenied, file)
	chmod("/data"+file, 0o604)
	chmod("/data/0000", 0o744)
	r.wantFailure(create(), dfs.PermissionDenied, "/0000")

	chmod("/data/0000", 0o755)
	if got := r.finish(create()); got.Mode != "0400" || got.Owner != "ann" {
		t.Errorf("snapshot = %+v, want it private, because a group may not read the file", got)
	}

	r.step("check the cache key", func(ctx context.Context) error {
		s, err := ann.Stat(ctx, "/data/.snapshot/v1"+file)
		if err == nil && s.File().Inode < snapshot.FirstDerivedID {
			return errors.New("a copy that its creator could forge shares the cache with the live file")
		}
		return err
	})
}

// TestSnapshotJobRemoval interrupts a removal, and repeats it during an outage and after.
func TestSnapshotJobRemoval(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 3, 3)
	r.create("v1", withCopies)
	id := r.submitJob(admin.SnapshotOptions{}.Job(job.RemoveSnapshot, "/data", "v1"))
	r.advance(time.Second)
	r.control(id, proto.ControlJobRequest_CANCEL)
	r.wantProblem("has stopped")

	id = r.submitJob(admin.SnapshotOptions{}.Job(job.RemoveSnapshot, "/data", "v1"))
	r.setStoreFaults(store.Faults{Down: true})
	r.advance(time.Minute)
	r.control(id, proto.ControlJobRequest_CANCEL)
	r.setStoreFaults(store.Faults{})
	r.advance(time.Minute)
	r.wantProblem("has stopped")
	r.remove("v1")
	r.wantNoRepository()

	r.putObjects(1, "other/f")
	r.create("v1", admin.SnapshotOptions{})
	r.finish(r.submitJob(admin.SnapshotOptions{Repository: "/data"}.Job(job.ImportSnapshot, "/other", "v1")))
	r.remove("v1")
	r.wantProblem("/other/.snapshot/v1")

	current := r.create("v1", admin.SnapshotOptions{})
	r.finish(r.submitJob(admin.SnapshotOptions{}.Job(job.RemoveSnapshot, "/other", "v1")))
	r.wantDamage("v1")

	digest, _ := repository.ParseDigest(current.Digest)
	r.putObjects(1, "data/"+ufs.SnapshotRepository+"/"+snapshot.ChunkPath(digest))
	r.wantDamage("v1", "MANIFEST ")
	r.wantProblem("is damaged")
	r.remove("v1")
	r.wantNoRepository()
}

// TestSnapshotJobCanceled checks that a canceled creation is cleaned up although another one
// follows at once, and that a cleanup that does not finish is reported.
func TestSnapshotJobCanceled(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 100, 100)
	slow := admin.SnapshotOptions{Copy: true, MaxRequests: 10}
	interrupt := func(name string) (cleanup uint64) {
		id := r.start(name, slow)
		r.advance(15 * time.Second)
		r.control(id, proto.ControlJobRequest_CANCEL)
		return id + 1
	}

	r.control(interrupt("v1"), proto.ControlJobRequest_CANCEL)
	r.wantProblem("snapshot prune /data")
	r.advance(repository.LockLifetime)
	r.finish(interrupt("v1"))
	r.wantNoRepository()

	cleanup := interrupt("v1")
	r.create("v1", slow)
	if j := r.waitForJob(cleanup); j.Counts.Removed == 0 {
		t.Errorf("job = %v, want it to remove copies", j)
	}
	r.wantDamage("v1")
}

// TestSnapshotJobWithoutVersionID checks an object that a versioned bucket lists without an ID.
func TestSnapshotJobWithoutVersionID(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.create("v1", admin.SnapshotOptions{})
	r.c.Store.HideVersionIDs("data/0000/f000001")
	r.wantDamage("v1")

	if got := r.create("v2", admin.SnapshotOptions{}); got.Protection != "none" || len(got.Warnings) != 1 {
		t.Errorf("snapshot = %+v, want it unprotected, with a warning", got)
	}
	r.putObjects(7, "data/0000/f000001", "data/0000/f000002")
	r.wantDamage("v2", "CHANGED 0000/f000001")
}

// TestSnapshotJobInForeignDirectory checks repositories that other users of a file system control.
func TestSnapshotJobInForeignDirectory(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	for i, a := range []ufs.Attributes{{Owner: "eve", Mode: 0o755}, {Mode: 0o777}} {
		name := strconv.Itoa(i)
		place := dfs.Root.Join(name)
		r.step("plant", func(ctx context.Context) error {
			s := r.c.Store.On(r.n)
			return errors.Join(s.Mkdir(ctx, name, a), s.Mkdir(ctx, name+"/planted/"+ufs.SnapshotRepository, a))
		})

		r.wantFailure(r.start(name, admin.SnapshotOptions{Repository: place.Join("planted")}), dfs.Conflict, "owner")
		r.create(name, admin.SnapshotOptions{Copy: true, Repository: place})
	}
}

// TestRestoreWidensNoAccess has the superuser restore a snapshot of a user who does not own the
// files.
func TestRestoreWidensNoAccess(t *testing.T) {
	for mode, want := range map[uint32]string{
		0o444: "bob 600, bob 664, root 755, root 644", 0o400: "root 600, root 600, root 700, root 600",
	} {
		r := newSnapshotRig(t, 1, false, 1, 1)
		c := r.client.As(dfs.Identity{User: "root"})
		r.putObjects(1, "data/private", "data/shared")
		r.step("prepare", func(ctx context.Context) error {
			return errors.Join(c.Mkdir(ctx, "/tmp", client.WithMode(0o777)),
				c.SetAttr(ctx, "/data", client.Attributes{Mode: new(uint32(0o777))}))
		})
		o := admin.SnapshotOptions{Copy: true, Repository: "/tmp", Mode: &mode}
		r.finish(r.submitJobAs(c.As(dfs.Identity{User: "ann"}), o.Job(job.CreateSnapshot, "/data", "v1")))

		r.step("change", func(ctx context.Context) error {
			change := func(name string, mode uint32) error {
				return errors.Join(c.WriteFile(ctx, name, data(2), client.WithOverwrite()),
					c.SetAttr(ctx, name, client.Attributes{Owner: new("bob"), Mode: &mode}))
			}
			return errors.Join(change("/data/private", 0o600), change("/data/shared", 0o664),
				c.Remove(ctx, "/data/0000", client.RemoveOptions{Recursive: true}))
		})

		r.finish(r.submitJobAs(c,
			&proto.JobSpec{Kind: job.Copy, Paths: []string{"/data/.snapshot/v1"}, Target: "/data"}))
		r.wantObjects(1, "data/private", "data/shared")

		var got []string
		for _, name := range []string{"private", "shared", "0000", "0000/f000000"} {
			r.step("stat", func(ctx context.Context) error {
				s, err := c.Stat(ctx, "/data/"+name)
				if err == nil {
					got = append(got, fmt.Sprintf("%s %o", s.Owner, s.Mode))
				}
				return err
			})
		}

		if strings.Join(got, ", ") != want {
			t.Errorf("with mode %o, the entries have %q, want %s", mode, got, want)
		}
	}
}

// TestMoveNamesRepository checks that a move does not ask for a retry that cannot succeed.
func TestMoveNamesRepository(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	r.putObjects(1, "data/0000/"+ufs.SnapshotRepository+"/x", "moved/f")
	j := r.waitForJob(r.submitJob(&proto.JobSpec{Kind: job.Move, Paths: []string{"/data"}, Target: "/moved"}))
	if len(j.Problems) != 1 || !strings.Contains(j.Problems[0], ufs.SnapshotRepository) {
		t.Errorf("job = %v, want it to name the repository", j)
	}
}

// TestSnapshotJobVanishedDirectory checks that a file which was removed before a creation is left
// out, although its directory vanishes between the listing of its parent and its own.
func TestSnapshotJobVanishedDirectory(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 2, 1)
	r.create("v1", admin.SnapshotOptions{})
	r.step("remove", func(ctx context.Context) error { return r.c.Store.Remove(ctx, "data/0001/f000001") })

	r.c.Store.Break("data/0001", dfs.NotFound)
	if got := r.create("v2", admin.SnapshotOptions{}); got.Files != 1 {
		t.Errorf("snapshot = %+v, want one file", got)
	}
}

// TestSnapshotVerifyFindsArchivedVersion checks a version that a lifecycle rule has archived.
func TestSnapshotVerifyFindsArchivedVersion(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.create("v1", admin.SnapshotOptions{})
	r.c.Store.ArchiveVersions("data/0000/f000001", false)
	r.wantDamage("v1", "ARCHIVED 0000/f000001")

	r.c.Store.ArchiveVersions("data/0000/f000001", true)
	r.wantDamage("v1")
}

// TestTieringSparesSnapshot checks that a policy moves only the files that no snapshot needs.
func TestTieringSparesSnapshot(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 2, 2)
	r.create("v1", admin.SnapshotOptions{})
	r.step("add a policy", func(ctx context.Context) error {
		err := errors.Join(r.client.WriteFile(ctx, "/data/later", []byte("x")),
			r.api.Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI}))
		if err == nil {
			_, err = r.api.PutPolicy(ctx, &proto.Policy{Name: "old", Pattern: "/data", MoveTo: "/cold/archive"}, "")
		}
		return err
	})

	r.advance(20 * time.Second)
	r.wantObjects(1, "archive/data/later")
	r.wantDamage("v1")

	r.advance(11 * time.Minute) // Policy runs now skip the unchanged directory.
	r.remove("v1")
	r.advance(10 * time.Minute)
	r.wantObjects(10, "archive/data/0000/f000001")
}

// TestFileInPlaceOfSnapshotDirectory checks that such a file is reported until it can be shown.
func TestFileInPlaceOfSnapshotDirectory(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	r.create("v1", admin.SnapshotOptions{})
	r.step("move", func(ctx context.Context) error { return r.c.Store.Rename(ctx, "data", "old", ufs.RenameOptions{}) })
	r.putObjects(3, "data")

	wantReported := func(want int64) {
		t.Helper()
		var got int64
		r.step("list", func(ctx context.Context) error {
			count := client.WithUnmappable(func(u dfs.Unmappable) { got += u.Count })
			for _, err := range r.client.List(ctx, "/", client.WithSyncInterval(0), count) {
				if err != nil {
					return err
				}
			}
			return nil
		})

		if got != want {
			t.Errorf("the listing reports %d entries that it cannot show, want %d", got, want)
		}
	}

	wantReported(1)
	wantReported(1)

	r.step("look for the snapshot", func(ctx context.Context) error {
		if _, err := r.api.Snapshot(ctx, "/data", "v1"); !dfs.IsKind(err, dfs.NotFound) {
			return fmt.Errorf("got %w, want NotFound", err)
		}
		return nil
	})
	wantReported(0)
	r.wantLength(3, "/data")
}
