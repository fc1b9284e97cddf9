package cluster

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestStalledTierIsBypassed checks that a worker whose only disk hangs serves a cached file from
// the store, reports the stall, and uses the disk again afterwards.
func TestStalledTierIsBypassed(t *testing.T) {
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		want := bytes.Repeat([]byte("stall"), 1<<18)
		s.check(s.client.WriteFile(ctx, "/f", want, client.WithWriteType(dfs.WriteCacheThrough)))
		read := func() {
			if got, err := s.client.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, want) {
				t.Errorf("read %d bytes, want %d: %v", len(got), len(want), err)
			}
		}

		s.check(s.Workers[0].SetDiskFaults(world.DiskFaults{Stalled: true}))
		s.check(s.node.Sleep(ctx, time.Minute)) // The worker's own probe finds the stall.
		read()
		if w := s.Worker(0); w.Ready() == nil || len(w.Problems()) != 1 {
			t.Errorf("during the stall, Ready returns %v and the problems are %q", w.Ready(), w.Problems())
		}

		s.check(s.Workers[0].SetDiskFaults(world.DiskFaults{}))
		s.check(s.node.Sleep(ctx, time.Minute))
		if _, fetched := s.cost(ctx, read); fetched > 0 || s.Worker(0).Ready() != nil {
			t.Errorf("after the stall, %d bytes were fetched and Ready returns %v", fetched, s.Worker(0).Ready())
		}
	})
}

// TestStuckWriteIsRetried checks that a write that hits a stalled disk ends soon after the stall is
// detected, and does not hold up a drain.
func TestStuckWriteIsRetried(t *testing.T) {
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		want := bytes.Repeat([]byte("stuck"), 1<<19)
		s.check(s.Workers[0].SetDiskFaults(world.DiskFaults{Stalled: true}))
		began := s.node.Now()
		s.check(s.client.WriteFile(ctx, "/f", want, client.WithWriteType(dfs.WriteCacheThrough)))

		drained := s.Workers[0].NewEvent()
		s.Workers[0].Go("drain", func() {
			s.check(s.Worker(0).Drain(ctx))
			drained.Set()
		})
		s.check(drained.Wait(ctx))

		got, err := s.client.ReadFile(ctx, "/f")
		if took := s.node.Now().Sub(began); err != nil || !bytes.Equal(got, want) || took > 25*time.Second {
			t.Errorf("after %v, read %d bytes of %d: %v", took, len(got), len(want), err)
		}
	})
}

// TestDrainWaitsForWrite checks that a draining worker lets a write finish, however long it pauses.
func TestDrainWaitsForWrite(t *testing.T) {
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		w, err := s.client.Create(ctx, "/f", client.WithWriteType(dfs.WriteCacheThrough))
		s.check(err)
		_, err = w.Write(make([]byte, 8<<20))
		s.check(err)
		s.check(s.node.Sleep(ctx, time.Second))

		drained := s.Workers[0].NewEvent()
		s.Workers[0].Go("drain", func() {
			s.check(s.Worker(0).Drain(ctx))
			drained.Set()
		})

		s.check(s.node.Sleep(ctx, 20*time.Second))
		early := drained.IsSet()
		s.check(w.Close())
		s.check(s.node.Sleep(ctx, 5*time.Second))
		if early || !drained.IsSet() {
			t.Errorf("drained before the write ended: %v, and afterwards: %v", early, drained.IsSet())
		}
	})
}
