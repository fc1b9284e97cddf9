package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// jumpToDay sets all clocks to day n of the run, without simulating the time in between.
func (b *testCluster) jumpToDay(n int) {
	for _, nodes := range [][]*world.Node{b.c.Masters, b.c.Workers, {b.n}} {
		for _, node := range nodes {
			node.SetSkew(time.Duration(n) * 24 * time.Hour)
		}
	}
	b.advance(5 * time.Second)
}

// TestUnreadFilesMove checks that a policy moves exactly the files that were not read for three
// days, even across leader failovers. Nothing moves in the first days, before enough access history
// exists.
func TestUnreadFilesMove(t *testing.T) {
	const files, days = 40, 8
	b := newTestCluster(t, 17, Config{Masters: 3, Workers: 3, Jobs: true})
	set := store.Dataset{Dir: "data/%04d", File: "f%06d", Files: files, PerDir: 20, Size: 1000}
	if err := b.c.Store.Declare(set); err != nil {
		t.Fatal(err)
	}

	b.step("mount", func(ctx context.Context) error {
		return admin.For(b.client).Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI})
	})

	b.step("add policy", func(ctx context.Context) error {
		_, err := admin.For(b.client).PutPolicy(ctx, &proto.Policy{
			Name: "unread", Pattern: "/data", UnreadNs: int64(3 * 24 * time.Hour), MoveTo: "/cold/archive",
		}, "")
		return err
	})

	for today := range days {
		b.jumpToDay(today)
		b.step("read every other file", func(ctx context.Context) error {
			for i := 0; i < files; i += 2 {
				if _, err := b.client.ReadFile(ctx, "/"+set.Path(i)); err != nil {
					return err
				}
			}
			return nil
		})

		b.advance(3 * time.Second)
		if today%3 == 2 {
			leader := b.c.Leader()
			b.c.CrashMaster(leader)
			b.advance(5 * time.Second)
			b.restart(leader)
			b.jumpToDay(today)
		}

		var id uint64
		b.step("run policies", func(ctx context.Context) error {
			all, err := admin.For(b.client).RunPolicies(ctx)
			id = all.GetJob()
			return err
		})

		if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE {
			t.Fatalf("day %d: policy job = %v, want it done", today, j)
		}

		b.step("look", func(ctx context.Context) error {
			for i := range files {
				_, err := b.client.Stat(ctx, "/"+set.Path(i))
				if err != nil && !dfs.IsKind(err, dfs.NotFound) {
					return err
				}
				// The access time of a file that is never read is the time of the mount. Access
				// times have a resolution of one day, so such a file moves on day 4 and not on day
				// 3.
				if moved, want := err != nil, i%2 == 1 && today >= 4; moved != want {
					t.Errorf("day %d: %s moved = %v, want %v", today, set.Path(i), moved, want)
				}
			}
			return nil
		})
	}
}
