//go:build e2e

package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestHungStoreSparesPersistence checks that a full queue of files for a hung store does not delay
// the files of another store.
func TestHungStoreSparesPersistence(t *testing.T) {
	t.Run("uploads hang", func(t *testing.T) { checkPersistence(t, false) })
	t.Run("commits hang", func(t *testing.T) { checkPersistence(t, true) })
}

func checkPersistence(t *testing.T, workerReachesStore bool) {
	onTwoStores(t, func(ctx context.Context, s *twoStores) {
		write := func(path string) (persisted func() bool) {
			s.check(s.client.WriteFile(ctx, path, []byte("x"), client.WithWriteType(dfs.WriteAsyncThrough)))
			return func() bool {
				status, err := s.client.Stat(ctx, path)
				return err == nil && status.Persist == dfs.Persisted
			}
		}

		faults := store.Faults{Stalled: true}
		if workerReachesStore {
			faults.Spared = s.Workers[0].Name()
		}
		s.check(s.hung.SetFaults(faults))

		var waiting []func() bool
		for i := range 1100 {
			waiting = append(waiting, write(fmt.Sprint("/hung/new", i)))
		}

		for i := range 10 {
			s.check(s.node.Sleep(ctx, time.Minute))
			s.within(ctx, 5*time.Second, "the healthy store has the file", write(fmt.Sprint("/new", i)))
		}

		s.stall(false)
		for _, persisted := range waiting {
			s.within(ctx, 2*time.Minute, "the recovered store has the file", persisted)
		}
	})
}

// TestHungStoreSparesJobs checks that jobs whose store hangs give up their executors to another
// job, and finish when the store returns.
func TestHungStoreSparesJobs(t *testing.T) {
	for name, paths := range map[string][]string{
		"one large job": {"/hung/set"},
		"many jobs":     {"/hung/set/00", "/hung/set/01", "/hung/set/02", "/hung/set/03", "/hung/set/04"},
	} {
		t.Run(name, func(t *testing.T) {
			onTwoStores(t, func(ctx context.Context, s *twoStores) {
				load := func(path string) (done func() bool) {
					spec := &proto.JobSpec{Kind: job.Load, Paths: []string{path}}
					submitted, err := admin.For(s.client).SubmitJob(ctx, spec)
					s.check(err)
					return func() bool {
						j, err := admin.For(s.client).Job(ctx, submitted.GetId())
						return err == nil && j.State == proto.JobState_JOB_DONE
					}
				}

				var waiting []func() bool
				for _, path := range paths {
					waiting = append(waiting, load(path))
				}

				s.check(s.node.Sleep(ctx, 500*time.Millisecond))
				s.stall(true)
				s.within(ctx, time.Minute, "the healthy store's job is done", load("/train"))

				s.check(s.node.Sleep(ctx, 3*time.Minute))
				if waiting[len(waiting)-1]() {
					t.Error("the job ended although its store hangs")
				}

				s.stall(false)
				for _, done := range waiting {
					s.within(ctx, 2*time.Minute, "the recovered store's job is done", done)
				}
			})
		})
	}
}

// TestHungStoreSparesPlans checks that a plan fetches ahead while the fetches of another hang.
func TestHungStoreSparesPlans(t *testing.T) {
	onTwoStores(t, func(ctx context.Context, s *twoStores) {
		s.stall(true)
		s.announce(ctx, s.hungPaths)
		s.check(s.node.Sleep(ctx, time.Second))

		const files = 200
		_, fetched := s.measure(ctx, func() { s.announce(ctx, s.shuffle()[:files]) })
		if want := files * trainingSet.Size; fetched != want {
			t.Errorf("the plan fetched %d bytes, want %d", fetched, want)
		}
	})
}
