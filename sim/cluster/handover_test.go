package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// The contents of a warmCluster: packed files, and one file of six blocks.
const (
	warmFiles  = 60
	warmBlocks = warmFiles + 6
)

// settleTime is ample for a handover without faults.
const settleTime = 10 * time.Second

// warmCluster has cached all of its files when they were written, so it need never read the store.
type warmCluster struct{ *testCluster }

// newWarmCluster returns a cluster in which only the first workers are running. The others are new
// when they are started.
func newWarmCluster(t *testing.T, running int, cfg Config, opts ...client.CreateOption) warmCluster {
	b := warmCluster{newTestCluster(t, 1, cfg)}
	for _, n := range b.c.Workers[running:] {
		n.Crash()
		n.Wipe()
	}

	b.advance(40 * time.Second)
	b.step("write", func(ctx context.Context) error {
		err := b.client.WriteFile(ctx, "/f-large", large(), append(opts, inBlocks)...)
		for i := 0; i < warmFiles && err == nil; i++ {
			err = b.client.WriteFile(ctx, string(name(i)), data(i), opts...)
		}
		return err
	})

	b.advance(settleTime)
	return b
}

func (b warmCluster) join(workers ...int) { b.restart(-1, workers...) }

// retire decommissions workers, and destroys each as soon as it is ready. It returns the number of
// blocks that they have skipped.
func (b warmCluster) retire(workers ...int) (skipped int64) {
	b.t.Helper()
	var ids []string
	for _, i := range workers {
		ids = append(ids, string(b.c.Worker(i).ID()))
	}

	b.decommission(ids...)
	for k, i := range workers {
		skipped += b.waitForDecommission(ids[k], canStop).Handover.SkippedBlocks
		b.c.Workers[i].Crash()
		b.c.Workers[i].Wipe()
	}
	return skipped
}

// wantWarm reads all files, and checks that the store has never been read.
func (b warmCluster) wantWarm() {
	b.t.Helper()
	b.read(warmFiles)
	b.wantContent("/f-large", large())
	if n := b.c.Store.Counts().ReadBytes; n > 0 {
		b.t.Fatalf("%d bytes were fetched from the store", n)
	}
}

// wantSettled is like wantWarm, and also checks that neither hits nor misses involve a peer.
func (b warmCluster) wantSettled() {
	b.t.Helper()
	before := b.peerRequests()
	b.wantWarm()
	b.readCold("cold", 30, 100)
	if n := b.peerRequests() - before; n > 0 {
		b.t.Errorf("the workers sent %d requests to each other", n)
	}
}

func (b warmCluster) peerRequests() (n int64) {
	for i, node := range b.c.Workers {
		if node.Alive() {
			n += b.c.Worker(i).Peers().Requests.Load()
		}
	}
	return n
}

// readCold adds files to the store and reads them.
func (b warmCluster) readCold(dir string, files int, size int64) {
	b.t.Helper()
	for i := range files {
		b.putObjects(size, fmt.Sprintf("%s/%d", dir, i))
	}
	b.runReads("/"+dir+"/%d", files)
}

// runReads reads the files whose paths are format with the numbers below files.
func (b warmCluster) runReads(format string, files int) {
	b.t.Helper()
	b.step("read", func(ctx context.Context) (err error) {
		for i := 0; i < files && err == nil; i++ {
			_, err = b.client.ReadFile(ctx, fmt.Sprintf(format, i))
		}
		return err
	})
}

// copies counts the blocks on the running workers, without the extra copies.
func (b warmCluster) copies() (all, pinned int) {
	for i, node := range b.c.Workers {
		if !node.Alive() {
			continue
		}

		s := b.c.Worker(i).Store()
		for id := range s.Blocks() {
			if s.IsExtra(id) {
				continue
			}
			all++
			if ref, _ := s.Contents(id); ref.Pinned {
				pinned++
			}
		}
	}
	return all, pinned
}

func (b warmCluster) wantCopies(wantAll, wantPinned int) {
	b.t.Helper()
	if all, pinned := b.copies(); all != wantAll || pinned != wantPinned {
		b.t.Fatalf("the workers have %d copies and %d are pinned, want %d and %d", all, pinned, wantAll, wantPinned)
	}
}

func (b warmCluster) pinAll() {
	b.step("pin", func(ctx context.Context) error {
		return b.client.SetAttr(ctx, "/", client.Attributes{Recursive: true, Pinned: new(true)})
	})
	b.advance(settleTime)
}

func (b warmCluster) replaceLeader() {
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
}

// TestHandoverIsNotNeededInStableCluster checks that a miss involves no peer in a new cluster, or
// after a failover or a restart.
func TestHandoverIsNotNeededInStableCluster(t *testing.T) {
	b := warmCluster{newTestCluster(t, 1, Config{Masters: 3, Workers: 4})}
	b.advance(2 * time.Second)
	b.readCold("new", 30, 100)

	b.advance(settleTime)
	b.replaceLeader()
	for i := range 8 {
		b.readCold(fmt.Sprint("failover", i), 10, 100)
		b.advance(500 * time.Millisecond)
	}

	before := b.peerRequests()
	b.c.Workers[0].Kill()
	b.join(0)
	b.advance(time.Second)
	b.readCold("restart", 30, 100)
	if n := before + b.peerRequests(); n > 0 {
		t.Errorf("the workers sent %d requests to each other", n)
	}
}

// TestHandoverToReturningWorker checks that a worker gets the blocks that others have fetched in
// its absence, whether or not the leader has noticed that.
func TestHandoverToReturningWorker(t *testing.T) {
	for _, absence := range []time.Duration{0, 40 * time.Second} {
		b := newWarmCluster(t, 3, Config{Workers: 3})
		b.c.Workers[0].Kill()
		b.advance(absence)
		b.readCold("d", 30, 100)

		fetched := b.c.Store.Counts().ReadBytes
		b.join(0)
		b.advance(40 * time.Second)
		b.runReads("/d/%d", 30)
		if n := b.c.Store.Counts().ReadBytes - fetched; n > 0 {
			t.Errorf("after %v, %d bytes were fetched again", absence, n)
		}
	}
}

// TestHandoverOfPartialBlocks checks that exactly the cached pages of a long block move.
func TestHandoverOfPartialBlocks(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 2})
	b.putObjects(40<<20, "long")

	var id dfs.BlockID
	b.step("stat", func(ctx context.Context) error {
		s, err := b.client.Stat(ctx, "/long")
		if err != nil {
			return err
		}

		id.File = dfs.FileVersion{Inode: s.ID, Version: s.Version}
		ref := &blockstore.Ref{File: id.File, Length: s.Length, BlockSize: s.BlockSize, Persisted: true}
		b.c.Workers[0].Go("fill", func() {
			for page := range int64(24) {
				b.c.Worker(0).Store().Fill(context.Background(), ref, (page+page/3)<<20, make([]byte, 1<<20))
			}
		})
		return nil
	})

	b.advance(time.Second)
	_, want := b.c.Worker(0).Store().Contents(id)
	b.join(1)
	b.retire(0)
	if _, got := b.c.Worker(1).Store().Contents(id); len(want) != 24 || !slices.Equal(got, want) {
		t.Errorf("the pages %v have become %v", want, got)
	}
	b.wantWarm()
}

// TestHandoverOfPinnedSnapshot checks that pinned files and manifest chunks stay pinned, once each.
func TestHandoverOfPinnedSnapshot(t *testing.T) {
	b := newWarmCluster(t, 2, Config{Workers: 4, Jobs: true})
	b.readCold("d", 20, 100)
	b.step("create and pin", func(ctx context.Context) error {
		_, err := admin.For(b.client).CreateSnapshot(ctx, "/d", "v1", admin.SnapshotOptions{})
		pin := client.Attributes{Recursive: true, Pinned: new(true)}
		return errors.Join(err, b.client.SetAttr(ctx, "/d/.snapshot/v1", pin), b.client.SetAttr(ctx, "/f-large", pin))
	})

	b.runReads("/d/.snapshot/v1/%d", 20)
	b.advance(settleTime)
	all, pinned := b.copies()
	if pinned <= 26 {
		t.Fatalf("%d blocks are pinned, want also a manifest chunk", pinned)
	}

	b.join(2, 3)
	b.advance(settleTime)
	b.wantCopies(all, pinned)
	b.retire(0, 1)
	b.wantCopies(all, pinned)

	b.setStoreFaults(store.Faults{Down: true})
	b.runReads("/d/.snapshot/v1/%d", 20)
}

// TestHandoverOnceFilesArePersisted checks that blocks move that were unpersisted during the pass.
func TestHandoverOnceFilesArePersisted(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 3, Jobs: true}, client.WithWriteType(dfs.WriteMustCache))
	b.join(1, 2)
	b.advance(time.Minute)
	if n := b.blocksOnWorkers(); n != warmBlocks {
		t.Fatalf("%d unpersisted blocks have become %d", warmBlocks, n)
	}

	b.runJob(&proto.JobSpec{Kind: job.Persist, Paths: []string{"/"}})
	b.advance(2 * settleTime)
	b.wantSettled()
}

// TestHandoverKeepsReplicas checks that repairs and loads copy from peers, also to a block's root.
func TestHandoverKeepsReplicas(t *testing.T) {
	b := newWarmCluster(t, 3, Config{Workers: 4, Jobs: true}, client.WithReplication(2, 0))
	b.wantCopies(2*warmBlocks, 0)
	b.c.Workers[0].Go("drop", func() {
		s := b.c.Worker(0).Store()
		for id := range s.Blocks() {
			s.DropReplicas(id.File, []uint32{id.Index})
		}
	})
	b.advance(time.Minute)
	b.wantCopies(2*warmBlocks, 0)

	b.c.Workers[1].Crash()
	b.advance(time.Minute)
	b.wantCopies(2*warmBlocks, 0)

	b.join(3)
	b.advance(settleTime)
	if all, _ := b.copies(); all != 2*warmBlocks+b.c.Worker(3).Store().NumBlocks() {
		t.Errorf("only %d copies are not extra", all)
	}

	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, Replicas: 3})
	b.wantCopies(3*warmBlocks, 0)
	b.wantWarm()
}

// TestHandoverThenLoad checks that a load makes replicas of the old copies.
func TestHandoverThenLoad(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 2, Jobs: true})
	b.join(1)
	b.advance(settleTime)
	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, Replicas: 2})
	b.wantCopies(2*warmBlocks, 0)
	b.wantWarm()
}

// TestHandoverToFullWorker checks that offered blocks displace idle data, and none that is in use.
func TestHandoverToFullWorker(t *testing.T) {
	for _, idle := range []bool{false, true} {
		b := newWarmCluster(t, 2, Config{Workers: 2, WorkerBytes: 16 << 20})
		b.readCold("d", 100, 100<<10)
		if idle {
			b.advance(time.Hour / 6)
		}

		skipped := b.retire(0)
		evicted := b.c.Worker(1).Store().Counters.EvictedBlocks.Load()
		if (skipped == 0 && !idle) || (evicted > 0) != idle {
			t.Errorf("idle = %v: %d blocks were skipped and %d evicted", idle, skipped, evicted)
		}
	}
}

// TestHandoverToUnreachableWorker checks that a decommissioning shows its progress and ends.
func TestHandoverToUnreachableWorker(t *testing.T) {
	b := newWarmCluster(t, 3, Config{Workers: 3})
	held := int64(b.c.Worker(0).Store().NumBlocks())
	b.w.Net.Partition([]string{"w1"}, []string{"w2"})
	b.decommission(b.c.WorkerAddress(0))
	b.advance(50 * time.Second)

	w := b.waitForDecommission(string(b.c.Worker(0).ID()), func(*proto.DecommissioningWorker) bool { return true })
	left := w.Handover.GetRemainingBlocks()
	if skipped := b.retire(0); w.Ready || left == 0 || left == held || skipped != left {
		t.Errorf("%d of %d blocks were skipped after the status %v", skipped, held, w)
	}
}

// TestHandoverFromHungWorker checks that a hung former root delays one read, not each.
func TestHandoverFromHungWorker(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 2})
	b.join(1)
	b.decommission(b.c.WorkerAddress(0))
	b.c.Workers[0].Pause()
	b.advance(2 * time.Second)

	began := b.w.Sched.Elapsed()
	b.read(warmFiles)
	if took := b.w.Sched.Elapsed() - began; took > 5*time.Second || b.peerRequests() == 0 {
		t.Errorf("the reads took %v, with %d requests to peers", took, b.peerRequests())
	}
}

// TestHandoverOfRemovedFile checks that a root refuses a file of whose removal the sender has not
// heard yet.
func TestHandoverOfRemovedFile(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 3})
	b.join(1, 2)
	b.advance(1500 * time.Millisecond)
	b.w.Net.Partition([]string{"w1"}, []string{"m1"})
	b.step("remove", func(ctx context.Context) error {
		return b.client.Remove(ctx, "/f-large", client.RemoveOptions{})
	})

	b.advance(4 * time.Second)
	if b.peerRequests() == 0 {
		t.Fatal("the handover has not begun")
	}

	b.w.Net.HealAll()
	b.advance(time.Minute)
	b.wantCopies(warmFiles, 0)
}

// TestHandoverOfPinnedStrays checks that reads from workers other than the root leave no second
// pinned copy, whether they miss or find an extra copy. Replicas that were asked for must stay.
func TestHandoverOfPinnedStrays(t *testing.T) {
	b := newWarmCluster(t, 3, Config{Workers: 3, Jobs: true})
	b.pinAll()

	for range 2 {
		b.c.Workers[0].Kill()
		b.read(warmFiles)
		b.join(0)
		b.advance(time.Minute)
		b.wantCopies(warmBlocks, warmBlocks)
	}

	b.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/"}, Replicas: 2})
	b.advance(time.Minute)
	b.wantCopies(2*warmBlocks, 2*warmBlocks)
}

// TestHandoverKeepsPinnedReplicas checks that pinned files have their minimum replication after
// their strays and old copies have been given up, and that the workers then fall silent.
func TestHandoverKeepsPinnedReplicas(t *testing.T) {
	b := newWarmCluster(t, 2, Config{Workers: 2, Jobs: true}, client.WithReplication(2, 0))
	b.pinAll()
	b.c.Workers[0].Crash()
	b.c.Workers[0].Wipe()
	b.advance(time.Minute)
	b.join(0)
	b.advance(2 * time.Minute)

	for range 6 {
		b.advance(settleTime)
		b.wantCopies(2*warmBlocks, 2*warmBlocks)
	}
	b.wantSettled()
}
