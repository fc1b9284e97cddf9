//go:build e2e

package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestDecommission checks that decommissioning a worker, and wiping it as soon as it is ready,
// loses no acknowledged data and preserves replica counts. Meanwhile clients write, the under store
// stalls, and the leader and another worker crash.
func TestDecommission(t *testing.T) {
	for seed := range uint64(3) {
		b := newTestCluster(t, seed, Config{Masters: 3, Workers: 4, Jobs: true, Store: slowCommitStore})
		if err := b.c.Store.SetFaults(verySlow); err != nil {
			t.Fatal(err)
		}

		b.writeUnpersisted(0, 40)
		id := string(b.c.Worker(0).ID())
		b.decommission("w1:" + workerPort)
		b.writeUnpersisted(40, 60)
		leader := b.c.Leader()
		b.c.CrashMaster(leader)
		b.writeUnpersisted(60, 80)
		b.c.Workers[2].Crash()

		// With seed 2, the worker stays down long enough for the leader to declare it lost.
		b.advance(time.Duration(seed) * 15 * time.Second)
		b.restart(leader, 2)
		b.c.Workers[0].Crash() // decommissioning must survive the restart
		b.restart(-1, 0)
		b.writeUnpersisted(80, 90)
		b.waitForDecommission(id, canStop)
		b.c.Workers[0].Crash()
		b.c.Workers[0].Wipe()
		b.read(90)
		b.advance(40 * time.Second) // until the master drops the worker's blocks

		for i := range 90 {
			if n := b.replicaCount(name(i)); n < 1+i%2 {
				t.Errorf("seed %d: %s is on %d workers", seed, name(i), n)
			}
		}

		if err := b.c.Store.SetFaults(store.Faults{}); err != nil {
			t.Fatal(err)
		}

		b.advance(12 * time.Minute) // stalled uploads time out after five minutes
		for i := range 90 {
			if e, err := b.c.Store.Peek(string(name(i)[1:])); err != nil || e.Size != int64(len(data(i))) {
				t.Errorf("seed %d: %s in the under store: %v, %v", seed, name(i), e, err)
			}
		}
	}
}

// TestDecommissionLargeFiles checks that multi-block files stay intact when a worker is
// decommissioned while clients rename, remove and overwrite them.
func TestDecommissionLargeFiles(t *testing.T) {
	const files = 24
	b := newTestCluster(t, 21, Config{Masters: 1, Workers: 3, Jobs: true})
	whole := func(i int) []byte { return bytes.Repeat(data(i), 50+i*3) } // 2 to 6 MB
	write := func(ctx context.Context, p dfs.Path, i int) error {
		return b.client.WriteFile(ctx, string(p), whole(i), client.WithWriteType(dfs.WriteMustCache),
			client.WithBlockSize(1<<20), client.WithOverwrite())
	}
	b.step("write", func(ctx context.Context) error {
		for i := range files {
			if err := write(ctx, name(i), i); err != nil {
				return err
			}
		}
		return nil
	})

	id := string(b.c.Worker(2).ID())
	b.decommission(id)

	want := map[dfs.Path]int{}
	b.step("change", func(ctx context.Context) error {
		for i := range files {
			err := error(nil)
			p := name(i)
			switch i % 4 {
			case 0:
				err = b.client.Remove(ctx, string(p), client.RemoveOptions{})
			case 1:
				err = b.client.Rename(ctx, string(p), string(p+"-moved"))
				want[p+"-moved"] = i
			case 2:
				err = write(ctx, p, i+1)
				want[p] = i + 1
			default:
				want[p] = i
			}

			if err != nil {
				return fmt.Errorf("%s: %w", p, err)
			}
			if err := b.n.Sleep(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	})

	b.waitForDecommission(id, canStop)
	b.c.Workers[2].Crash()
	b.c.Workers[2].Wipe()

	b.step("read", func(ctx context.Context) error {
		for p, i := range want {
			if got, err := b.client.ReadFile(ctx, string(p)); err != nil || !bytes.Equal(got, whole(i)) {
				return fmt.Errorf("%s: %d bytes of %d, %w", p, len(got), len(whole(i)), err)
			}
		}
		return nil
	})
}
