package cluster

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// runCheckJob runs a consistency job across a leader failover and verifies its state, counts and
// problem messages.
func (b *testCluster) runCheckJob(
	spec *proto.JobSpec, state proto.JobState, done, failed, repaired int64, texts ...string,
) {
	b.t.Helper()
	spec.Kind = job.Consistency
	if len(spec.Paths) == 0 {
		spec.Paths = []string{"/data"}
	}

	id := b.submitJob(spec)
	b.advance(time.Second)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
	j := b.waitForJob(id)
	if n := j.Counts; j.State != state || n.Done != done || n.Failed != failed || n.Repaired != repaired ||
		len(j.Problems) != len(texts) {
		b.t.Errorf("%v ended as %v", spec, j)
	}

	slices.Sort(j.Problems)
	for i, text := range texts {
		if i < len(j.Problems) && !strings.Contains(j.Problems[i], text) {
			b.t.Errorf("%v reported %q, want %q", spec, j.Problems[i], text)
		}
	}
}

func (b *testCluster) submitJob(spec *proto.JobSpec) (id uint64) {
	b.t.Helper()
	b.step("submit", func(ctx context.Context) error {
		j, err := admin.For(b.client).SubmitJob(ctx, spec)
		id = j.GetId()
		return err
	})
	return id
}

// TestCheckJob checks that a consistency job reports each external change to the under store
// exactly once, despite a leader crash and a 20% under-store error rate. Repair must fix every
// difference except for a file whose only remaining copy is on a worker.
func TestCheckJob(t *testing.T) {
	b := newTestCluster(t, 11, Config{Masters: 3, Workers: 3, Jobs: true, Settings: neverSyncing()})
	if err := b.c.Store.Declare(jobData); err != nil {
		t.Fatal(err)
	}

	b.step("write", func(ctx context.Context) error {
		if err := b.client.WriteFile(ctx, "/data/own/f", data(1), client.WithWriteType(dfs.WriteMustCache),
			client.WithParents()); err != nil {
			return err
		}
		return b.client.Symlink(ctx, "own/f", "/data/link")
	})

	b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}}))
	b.advance(2 * time.Second) // wait for block reports
	if err := b.c.Store.SetFaults(store.Faults{Errors: 0.2}); err != nil {
		t.Fatal(err)
	}

	const all = jobFiles + 2
	b.runCheckJob(&proto.JobSpec{Data: true}, proto.JobState_JOB_DONE, all, 0, 0)

	lost := jobData.Path(3)
	gone := jobData.Path(4)
	changed := jobData.Path(900)
	b.step("free", func(ctx context.Context) error {
		_, err := b.client.Free(ctx, "/"+gone, client.FreeOptions{})
		return err
	})
	b.advance(2 * time.Second)

	for _, err := range []error{
		b.c.Store.Remove(t.Context(), lost), b.c.Store.Remove(t.Context(), gone),
		b.c.Store.Put(changed, content.Of("/x", 1), 1000),
		b.c.Store.Put("data/0001/new", content.Of("/x", 2), 10),
		b.c.Store.Mkdir(t.Context(), "data/newdir", ufs.Attributes{Mode: 0o755}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}

	b.runCheckJob(&proto.JobSpec{Data: true}, proto.JobState_JOB_FAILED, all-3, 5, 0,
		lost+": the under store does not have it", gone+": the under store does not",
		"new: the namespace does not know it", changed+": the under store has different content",
		"newdir: the namespace does not")
	b.runCheckJob(&proto.JobSpec{Paths: []string{"/" + lost}}, proto.JobState_JOB_FAILED, 0, 1, 0, lost)
	b.runCheckJob(&proto.JobSpec{Paths: []string{"/data/*/f00000[3-5]"}}, proto.JobState_JOB_FAILED,
		1, 2, 0, lost, gone)
	b.runCheckJob(&proto.JobSpec{Repair: true}, proto.JobState_JOB_FAILED, all-1, 1, 4,
		"/"+lost+": the under store does not have it, and [worker-",
		"repaired: /data/0000/", "repaired: /data/0001/new", "repaired: /"+changed, "repaired: /data/newdir")

	b.step("read the last copy, and remove it", func(ctx context.Context) error {
		if got, err := b.client.ReadFile(ctx, "/"+lost); err != nil || len(got) != 1000 {
			t.Errorf("the last copy has %d bytes, %v", len(got), err)
		}
		return b.client.Remove(ctx, "/"+lost, client.RemoveOptions{})
	})

	b.runCheckJob(&proto.JobSpec{Repair: true, Data: true}, proto.JobState_JOB_DONE, all-1, 0, 0)
	b.step("read the unpersisted file", func(ctx context.Context) error {
		if got, err := b.client.ReadFile(ctx, "/data/own/f"); err != nil || !bytes.Equal(got, data(1)) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		return nil
	})
}
