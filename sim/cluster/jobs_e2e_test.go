//go:build e2e

package cluster

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestJobsSurvive checks that each kind of job processes every file correctly despite a leader
// crash, a worker crash and under-store errors, and that running it again does no work.
func TestJobsSurvive(t *testing.T) {

	for _, test := range jobCases {
		t.Run(cmp.Or(test.name, test.spec.Kind), func(t *testing.T) {
			latency := store.Latencies{
				store.Open: {Median: 20 * time.Millisecond, P99: 50 * time.Millisecond},
			}
			if test.spec.Kind == job.Load && test.spec.Replicas > 1 { // It would end before the crash.
				latency[store.Open] = store.Latency{Median: 100 * time.Millisecond, P99: 250 * time.Millisecond}
			}

			dying := []int{1}
			if test.brief {
				latency[store.List] = store.Latency{
					Median: 2 * time.Second, P99: 3 * time.Second,
				}
				dying = []int{0, 1, 2, 3}
			}

			b := newTestCluster(t, 3, Config{Masters: 3, Workers: 4, Jobs: true, Store: store.Model{Latency: latency}})
			if err := b.c.Store.Declare(jobData); err != nil {
				t.Fatal(err)
			}

			b.step("mount", func(ctx context.Context) error {
				return admin.For(b.client).Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI})
			})

			b.step("set attributes", func(ctx context.Context) error {
				if err := b.client.SetXattr(ctx, string(fileWithAttrs), "user.kept", []byte("yes"),
					client.XattrAny); err != nil {
					return err
				}
				return b.client.SetAttr(ctx, string(fileWithAttrs),
					client.Attributes{Owner: new("ann"), Mode: new(uint32(0o4711)), ReplicationMin: new(int32(2))})
			})

			if test.before != nil {
				test.before(b)
			}

			// Keep the error rate lower for jobs that write. The simulated under store does not
			// retry as the real drivers do, and an overwrite needs about ten requests to succeed.
			errorRate := 0.2
			if test.spec.Verify { // each retry of a task verifies its files again
				errorRate = 0.04
			} else if test.spec.Target != "" {
				errorRate = 0.1
			}

			if err := b.c.Store.SetFaults(store.Faults{Errors: errorRate}); err != nil {
				t.Fatal(err)
			}

			var id uint64
			b.step("submit", func(ctx context.Context) error {
				j, err := admin.For(b.client).SubmitJob(ctx, test.spec)
				id = j.GetId()
				return err
			})

			b.advance(1500 * time.Millisecond)
			leader := b.c.Leader()
			b.c.CrashMaster(leader)
			b.advance(3 * time.Second)
			died := b.n.Now()

			for _, i := range dying {
				b.c.Workers[i].Crash()
			}

			b.advance(2 * time.Second)
			b.restart(leader, dying...)
			j := b.waitForJob(id)
			if j.Finished < died.UnixNano() {
				t.Errorf("the job finished before the worker crashed: %v", j)
			}

			b.advance(3 * time.Second) // wait for block reports
			if j.State != proto.JobState_JOB_DONE || j.Counts.Done != jobFiles || j.Counts.Found != jobFiles ||
				j.Counts.Failed != 0 {
				t.Fatalf("job = %v, want it done", j)
			}
			if err := b.c.Store.SetFaults(store.Faults{}); err != nil {
				t.Fatal(err)
			}

			b.step("check", func(ctx context.Context) (err error) {
				for i := 0; i < jobFiles && err == nil; i++ {
					err = test.check(ctx, b, i, dfs.Path("/"+jobData.Path(i)))
				}
				return err
			})

			if test.spec.Kind != job.Move && !test.spec.Verify && !test.spec.Data {
				// Moves cannot be rerun, because the source is gone, and verifying jobs reread all
				// data on every run.
				b.wantNoWorkOnRerun(test.spec)
			}
		})
	}
}

// TestJobRateLimitIsGlobal checks that a job's rate limits apply to the sum over all workers, even
// across a failover, and that the job runs nearly as fast as the limits allow.
func TestJobRateLimitIsGlobal(t *testing.T) {
	const files, size, rate = 400, 1 << 17, 5 << 17
	for _, test := range []struct {
		spec    *proto.JobSpec
		seconds int
	}{
		{&proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, MaxRate: rate}, files * size / rate},
		{&proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, MaxRequests: 5}, files / 5},
	} {
		b := newTestCluster(t, 3, Config{Masters: 3, Workers: 4, Jobs: true})
		if err := b.c.Store.Declare(store.Dataset{
			Dir: "data/%04d", File: "f%06d", Files: files, PerDir: 50, Size: size,
		}); err != nil {
			t.Fatal(err)
		}

		var id uint64
		b.step("submit", func(ctx context.Context) error {
			j, err := admin.For(b.client).SubmitJob(ctx, test.spec)
			id = j.GetId()
			return err
		})

		fetched := func() (bytes int64) {
			for i := range b.c.Workers {
				bytes += b.c.Worker(i).Fetcher().Counters.BytesFetched.Load()
			}
			return bytes
		}

		began := b.w.Sched.Elapsed()
		last := int64(0)
		peak := int64(0)
		limit := int64(rate)
		if test.spec.MaxRate == 0 {
			limit = int64(test.spec.MaxRequests) * size
		}

		for second := 0; fetched() < files*size; second++ {
			b.advance(10 * time.Second)
			now := fetched()
			peak, last = max(peak, now-last), now

			if second == 1 {
				leader := b.c.Leader()
				b.c.CrashMaster(leader)
				b.restart(leader)
			}

			if second > 60 {
				t.Fatalf("%v: %d bytes after %v", test.spec, now, b.w.Sched.Elapsed()-began)
			}
		}

		took := b.w.Sched.Elapsed() - began
		if peak > 13*limit || took > time.Duration(test.seconds*3/2+20)*time.Second {
			t.Errorf("%v: peak of %d bytes per 10 s, total time %v; want %d bytes, %d s",
				test.spec, peak, took, 10*limit, test.seconds)
		}

		if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != files {
			t.Errorf("job = %v, want it done", j)
		}
	}
}
