package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/workloads/content"
)

// heldOrders applies an action to held orders, and returns their kinds and names.
func (b *testCluster) heldOrders(action proto.HeldOrdersRequest_Action, kind, name string) (found []string) {
	b.t.Helper()
	b.step("review", func(ctx context.Context) error {
		masters := admin.NewMasters(b.n, b.c.Addresses(), 10*time.Second)
		defer masters.Close()
		for o, err := range masters.HeldOrders(ctx, action, kind, name) {
			if err != nil || o.Error != "" {
				return fmt.Errorf("%+v: %v", o, err)
			}
			found = append(found, o.Kind+" "+o.Name)
		}
		return nil
	})
	return found
}

// wantHeld checks the held orders, and that the doctor reports them.
func (b *testCluster) wantHeld(want ...string) {
	b.t.Helper()
	if got := b.heldOrders(proto.HeldOrdersRequest_LIST, "", ""); !slices.Equal(got, want) {
		b.t.Errorf("held: %q, want %q", got, want)
	}

	b.step("doctor", func(ctx context.Context) error {
		report, err := b.c.Master(b.c.Leader()).CheckStores(ctx, nil)
		if strings.Contains(fmt.Sprint(report.GetProblems()), "admin held") != (len(want) > 0) {
			return fmt.Errorf("the problems are %q", report.GetProblems())
		}
		return err
	})
}

// putObjects writes objects as another program does.
func (b *testCluster) putObjects(size int64, paths ...string) {
	b.t.Helper()
	for _, p := range paths {
		if err := b.c.Store.Put(p, content.Of("/x", 1), size); err != nil {
			b.t.Fatal(err)
		}
	}
}

// wantObjects checks the size of objects in the under store. 0 means that they do not exist.
func (b *testCluster) wantObjects(size int64, paths ...string) {
	b.t.Helper()
	for _, p := range paths {
		if e, err := b.c.Store.Peek(p); e.Size != size {
			b.t.Errorf("the store has %d bytes at %s, want %d: %v", e.Size, p, size, err)
		}
	}
}

// backUp takes a backup, and returns a function that restores it and connects a new client.
func (b *testCluster) backUp() (restore func()) {
	backup := b.c.Backup()
	return func() {
		b.c.Restore(backup)
		for i := range b.c.Masters {
			b.restart(i)
		}
		b.advance(10 * time.Second)
		b.step("client", func(context.Context) (err error) {
			b.client, err = b.c.Client(b.n)
			return err
		})
	}
}

// restoredWithOrders returns a cluster that was restored from a backup with orders of several
// kinds, and has had a failover since. Objects have 1 byte if they are from before the backup, 2 if
// they were queued in it, and 3 if they are newer.
func restoredWithOrders(t *testing.T) *testCluster {
	b := newTestCluster(t, 1, Config{Masters: 3, Jobs: true})
	b.putObjects(1, "out/old", "replaced", "logs/old")
	async := client.WithWriteType(dfs.WriteAsyncThrough)
	cached := client.WithWriteType(dfs.WriteMustCache)

	b.step("write", func(ctx context.Context) error {
		return errors.Join(
			b.client.WriteFile(ctx, "/queued", []byte("22"), cached),
			b.client.WriteFile(ctx, "/replaced", []byte("22"), cached, client.WithOverwrite()))
	})
	b.advance(5 * time.Second)

	b.c.Workers[0].Crash()
	b.submitJob(&proto.JobSpec{Kind: job.Remove, Paths: []string{"/out"}})

	b.step("give orders", func(ctx context.Context) error {
		policy := &proto.Policy{Name: "expire", Pattern: "/logs", Expire: new(true)}
		_, policyErr := admin.For(b.client).PutPolicy(ctx, policy, "")
		_, queuedErr := b.client.Persist(ctx, "/queued")
		_, replacedErr := b.client.Persist(ctx, "/replaced")
		return errors.Join(policyErr, queuedErr, replacedErr)
	})

	restore := b.backUp()
	b.putObjects(3, "out/new", "logs/new", "replaced")
	restore()
	b.restart(-1, 0)
	b.advance(10 * time.Second)

	b.putObjects(3, "other/new")
	b.submitJob(&proto.JobSpec{Kind: job.Remove, Paths: []string{"/other"}})

	b.step("work", func(ctx context.Context) error {
		if _, err := admin.For(b.client).ControlJob(ctx, 1, proto.ControlJobRequest_RESUME); err == nil {
			return errors.New("a held job was resumed")
		}
		_, err := admin.For(b.client).RunPolicies(ctx)
		touch := client.Attributes{ModTime: new(b.n.Now())} // This must not release anything.
		return errors.Join(err, b.client.SetAttr(ctx, "/queued", touch),
			b.client.WriteFile(ctx, "/fresh", []byte("333"), async))
	})

	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
	b.advance(time.Minute)

	b.wantObjects(0, "queued", "other/new")
	b.wantObjects(1, "out/old", "logs/old")
	b.wantObjects(3, "out/new", "logs/new", "replaced", "fresh")
	b.wantHeld("job 1", "policy expire", "persist /queued", "persist /replaced")
	return b
}

// TestRestoreRelease checks that old orders take effect only when they are released, and that even
// then old content does not replace a newer object.
func TestRestoreRelease(t *testing.T) {
	b := restoredWithOrders(t)
	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "persist", "/queued")
	b.wantHeld("job 1", "policy expire", "persist /replaced")

	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "", "")
	b.advance(time.Minute)
	b.wantHeld()
	b.wantObjects(0, "out/new", "logs/new")
	b.wantObjects(2, "queued")
	b.wantObjects(3, "replaced")
}

// TestRestoreDiscard checks that discarded orders change no object and lose no file.
func TestRestoreDiscard(t *testing.T) {
	b := restoredWithOrders(t)
	b.heldOrders(proto.HeldOrdersRequest_DISCARD, "", "")
	b.advance(time.Minute)

	b.wantHeld()
	b.wantObjects(0, "queued")
	b.wantObjects(1, "out/old", "logs/old")
	b.wantObjects(3, "out/new", "logs/new", "replaced")
	b.wantContent("/queued", []byte("22"))
	b.wantLength(3, "/replaced")
}

// TestRestoreServesNoOutdatedUpload checks that the backup's version of a file is not served in
// place of a newer object until an operator chooses it.
func TestRestoreServesNoOutdatedUpload(t *testing.T) {
	b := restoredWithOrders(t)
	b.wantContent("/queued", []byte("22"))
	b.step("read", func(ctx context.Context) error {
		if data, err := b.client.ReadFile(ctx, "/replaced"); !dfs.IsKind(err, dfs.Conflict) {
			return fmt.Errorf("read %q, %v; want Conflict", data, err)
		}
		return nil
	})

	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "persist", "/replaced")
	b.wantContent("/replaced", []byte("22"))
}

// wantLength checks the length of files in the namespace.
func (b *testCluster) wantLength(want int64, paths ...string) {
	b.t.Helper()
	for _, p := range paths {
		b.step("stat "+p, func(ctx context.Context) error {
			s, err := b.client.Stat(ctx, p)
			if err == nil && s.Length != want {
				return fmt.Errorf("it has %d bytes, want %d", s.Length, want)
			}
			return err
		})
	}
}

// TestRestoreStopsInterruptedChanges checks that a removal that was in progress in the backup is
// reported and never continued.
func TestRestoreStopsInterruptedChanges(t *testing.T) {
	slow := store.Latencies{store.Remove: {Median: 5 * time.Second, P99: 6 * time.Second}}
	b := newTestCluster(t, 1, Config{Store: store.Model{Latency: slow}})
	b.putObjects(1, "f")

	b.step("remove", func(ctx context.Context) error {
		ctx, cancel := b.n.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = b.client.Remove(ctx, "/f", client.RemoveOptions{}) // The leader continues.
		return nil
	})

	restore := b.backUp()
	b.advance(20 * time.Second)
	b.putObjects(3, "f")
	restore()

	b.wantHeld("interrupted /f")
	b.heldOrders(proto.HeldOrdersRequest_RELEASE, "", "")
	b.advance(20 * time.Second)
	b.wantHeld()
	b.wantObjects(3, "f")
}

// TestRestoreDistrustsMetadata checks that a mount that never syncs shows what was written after
// the backup, both before and after the leader has verified it, and then stops syncing again.
func TestRestoreDistrustsMetadata(t *testing.T) {
	b := newTestCluster(t, 1, Config{Jobs: true, Settings: neverSyncing()})
	b.putObjects(1, "a/old", "b/old", "c/old")
	b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, MetadataOnly: true}))
	b.step("begin a write", func(ctx context.Context) error {
		_, err := b.client.Create(ctx, "/b/open")
		return err
	})
	restore := b.backUp()
	b.putObjects(3, "b/old", "b/new", "b/open", "c/old", "c/new")

	repair := b.c.Store.Break("a", dfs.Corrupted) // The verification stops here.
	restore()
	b.wantLength(3, "/b/old", "/b/new", "/b/open")

	repair()
	b.advance(time.Minute)
	b.putObjects(4, "c/old")
	b.c.CrashMaster(0)
	b.restart(0)
	b.wantLength(3, "/c/old", "/c/new")
}

// TestRestoreHoldsHidingFiles checks that a file that was cache-only in the backup is reported if
// it hides a newer object, even behind a directory that cannot be verified.
func TestRestoreHoldsHidingFiles(t *testing.T) {
	b := newTestCluster(t, 1, Config{Jobs: true})
	b.putObjects(1, "a/f", "b/f", "newer")
	b.advance(2 * time.Second) // An object from the same second would count as newer.
	b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, MetadataOnly: true}))
	for _, p := range []string{"/hides", "/newer", "/only"} {
		b.step("write", func(ctx context.Context) error {
			return b.client.WriteFile(ctx, p, []byte("22"), client.WithWriteType(dfs.WriteMustCache))
		})
	}

	restore := b.backUp()
	b.putObjects(3, "hides")
	b.c.Store.Break("a", dfs.PermissionDenied)
	repair := b.c.Store.Break("b", dfs.Corrupted)
	restore()
	b.wantHeld()

	repair()
	b.advance(time.Minute)
	b.wantHeld("persist /hides")

	b.heldOrders(proto.HeldOrdersRequest_DISCARD, "", "")
	b.wantLength(3, "/hides")
	b.wantLength(2, "/newer", "/only")
}
