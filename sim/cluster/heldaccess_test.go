package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/simjournal"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/workloads/content"
)

// privateAfterBackup are the files that restoredBucket makes private after the backup.
var privateAfterBackup = []string{"/m/team/run/sub/f", "/m/team/file", "/m/team/replaced", "/m/renamed/f", "/m/top/f"}

// restoredBucket returns a cluster with a bucket at /m, and the result of backUp at a time when
// ann owns /m/team, and /m has not been listed.
func restoredBucket(
	t *testing.T, backUp func(*testCluster) func(),
) (b *testCluster, bucket *store.Store, restore func()) {
	b = newTestCluster(t, 1, Config{})
	bucket, uri, err := b.c.AddStore("teams")
	if err != nil {
		t.Fatal(err)
	}
	bucket.MakeBucket()

	data := []byte("x")
	b.step("before the backup", func(ctx context.Context) error {
		return errors.Join(
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri, SyncInterval: dfs.SyncAuto}),
			b.client.Mkdir(ctx, "/m/team"),
			b.client.SetAttr(ctx, "/m/team", client.Attributes{Owner: new("ann")}),
			b.client.WriteFile(ctx, "/m/team/public", data),
			b.client.WriteFile(ctx, "/m/team/replaced", data),
			b.client.Mkdir(ctx, "/m/old", client.WithMode(0o700)),
			b.client.WriteFile(ctx, "/m/old/f", data))
	})

	restore = backUp(b)
	b.step("after the backup", func(ctx context.Context) error {
		return errors.Join(
			b.client.Mkdir(ctx, "/m/team/run", client.WithMode(0o700)),
			b.client.WriteFile(ctx, "/m/team/run/sub/f", data, client.WithParents()),
			b.client.WriteFile(ctx, "/m/team/file", data, client.WithMode(0o600)),
			b.client.Remove(ctx, "/m/team/replaced", client.RemoveOptions{}),
			b.client.WriteFile(ctx, "/m/team/replaced", []byte("secret"), client.WithMode(0o600)),
			b.client.Rename(ctx, "/m/old", "/m/renamed"),
			b.client.Mkdir(ctx, "/m/top", client.WithMode(0o700)),
			b.client.WriteFile(ctx, "/m/top/f", data))
	})
	return b, bucket, restore
}

// wantReadable checks whether a user may read files.
func (b *testCluster) wantReadable(user string, want bool, paths ...string) {
	b.t.Helper()
	b.step("read as "+user, func(ctx context.Context) error {
		for _, p := range paths {
			_, err := b.client.As(dfs.Identity{User: user}).ReadFile(ctx, p)
			if (want && err != nil) || (!want && !dfs.IsKind(err, dfs.PermissionDenied)) {
				b.t.Errorf("%s reads %s: %v; want it readable: %v", user, p, err, want)
			}
		}
		return nil
	})
}

// TestRestoreHoldsAccess checks that what was private after the backup stays so until its review,
// and that later objects need none.
func TestRestoreHoldsAccess(t *testing.T) {
	b, bucket, restore := restoredBucket(t, (*testCluster).backUp)
	restore()
	b.c.CrashMaster(0)
	b.restart(0)
	b.advance(10 * time.Second)

	held := b.heldOrders(proto.HeldOrdersRequest_LIST, "", "")
	b.wantHeld(held...)
	slices.Sort(held)
	want := "access /m/renamed, access /m/team/file, access /m/team/replaced, access /m/team/run, access /m/top"
	if got := strings.Join(held, ", "); got != want {
		t.Errorf("held: %s\nwant: %s", got, want)
	}

	b.step("forget", func(ctx context.Context) error {
		return b.client.Remove(ctx, "/m/team", client.RemoveOptions{Recursive: true, CacheOnly: true})
	})
	for _, p := range []string{"team/later", "later/f"} {
		if err := bucket.Put(p, content.Of("/x", 1), 1); err != nil {
			t.Fatal(err)
		}
	}

	b.wantReadable("eve", true, "/m/team/public", "/m/team/later", "/m/later/f")
	b.wantReadable("eve", false, privateAfterBackup...)
	b.wantReadable("ann", false, privateAfterBackup...)

	b.step("review", func(ctx context.Context) error {
		return errors.Join(
			b.client.SetAttr(ctx, "/m/team/file", client.Attributes{Owner: new("ann")}),
			b.client.Remove(ctx, "/m/top", client.RemoveOptions{Recursive: true, Force: true}))
	})
	b.heldOrders(proto.HeldOrdersRequest_DISCARD, "access", "/m/renamed")
	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "", "")
	b.wantHeld()

	b.wantReadable("eve", true, "/m/team/run/sub/f", "/m/team/replaced")
	b.wantReadable("eve", false, "/m/team/file", "/m/renamed/f")
	b.wantReadable("ann", true, "/m/team/file")

	b.step("stat", func(ctx context.Context) error {
		s, err := b.client.Stat(ctx, "/m/team/run/sub/f")
		if err == nil && s.Owner != "ann" {
			return fmt.Errorf("the owner is %s, want that of /m/team", s.Owner)
		}
		return err
	})
}

// TestRestoreHoldsAccessUnverified checks the same while the leader cannot finish its comparison.
func TestRestoreHoldsAccessUnverified(t *testing.T) {
	b, bucket, restore := restoredBucket(t, (*testCluster).backUp)
	for i := range 5000 { // enough for a bulk import
		if err := bucket.Put(fmt.Sprint("team/large/", i), content.Of("/x", 1), 1); err != nil {
			t.Fatal(err)
		}
	}

	bucket.Break("", dfs.Corrupted) // The verification stops at the mount point.
	restore()
	b.step("load", func(ctx context.Context) error {
		_, err := b.client.LoadMetadata(ctx, "/m/team", true)
		return err
	})
	b.wantReadable("eve", false, "/m/team/run/sub/f", "/m/team/file", "/m/team/replaced", "/m/team/large/7")

	b.advance(time.Hour)
	if err := bucket.Put("team/later", content.Of("/x", 1), 1); err != nil {
		t.Fatal(err)
	}
	b.wantReadable("eve", true, "/m/team/public", "/m/team/later")

	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "access", "/m/team/large")
	b.wantReadable("eve", true, "/m/team/large/7")
	b.wantReadable("eve", false, "/m/team/file")
}

// rollBackBeforeWorkers starts the masters on an older state, looks up paths, and only then starts
// the workers.
func (b *testCluster) rollBackBeforeWorkers(older simjournal.Disk, paths []string) {
	for _, n := range b.c.Workers {
		n.Crash()
	}
	b.c.RollBack(older)
	b.advance(10 * time.Second)

	b.step("look up", func(ctx context.Context) error {
		c, err := b.c.Client(b.n)
		if err != nil {
			return err
		}
		defer c.Close()

		for _, p := range paths {
			_, statErr := c.Stat(ctx, p, client.WithSyncInterval(0))
			err = errors.Join(err, statErr)
		}
		return err
	})

	for i, n := range b.c.Workers {
		n.Restart()
		b.c.StartWorker(i)
	}
}

// TestRollbackHoldsAccess checks the same for masters that start on an older copy of their
// directories, before and after the recovery that accepts it.
func TestRollbackHoldsAccess(t *testing.T) {
	t.Run("unseen", func(t *testing.T) { testRollbackHoldsAccess(t, nil) })
	t.Run("looked up early", func(t *testing.T) { testRollbackHoldsAccess(t, privateAfterBackup) })
}

func testRollbackHoldsAccess(t *testing.T, early []string) {
	b, _, rollBack := restoredBucket(t, func(b *testCluster) func() {
		older := b.c.Backup()
		leader := b.c.Leader()

		b.c.CrashMaster(leader) // Workers remember a new term across a crash.
		b.restart(leader)
		b.advance(10 * time.Second)
		return func() { b.rollBackBeforeWorkers(older, early) }
	})

	recovery := func() {
		b.c.Recover()
		b.c.releasing = false // The operator has not reviewed anything yet.
		for i := range b.c.Masters {
			b.restart(i)
		}
	}

	b.advance(10 * time.Second) // The workers learn of the changes.
	for _, event := range []func(){rollBack, recovery} {
		event()
		b.advance(time.Minute)
		b.step("client", func(context.Context) (err error) {
			b.client, err = b.c.Client(b.n)
			return err
		})
		b.wantReadable("eve", false, privateAfterBackup...)
	}
	b.wantReadable("eve", true, "/m/team/public")
}
