package job

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// heldQuota is the share of a job's rate limit that an executor last received.
type heldQuota struct {
	task *proto.JobTask
	part uint32
}

// TestQuotasNeverExceedLimit checks that the executors' shares of a job's rate limit never add up
// to more than the limit, under random leases, reports, crashes and failovers. It also checks that
// the shares converge to an equal split.
func TestQuotasNeverExceedLimit(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		b := newHarness(t)
		p := "/ann/1"
		b.size[p] = 100_000
		if _, err := b.Submit(b.now, &proto.JobSpec{Kind: Load, Paths: []string{p}, MaxRate: 1},
			[]*proto.JobRoot{{Path: p}}, &proto.Identity{User: "ann"}, 7); err != nil {
			t.Fatal(err)
		}

		b.commit()
		working := map[string]*heldQuota{}
		report := func(name string, done bool) {
			w := working[name]
			r := &proto.ReportTaskRequest{
				Executor: name, Job: w.task.Job, Task: w.task.Id, Quota: w.part, Counts: &proto.JobCounts{},
			}
			if done {
				r = b.done(name, w.task)
			}
			if revoked := b.report(r); revoked || done {
				delete(working, name)
				return
			}
			w.part = b.Quota(w.task.Job, w.task.Id)
		}

		check := func(what string) {
			t.Helper()
			sum := uint32(0)
			for _, w := range working {
				sum += w.part
			}
			if sum > FullQuota {
				t.Fatalf("seed %d: after %s, the quotas of %d executors sum to %d, want at most FullQuota",
					seed, what, len(working), sum)
			}
		}

		for step := range 2000 {
			name := fmt.Sprint("x", rng.IntN(20))
			switch w, n := working[name], rng.IntN(100); {
			case w == nil:
				if given := b.Lease(b.now, name); given != nil {
					working[name] = &heldQuota{given.Task, given.Quota}
				}
				b.commit()
				check("a lease")
			case n < 70:
				report(name, false)
				check("a report")
			case n < 98 || step > 1900:
				report(name, true)
				check("an end")
			case n < 99: // The executor dies, and its lease expires later.
				delete(working, name)
			default:
				b.failover()
				for name := range working {
					report(name, false)
				}
				check("a failover")
				b.now = b.now.Add(ReclaimTime)
			}
			b.now = b.now.Add(10 * time.Millisecond)
		}

		for round := range 30 {
			for i := range 20 {
				if name := fmt.Sprint("x", i); working[name] != nil {
					report(name, false)
				} else if given := b.Lease(b.now, name); given != nil && round < 10 {
					working[name] = &heldQuota{given.Task, given.Quota}
				}
			}
			check("a round")
			b.now = b.now.Add(RenewTime)
			b.ExpireLeases(b.now) // Expire the leases of dead executors.
		}

		sum := uint32(0)
		for name, w := range working {
			sum += w.part
			if fair := uint32(FullQuota / len(working)); w.part < fair-fair/10 || w.part > fair {
				t.Errorf("seed %d: quota of %s = %d, want about %d", seed, name, w.part, fair)
			}
		}

		if sum < FullQuota*9/10 {
			t.Errorf("seed %d: the quotas of %d executors sum to %d, want nearly FullQuota", seed, len(working), sum)
		}
	}
}
