//go:build e2e

package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
)

// TestHandoverAfterChanges checks that no change of the placement causes a read of the store, both
// if the files are read at once and if they are not read until the workers have settled.
func TestHandoverAfterChanges(t *testing.T) {
	resize := func(b warmCluster, times, by int) {
		tier := &b.c.cfg.Settings.Worker.Tiers[0]
		tier.Capacity = tier.Capacity << times >> by
		b.c.Workers[0].Kill()
		b.join(0)
	}

	for what, test := range map[string]struct {
		workers int
		change  func(warmCluster)
	}{
		"one joins": {4, func(b warmCluster) { b.join(3) }},
		"many join in a series": {30, func(b warmCluster) {
			for i := 3; i < 30; i++ {
				b.join(i)
				b.advance(300 * time.Millisecond)
			}
		}},
		"the cluster becomes large": {70, func(b warmCluster) {
			for i := 3; i < 70; i++ {
				b.join(i)
			}
		}},
		"one grows":   {3, func(b warmCluster) { resize(b, 3, 0) }},
		"one shrinks": {3, func(b warmCluster) { resize(b, 0, 3) }},
		"the leader fails after a join": {4, func(b warmCluster) {
			b.join(3)
			b.advance(1500 * time.Millisecond)
			b.replaceLeader()
		}},
		"one joins during a failover": {4, func(b warmCluster) {
			b.replaceLeader()
			b.join(3)
		}},
		"old and new workers restart": {4, func(b warmCluster) {
			b.join(3)
			b.advance(time.Second)
			b.c.Workers[0].Kill()
			b.c.Workers[3].Kill()
			b.join(0, 3)
		}},
		"an old worker cannot reach the masters": {4, func(b warmCluster) {
			b.w.Net.Partition([]string{"w1"}, []string{"m1", "m2", "m3"})
			b.join(3)
		}},
		"a decommissioning is canceled": {3, func(b warmCluster) {
			b.decommission(b.c.WorkerAddress(0))
			b.advance(settleTime)
			b.step("cancel", func(ctx context.Context) error {
				_, err := admin.For(b.client).Recommission(ctx, b.c.WorkerAddress(0))
				return err
			})
		}},
		"all old workers are replaced at once": {6, func(b warmCluster) {
			b.join(3, 4, 5)
			b.advance(300 * time.Millisecond)
			b.decommission(b.c.WorkerAddress(0), b.c.WorkerAddress(1), b.c.WorkerAddress(2))
			b.replaceLeader()
			b.retire(0, 1, 2)
		}},
	} {
		for _, readAtOnce := range []bool{true, false} {
			t.Run(fmt.Sprint(what, "/", readAtOnce), func(t *testing.T) {
				b := newWarmCluster(t, 3, Config{Masters: 3, Workers: test.workers})
				test.change(b)
				b.advance(300 * time.Millisecond)
				if readAtOnce {
					b.wantWarm()
				}

				b.w.Net.HealAll()
				b.advance(2 * settleTime)
				if !readAtOnce { // A read with an old list of workers makes an old copy ordinary again.
					b.wantCopies(warmBlocks, 0)
				}
				b.wantSettled()
			})
		}
	}
}

// TestHandoverUnderReads grows a cluster from three workers to six and back, while a client reads
// half of the files.
func TestHandoverUnderReads(t *testing.T) {
	for _, leaving := range [][]int{{3, 4, 5}, {0, 1, 2}, {0, 2, 4}} {
		b := newWarmCluster(t, 3, Config{Workers: 6})
		stop := false
		b.n.Go("reader", func() {
			for i := 0; !stop; i = (i + 2) % warmFiles {
				got, err := b.client.ReadFile(context.Background(), string(name(i)))
				if err != nil || !bytes.Equal(got, data(i)) {
					t.Errorf("%s: %d bytes, %v", name(i), len(got), err)
				}
				_ = b.n.Sleep(context.Background(), 20*time.Millisecond)
			}
		})

		b.join(3, 4, 5)
		b.advance(settleTime)
		b.wantCopies(warmBlocks, 0)
		b.retire(leaving...)
		stop = true

		b.advance(40 * time.Second)
		b.wantCopies(warmBlocks, 0)
		b.wantSettled()
	}
}

// TestHandoverFromIsolatedWorker checks that the time to give up does not grow with the cluster.
func TestHandoverFromIsolatedWorker(t *testing.T) {
	b := newWarmCluster(t, 1, Config{Workers: 25})
	for i := 1; i < len(b.c.Workers); i++ {
		b.w.Net.Partition([]string{"w1"}, []string{b.c.Workers[i].Name()})
		b.join(i)
	}

	b.decommission(b.c.WorkerAddress(0))
	b.advance(10 * time.Minute)
	if skipped := b.retire(0); skipped != warmBlocks {
		t.Errorf("%d blocks were skipped, want %d", skipped, warmBlocks)
	}
}
