package cluster

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
)

const explicitInterval = 2 * time.Second

func newSyncingCluster(t *testing.T, cfg Config) *testCluster {
	cfg.Settings = DefaultSettings()
	cfg.Settings.Master.Root.Sync = explicitInterval.String()
	return newTestCluster(t, 1, cfg)
}

// storeFile writes a file directly to the under store, as another program would.
func (b *testCluster) storeFile(name string, length int64) {
	b.t.Helper()
	if err := b.c.Store.Put(name, modelContent, length); err != nil {
		b.t.Fatal(err)
	}
}

func (b *testCluster) requireLength(path string, want int64) {
	b.t.Helper()
	b.step("stat "+path, func(ctx context.Context) error {
		s, err := b.client.Stat(ctx, path)
		if err == nil && s.Length != want {
			return fmt.Errorf("the length is %d, want %d", s.Length, want)
		}
		return err
	})
}

// TestExplicitSyncIntervalDoesNotGrow checks that a change is seen within an explicit interval,
// even if its directory has been unchanged for many intervals.
func TestExplicitSyncIntervalDoesNotGrow(t *testing.T) {
	b := newSyncingCluster(t, Config{Workers: 1})
	list := func(ctx context.Context) error {
		for _, err := range b.client.List(ctx, "/d", client.WithSyncInterval(0)) {
			if err != nil {
				return err
			}
		}
		return nil
	}

	b.storeFile("d/f", 1)
	b.step("first listing", list)
	b.advance(10 * explicitInterval)
	b.step("second listing", list)

	b.storeFile("d/f", 2)
	b.advance(explicitInterval)
	b.requireLength("/d/f", 2)
}

// TestDeposedLeaderServesNothingStale checks that a leader that loses its followers during a sync
// does not take the failure for an outage of the store, and answer from old metadata.
func TestDeposedLeaderServesNothingStale(t *testing.T) {
	const latency = 200 * time.Millisecond
	cfg := Config{Masters: 3, Workers: 1}
	cfg.Store.Latency[store.Stat] = store.Latency{Median: latency, P99: latency}
	b := newSyncingCluster(t, cfg)

	b.storeFile("f", 1)
	b.requireLength("/f", 1)
	b.storeFile("f", 2)
	b.advance(2 * explicitInterval)

	leader := b.c.Masters[b.c.Leader()]
	b.w.Sched.After(latency/2, func() {
		for _, n := range b.c.Masters {
			if n != leader {
				b.w.Net.Partition([]string{leader.Name()}, []string{n.Name()})
			}
		}
	})
	b.requireLength("/f", 2)
}

// TestSyncRemovesParentsOfAtomicWrite checks that the directories that an atomic write has created
// in a bucket follow the store like any others.
func TestSyncRemovesParentsOfAtomicWrite(t *testing.T) {
	b := newTestCluster(t, 1, Config{Workers: 1})
	bucket, uri, err := b.c.AddStore("bucket")
	if err != nil {
		t.Fatal(err)
	}

	bucket.MakeBucket()
	b.step("mount", func(ctx context.Context) error {
		return admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri, SyncInterval: explicitInterval})
	})
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/m/a/b/f", []byte("data"), client.WithAtomic(), client.WithParents())
	})

	bucket.RemoveAll("a")
	b.advance(2 * explicitInterval)
	b.step("list", func(ctx context.Context) error {
		for s, err := range b.client.List(ctx, "/m") {
			return cmp.Or(err, fmt.Errorf("%v remains, although another program has removed it", s))
		}
		return nil
	})
}
