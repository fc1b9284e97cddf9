package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// The tests in this file mount the store again at /again, which stands for another cluster.

const againFile = "/again/data/.snapshot/v1/0000/f000000"

func (r snapshotRig) mountAgain(options map[string]string) {
	r.t.Helper()
	r.step("mount", func(ctx context.Context) error {
		return r.api.Mount(ctx, admin.Mount{Path: "/again", URI: storeURI, Options: options, SyncInterval: time.Minute})
	})
}

// wantReadAs checks the kind of error with which a user reads a file. It is 0 for success.
func (r snapshotRig) wantReadAs(user, name string, want dfs.Kind) {
	r.t.Helper()
	r.step("read as "+user, func(ctx context.Context) error {
		_, err := r.client.As(dfs.Identity{User: user, Groups: []string{user}}).ReadFile(ctx, name)
		if (want == 0 && err == nil) || dfs.IsKind(err, want) {
			return nil
		}
		return fmt.Errorf("got %v, want %v", err, want)
	})
}

// TestSnapshotIsFoundInStore checks that a snapshot appears and disappears in another mount, and
// that its name is taken there.
func TestSnapshotIsFoundInStore(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.mountAgain(map[string]string{ufs.OptionFileMode: "644"})
	r.wantReadAs("root", againFile, dfs.NotFound)

	r.create("v1", admin.SnapshotOptions{Mode: new(uint32(0o444))})
	r.wantReadAs("ann", againFile, 0)
	r.step("create again", func(ctx context.Context) error {
		_, err := r.api.CreateSnapshot(ctx, "/again/data", "v1", admin.SnapshotOptions{})
		if !dfs.IsKind(err, dfs.AlreadyExists) {
			return fmt.Errorf("got %v, want AlreadyExists", err)
		}
		return nil
	})

	r.remove("v1")
	r.advance(2 * time.Minute)
	r.wantReadAs("ann", againFile, dfs.NotFound)

	r.create("v1", admin.SnapshotOptions{})
	r.finish(r.submitJob(admin.SnapshotOptions{}.Job(job.RemoveSnapshot, "/again/data", "v1")))
	r.wantNoRepository()
}

// TestReplacedSnapshotIsNotServed checks that the first read after a pause gets the snapshot that
// has the name now.
func TestReplacedSnapshotIsNotServed(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.mountAgain(nil)
	r.create("v1", admin.SnapshotOptions{})
	r.wantReadAs("root", againFile, 0)
	r.advance(time.Hour) // The client drops its grant.

	r.remove("v1")
	r.putObjects(7, "data/0000/f000000")
	r.create("v1", admin.SnapshotOptions{})
	r.advance(2 * time.Minute)
	r.wantLength(7, againFile)
}

// TestSnapshotSurvivesUnmount checks that the store keeps a snapshot that the cluster forgets.
func TestSnapshotSurvivesUnmount(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.mountAgain(nil)
	r.finish(r.submitJob(admin.SnapshotOptions{}.Job(job.CreateSnapshot, "/again/data", "v1")))
	r.step("unmount", func(ctx context.Context) error { return r.api.Unmount(ctx, "/again") })
	r.mountAgain(nil)
	r.wantReadAs("root", againFile, 0)
}

// TestUnmountKeepsSnapshotPrivate checks that an unmount does not undo a chmod of a snapshot.
func TestUnmountKeepsSnapshotPrivate(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.mountAgain(nil)
	r.finish(r.submitJob(admin.SnapshotOptions{}.Job(job.CreateSnapshot, "/again/data", "v1")))
	r.step("chmod and unmount", func(ctx context.Context) error {
		private := &proto.SetSnapshotAccess{Path: "/again/data", Name: "v1", Mode: new(uint32(0o400))}
		if err := r.api.SetSnapshotAccess(ctx, private); err != nil {
			return err
		}
		if err := r.api.Unmount(ctx, "/again"); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("got %v, want Conflict", err)
		}
		return nil
	})
}

// TestFoundSnapshotWidensNoAccess checks that a public snapshot shows no user a file that is
// private in the mount which finds it.
func TestFoundSnapshotWidensNoAccess(t *testing.T) {
	public := map[string]string{ufs.OptionFileMode: "644"}
	for name, c := range map[string]struct {
		options map[string]string
		private string
		mode    uint32
	}{
		"private file":      {public, "/again/data/0000/f000002", 0o444},
		"private directory": {public, "/again/data/0000", 0o444},
		"private mount":     {map[string]string{ufs.OptionFileMode: "600", ufs.OptionDirMode: "755"}, "", 0o444},
		"private snapshot":  {public, "", 0o400},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSnapshotRig(t, 1, true, 3, 3)
			r.mountAgain(c.options)
			r.create("v1", admin.SnapshotOptions{Mode: &c.mode})
			if c.private != "" {
				r.step("chmod", func(ctx context.Context) error {
					return r.client.SetAttr(ctx, c.private, client.Attributes{Mode: new(uint32(0o700))})
				})
			}

			r.wantReadAs("ann", againFile, dfs.PermissionDenied)
			r.wantReadAs("root", againFile, 0)
		})
	}
}

// TestPlantedSnapshotGrantsNothing checks a descriptor that a user of a file system has written.
func TestPlantedSnapshotGrantsNothing(t *testing.T) {
	r := newSnapshotRig(t, 1, false, 1, 1)
	r.create("v1", admin.SnapshotOptions{})

	r.step("plant", func(ctx context.Context) error {
		store := r.c.Store.On(r.n)
		repo := &repository.Repository{Host: r.n, Store: store, Dir: "data/" + ufs.SnapshotRepository}
		d, err := repo.Descriptor(ctx, "v1")
		for _, d.Name = range []string{"honest", "planted"} {
			err = errors.Join(err, repo.PutDescriptor(ctx, d))
		}

		setter, _ := ufs.As[ufs.AttrSetter](store)
		return errors.Join(err, setter.SetAttr(ctx, repo.Dir+"/snapshots/planted", nil, new("eve"), nil, nil))
	})

	r.wantReadAs("eve", "/data/.snapshot/honest/0000/f000000", 0)
	r.wantReadAs("eve", "/data/.snapshot/planted/0000/f000000", dfs.PermissionDenied)
}

// TestFoundSnapshotUsesLiveCache checks that a file whose live version is cached is not fetched.
func TestFoundSnapshotUsesLiveCache(t *testing.T) {
	r := newSnapshotRig(t, 1, true, 3, 3)
	r.mountAgain(nil)
	r.create("v1", admin.SnapshotOptions{})
	r.wantReadAs("root", "/again/data/0000/f000000", 0)
	r.advance(5 * time.Second)

	r.c.Store.Break("data/0000/f000000", dfs.PermissionDenied)
	r.c.Store.Break("data/0000/f000001", dfs.PermissionDenied)
	r.wantReadAs("root", againFile, 0)
	r.wantReadAs("root", "/again/data/.snapshot/v1/0000/f000001", dfs.PermissionDenied)
}
