package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// TestListingsDoNotEndOwnBulkWork lists a directory while writers fill it. A listing that overlaps a
// commit differs from the namespace, which must not be taken for another program's change.
func TestListingsDoNotEndOwnBulkWork(t *testing.T) {
	var model store.Model
	for i := range model.Latency {
		model.Latency[i] = store.Latency{Median: 20 * time.Millisecond, P99: 40 * time.Millisecond}
	}
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Store: model})

	under, uri, err := b.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	under.MakeBucket()
	b.step("mount", func(ctx context.Context) error {
		return admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri, SyncInterval: dfs.SyncAuto})
	})

	const writers, each = 8, 100
	written := 0
	for w := range writers {
		b.n.Go("writer", func() {
			for i := range each {
				if b.client.WriteFile(context.Background(), fmt.Sprintf("/m/%d-%d", w, i), []byte("x")) == nil {
					written++
				}
			}
		})
	}

	for range 20 {
		b.advance(100 * time.Millisecond)
		b.step("list", func(ctx context.Context) error {
			for _, err := range b.client.List(ctx, "/m") {
				if err != nil {
					return err
				}
			}
			return nil
		})
	}

	// The simulated store counts two requests for a write.
	b.advance(time.Minute)
	if requests := under.Counts().Requests; written != writers*each || requests > 2*writers*each+150 {
		t.Errorf("%d files have cost %d requests", written, requests)
	}
}
