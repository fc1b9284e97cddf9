//go:build e2e

package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestCheckConcurrentChanges checks that a consistency job does not report changes that clients
// make through Forebay while it runs.
func TestCheckConcurrentChanges(t *testing.T) {
	b := newTestCluster(t, 12, Config{Masters: 1, Workers: 3, Jobs: true, Store: store.Model{Latency: store.Latencies{
		store.List:   {Median: 50 * time.Millisecond, P99: 200 * time.Millisecond},
		store.Commit: {Median: 50 * time.Millisecond, P99: 200 * time.Millisecond}}}})
	stop, changes := false, 0
	for writer := range 8 {
		b.n.Go("change", func() {
			ctx := context.Background()
			for i := 0; !stop; i++ {
				p := name(writer*10 + i%10)
				how := []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteAsyncThrough, dfs.WriteThrough}[i%3]
				if err := b.client.WriteFile(ctx, string(p), data(i % 200)[:1000+i], client.WithWriteType(how),
					client.WithOverwrite()); err != nil {
					t.Errorf("%s: %v", p, err)
				}
				if i%4 == 3 {
					_ = b.client.Rename(ctx, string(p), string(p+"x"))
				}
				if i%5 == 4 {
					_ = b.client.Remove(ctx, string(p+"x"), client.RemoveOptions{})
				}
				changes++
			}
		})
	}

	b.advance(time.Second)
	for i := range 10 {
		if j := b.waitForJob(
			b.submitJob(&proto.JobSpec{
				Kind: job.Consistency, Paths: []string{"/"}, Data: true, Repair: i%2 == 1,
			})); j.State != proto.JobState_JOB_DONE || j.Counts.Repaired != 0 {
			t.Errorf("job = %v, want it done with no repairs", j)
		}
	}

	stop = true
	if changes < 100 {
		t.Errorf("only %d changes", changes)
	}
	b.advance(5 * time.Second)
}
