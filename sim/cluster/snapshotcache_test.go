package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/worker/blockstore"
)

const (
	firstSnapshot  = "/d/.snapshot/v1"
	secondSnapshot = "/d/.snapshot/v2"
)

// cachedSnapshots is a cluster with two equal snapshots of /d, whose files have one byte each.
type cachedSnapshots struct{ *testCluster }

func newCachedSnapshots(t *testing.T, names ...string) cachedSnapshots {
	settings := DefaultSettings()
	settings.Master.Worker.Lost.Timeout = 5 * time.Second
	b := cachedSnapshots{newTestCluster(t, 1, Config{Masters: 3, Workers: 2, Jobs: true, Settings: settings})}
	for _, name := range names {
		b.putObjects(1, "d/"+name)
	}

	for _, name := range []string{"v1", "v2"} {
		b.step("create", func(ctx context.Context) error {
			_, err := admin.For(b.client).CreateSnapshot(ctx, "/d", name, admin.SnapshotOptions{})
			return err
		})
	}
	return b
}

// wantCopies checks the numbers of cached and of pinned copies of files. It returns the number of
// pinned manifest chunks.
func (b cachedSnapshots) wantCopies(wantCached, wantPinned int) (chunks int) {
	b.t.Helper()
	b.advance(6 * time.Second)

	cached, pinned := 0, 0
	for i := range b.c.Workers {
		files, _, _ := b.c.Worker(i).Store().ListBlocks(blockstore.Cursor{}, 1<<30)
		for _, f := range files {
			isChunk := f.File.Inode >= snapshot.FirstDerivedID
			if !isChunk {
				cached++
			}
			if f.Pinned && isChunk {
				chunks++
			} else if f.Pinned {
				pinned++
			}
		}
	}

	if cached != wantCached || pinned != wantPinned {
		b.t.Fatalf("%d copies are cached and %d pinned, want %d and %d", cached, pinned, wantCached, wantPinned)
	}
	return chunks
}

func (b cachedSnapshots) setPinned(path string, pinned bool) {
	b.t.Helper()
	b.step("pin", func(ctx context.Context) error {
		return b.client.SetAttr(ctx, path, client.Attributes{Recursive: true, Pinned: &pinned})
	})
}

func (b cachedSnapshots) free(path string, force bool) {
	b.t.Helper()
	b.step("free", func(ctx context.Context) error {
		_, err := admin.For(b.client).RunJob(ctx, &proto.JobSpec{Kind: job.Free, Paths: []string{path}, Force: force})
		return err
	})
}

func (b cachedSnapshots) failOver() {
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.advance(5 * time.Second)
	b.restart(leader)
}

// TestSnapshotPinsAreShared checks that content stays pinned while any of its names is.
func TestSnapshotPinsAreShared(t *testing.T) {
	b := newCachedSnapshots(t, "a", "b", "sub/c", "sub/d")
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d/sub"}})
	b.setPinned(firstSnapshot, true)
	b.failOver()
	if b.wantCopies(2, 2) == 0 {
		t.Error("the manifest is not pinned")
	}

	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/d"}})
	b.setPinned("/d", true)
	b.setPinned("/d", false)
	b.free("/d", false)
	b.free(firstSnapshot, false)
	b.free(secondSnapshot, true)
	b.wantCopies(4, 4)

	b.step("change the live files", func(ctx context.Context) error {
		return errors.Join(b.client.Pin(ctx, "/d"),
			b.client.WriteFile(ctx, "/d/a", []byte("new"), client.WithWriteType(dfs.WriteThrough)),
			b.client.Remove(ctx, "/d/sub", client.RemoveOptions{Recursive: true}))
	})
	b.wantCopies(4, 4)
	b.c.Workers[0].Kill()
	b.restart(-1, 0)
	b.wantCopies(4, 4)

	b.setPinned(secondSnapshot+"/sub/c", true)
	b.setPinned(firstSnapshot, false)
	b.failOver()
	b.wantCopies(4, 2)
	b.free(firstSnapshot, true)
	b.wantCopies(2, 2)

	b.step("remove", func(ctx context.Context) error {
		_, err := admin.For(b.client).RemoveSnapshot(ctx, "/d", "v2")
		return err
	})
	if b.wantCopies(2, 1) != 0 {
		t.Error("the manifest is still pinned")
	}
}

// TestCachingSnapshots checks loads, plans, locations, and pins that take several requests.
func TestCachingSnapshots(t *testing.T) {
	names := []string{"a1", "a2", "a[12]"}
	for i := range 600 {
		names = append(names, fmt.Sprintf("many/%d/%d", i%2, i))
	}

	b := newCachedSnapshots(t, names...)
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{firstSnapshot + "/a[12]"}})
	b.wantCopies(1, 0)
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{firstSnapshot + "/a?"}, Replicas: 2})
	b.wantCopies(5, 0)

	b.step("locate and plan", func(ctx context.Context) error {
		if blocks, err := b.client.Locate(ctx, secondSnapshot+"/a1"); len(blocks) != 1 || len(blocks[0].Workers) != 2 {
			t.Errorf("locations: %v, %v", blocks, err)
		}
		if bytes, _, err := admin.CachedBytes(ctx, b.client, secondSnapshot); bytes != 3 {
			t.Errorf("%d cached bytes: %v", bytes, err)
		}

		_, err := b.client.Prefetch(ctx, slices.Values([]string{firstSnapshot + "/many/0/0"}))
		return err
	})
	b.wantCopies(6, 0)

	many := []string{firstSnapshot + "/many"}
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: many})
	b.runJob(&proto.JobSpec{Kind: job.SetAttributes, Paths: many, Attributes: &proto.SetAttribute{Pinned: new(true)}})
	b.runJob(&proto.JobSpec{Kind: job.Free, Paths: []string{firstSnapshot + "/a*"}})
	b.wantCopies(600, 600)
	b.free(firstSnapshot, true)
	b.wantCopies(0, 0)

	b.step("read a part of a directory", func(ctx context.Context) error {
		for i := range 200 {
			if _, err := b.client.ReadFile(ctx, fmt.Sprintf("%s/many/0/%d", firstSnapshot, 2*i)); err != nil {
				return err
			}
		}
		return nil
	})
	b.wantCopies(300, 300)
}

// TestRestoreFromSnapshot copies a snapshot into its own directory, and checks that other jobs are
// refused.
func TestRestoreFromSnapshot(t *testing.T) {
	b := newCachedSnapshots(t, "same", "changed", "sub/removed")
	b.setPinned(firstSnapshot, true) // The store keeps no versions.
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{firstSnapshot}})
	b.putObjects(5, "d/changed", "d/added", "d/.snapshot/daily/f")

	b.step("submit", func(ctx context.Context) error {
		for _, spec := range []*proto.JobSpec{
			{Kind: job.Remove, Paths: []string{"/d"}}, {Kind: job.Move, Paths: []string{"/d"}, Target: "/e"},
			{Kind: job.Remove, Paths: []string{firstSnapshot}}, {Kind: job.Consistency, Paths: []string{firstSnapshot}},
			{Kind: job.Copy, Paths: []string{"/d/sub"}, Target: firstSnapshot + "/x"},
			{Kind: job.Copy, Paths: []string{"/d/.snapshot/daily"}, Target: "/d"},
		} {
			if _, err := admin.For(b.client).SubmitJob(ctx, spec); err == nil {
				t.Errorf("%v is accepted", spec)
			}
		}
		return b.client.Remove(ctx, "/d/sub", client.RemoveOptions{Recursive: true})
	})

	restore := &proto.JobSpec{Kind: job.Copy, Paths: []string{firstSnapshot}, Target: "/d", Delete: true, Verify: true}
	if j := b.waitForJob(b.submitJob(restore)); j.Counts.Done != 3 || j.Counts.Unchanged != 1 || j.Counts.Removed != 1 {
		t.Errorf("the job has ended as %v", j)
	}
	b.wantObjects(1, "d/changed", "d/sub/removed")
	b.wantObjects(5, "d/.snapshot/daily/f")

	b.step("walk", func(ctx context.Context) error {
		return errors.Join(b.client.Copy(ctx, firstSnapshot+"/same", "/d/copy"),
			b.client.WalkDir(ctx, "/d", func(name string, s *dfs.FileStatus, err error) error {
				if err == nil && s.Mode&0o200 == 0 {
					t.Errorf("%s is read-only", name)
				}
				return err
			}))
	})
}

// TestGrantsNeedNoStore checks that confirming a grant costs no request to the under store, at the
// leader or at a follower, and that a backup has the snapshots.
func TestGrantsNeedNoStore(t *testing.T) {
	b := newCachedSnapshots(t, "a")
	read := func(c *client.Client) {
		b.step("read", func(ctx context.Context) error {
			_, statErr := c.Stat(ctx, "/d/.snapshot")
			_, err := c.ReadFile(ctx, firstSnapshot+"/a")
			return errors.Join(statErr, err)
		})
	}

	read(b.client)
	requests := b.c.Store.CountBelow("d")

	// Another identity has a grant of its own.
	other := b.client.As(dfs.Identity{User: "root", Groups: []string{"other"}})
	for _, c := range []*client.Client{b.client, other.WithConsistency(client.Followers)} {
		for range 10 {
			b.advance(2 * snapshot.Lease)
			read(c)
		}
	}

	const stats, grants = 10, 1 + 180/7 // A grant is confirmed every 7 s.
	if *requests != 0 || b.followerReads() != stats+grants {
		t.Errorf("%d requests to the store, and %d to followers", *requests, b.followerReads())
	}

	b.backUp()()
	read(b.client)
}

// TestFreeNeedsMembershipProof checks that a snapshot gives no control over other cached files.
func TestFreeNeedsMembershipProof(t *testing.T) {
	b := newCachedSnapshots(t, "a")
	stat := &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: firstSnapshot}}
	grant := b.execute(&proto.Operation{Kind: stat}).SnapshotGrant

	in := &proto.SnapshotFiles{Directory: "/d", Name: "v1", Id: grant.Snapshot.Source.Id}
	in.Files = []*proto.FileRef{{Inode: 99, Version: 1, Token: grant.Token, Snapshot: &proto.SnapshotRef{Id: in.Id}}}
	free := &proto.Operation_FreeSnapshot{FreeSnapshot: &proto.FreeSnapshot{In: in}}
	if res := b.execute(&proto.Operation{Kind: free}); dfs.Kind(res.Error.GetKind()) != dfs.InvalidArgument {
		t.Errorf("got %v", res)
	}
}
