package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestBalance checks that, after workers are added, a balance job moves cached blocks to the
// workers that readers choose, despite leader and worker crashes and under-store errors. It must
// keep the old replica while the new one cannot be created, and must not change the number of
// replicas.
func TestBalance(t *testing.T) {
	const files = 20
	b := newBed(t, 8, Config{Masters: 3, Workers: 4, Jobs: true})
	b.c.Workers[2].Crash()
	b.c.Workers[3].Crash()
	b.pass(40 * time.Second)
	b.write(0, files)
	b.step("write", func(ctx context.Context) error {
		return errors.Join(
			b.k.WriteFile(ctx, "/f-large", large(), inBlocks),
			b.k.WriteFile(ctx, "/f-twice", large(), inBlocks, client.WithReplication(2, 0)),
			b.k.WriteFile(ctx, "/unpersisted", large(), inBlocks, client.WithWriteType(dfs.WriteMustCache)),
			b.k.WriteFile(ctx, "/uncached", data(0), client.WithWriteType(dfs.WriteThrough)))
	})
	b.pass(10 * time.Second)
	b.restart(-1, 2, 3)
	b.pass(10 * time.Second)
	asMany := func(what string) {
		t.Helper()
		for i := range files {
			b.wantCopies(what, name(i), 1)
		}
		b.wantCopies(what, "/f-large", 1)
		b.wantCopies(what, "/f-twice", 2)
		b.wantCopies(what, "/unpersisted", 1)
		b.wantCopies(what, "/uncached", 0)
	}
	b.trouble(store.Trouble{Down: true})
	for range 2 {
		b.step("balance during an under-store outage", func(ctx context.Context) error {
			s, err := b.k.Stat(ctx, "/f-large", client.WithoutSync())
			if err != nil {
				return err
			}
			if _, _, err := b.k.As(dfs.Identity{User: "ann"}).Balance(ctx, s, 0, nil); !dfs.IsKind(err, dfs.PermissionDenied) {
				t.Errorf("Balance without write permission = %v, want PermissionDenied", err)
			}
			if _, settled, _ := b.k.Balance(ctx, s, 0, nil); settled {
				t.Error("Balance reported completion during the outage")
			}
			return nil
		})
		b.pass(3 * time.Second)
	}
	b.trouble(store.Trouble{})
	asMany("after the outage")

	b.trouble(store.Trouble{Errors: 0.2})
	spec := &proto.JobSpec{Kind: job.Balance, Paths: []string{"/"}}
	id := b.submit(b.k, spec)
	b.pass(2 * time.Second)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.c.Workers[3].Crash()
	b.pass(time.Second)
	b.restart(leader, 3)
	if j := b.ended(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != files+4 {
		t.Fatalf("job = %v, want it done", j)
	}
	b.trouble(store.Trouble{})
	asMany("balanced")
	if n := b.do(&proto.JobSpec{Kind: job.Load, Paths: []string{"/f*"}}) + b.do(spec); n != 0 {
		t.Errorf("%d bytes were still on the wrong workers", n)
	}
	if n := b.c.Master(b.c.Leader()).Gauges()["jobs_done_total"](); n < 3 {
		t.Errorf("jobs_done_total = %v, want at least 3", n)
	}
	b.read(files)
}

// TestBalanceKeepsRequestedReplicas checks that balancing a file that is cached everywhere keeps as
// many replicas as the job or the file requires, and fetches nothing.
func TestBalanceKeepsWhatIsAskedFor(t *testing.T) {
	b := newBed(t, 8, Config{Masters: 1, Workers: 4, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		return b.k.WriteFile(ctx, "/f", data(0), client.WithReplication(2, 0))
	})
	b.do(&proto.JobSpec{Kind: job.Load, Paths: []string{"/f"}, Replicas: 4})
	for _, test := range []struct {
		asked int32
		want  int
	}{{9, 4}, {3, 3}, {1, 2}} {
		if n := b.do(&proto.JobSpec{Kind: job.Balance, Paths: []string{"/f"}, Replicas: test.asked}); n != 0 {
			t.Errorf("%+v: %d bytes were fetched", test, n)
		}
		b.wantCopies("balanced", "/f", test.want)
	}
}
