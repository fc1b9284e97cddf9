package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/workloads/content"
)

const jobFiles = 1300

// jobCases lists jobs over the same tree, each with a postcondition for every file.
var jobCases = []struct {
	spec *proto.JobSpec
	name string // defaults to the job kind
	// brief marks a job that runs on few workers and would normally finish before the test crashes
	// anything. For such a job, the test slows down listings and crashes all workers.
	brief  bool
	before func(b *testCluster)
	check  func(ctx context.Context, b *testCluster, i int, source dfs.Path) error
}{
	{spec: &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, Replicas: 2}, check: func(
		ctx context.Context, b *testCluster, _ int, p dfs.Path,
	) error {
		return b.checkTwoReplicas(ctx, p)
	}},
	{name: "repairing check", spec: &proto.JobSpec{
		Kind: job.Consistency, Paths: []string{"/data"}, Repair: true, Data: true,
	}, before: func(b *testCluster) {
		b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}}))
		for i := checkEvery; i < jobFiles; i += checkEvery {
			if err := b.c.Store.Put(jobData.Path(i), content.Of("/x", 1), 7); err != nil {
				b.t.Fatal(err)
			}
		}
	}, check: func(ctx context.Context, b *testCluster, i int, p dfs.Path) error {
		s, err := b.client.Stat(ctx, string(p), client.WithoutSync())
		if err == nil && (s.Length == 7) != (i > 0 && i%checkEvery == 0) {
			return fmt.Errorf("%s has %d bytes", p, s.Length)
		}
		return err
	}},
	{name: "verified copy",
		spec: &proto.JobSpec{Kind: job.Copy, Paths: []string{"/data"}, Target: "/cold/copy", Verify: true},
		check: func(ctx context.Context, b *testCluster, i int, p dfs.Path) error {
			return b.checkCopy(ctx, i, "/cold/copy"+p[len("/data"):])
		}},
	{spec: &proto.JobSpec{Kind: job.Consistency, Paths: []string{"/data"}, Data: true}, check: func(
		context.Context, *testCluster, int, dfs.Path,
	) error {
		return nil // the job succeeds only if it finds no difference
	}},
	{spec: &proto.JobSpec{Kind: job.Copy, Paths: []string{"/data"}, Target: "/cold/copy"}, check: func(
		ctx context.Context, b *testCluster, i int, p dfs.Path,
	) error {
		if _, err := b.client.Stat(ctx, string(p)); err != nil {
			return err
		}
		return b.checkCopy(ctx, i, "/cold/copy"+p[len("/data"):])
	}},
	{spec: &proto.JobSpec{Kind: job.Move, Paths: []string{"/data"}, Target: "/cold/moved"}, check: func(
		ctx context.Context, b *testCluster, i int, p dfs.Path,
	) error {
		if there, err := b.client.Exists(ctx, string(p)); there || err != nil {
			return fmt.Errorf("%s still exists, %v", p, err)
		}
		return b.checkCopy(ctx, i, "/cold/moved"+p[len("/data"):])
	}},
	{spec: &proto.JobSpec{Kind: job.Replicate, Paths: []string{"/data"}, Replicas: 2}, check: func(
		ctx context.Context, b *testCluster, _ int, p dfs.Path,
	) error {
		return b.checkTwoReplicas(ctx, p)
	}},
	{spec: &proto.JobSpec{Kind: job.Free, Paths: []string{"/data"}}, brief: true, before: func(b *testCluster) {
		// Write the files instead of loading them: only written data is guaranteed to survive a
		// worker crash.
		b.step("write", func(ctx context.Context) (err error) {
			for i := checkEvery; i < jobFiles && err == nil; i += checkEvery {
				err = b.client.WriteFile(ctx, "/"+jobData.Path(i), data(i),
					client.WithWriteType(dfs.WriteAsyncThrough))
			}
			return err
		})
		b.advance(20 * time.Second)
	}, check: func(ctx context.Context, b *testCluster, _ int, p dfs.Path) error {
		if p == fileWithAttrs { // This file has a minimum replication, so the cluster restores its replicas.
			return nil
		}
		return b.checkReplicas(ctx, p, 0)
	}},
	{name: "metadata", spec: &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, MetadataOnly: true},
		brief: true, check: func(ctx context.Context, b *testCluster, _ int, p dfs.Path) error {
			if p != fileWithAttrs {
				return b.checkReplicas(ctx, p, 0)
			}
			if known := b.c.Master(b.c.Leader()).Gauges()["inodes"](); known < jobFiles {
				return fmt.Errorf("the leader has %v inodes", known)
			}
			return nil
		}},
	{name: "sync", spec: &proto.JobSpec{Kind: job.Copy, Paths: []string{"/data"}, Target: "/cold/copy", Delete: true},
		before: func(b *testCluster) {
			if err := b.c.Store.Declare(extraneous); err != nil {
				b.t.Fatal(err)
			}
		}, check: func(ctx context.Context, b *testCluster, i int, p dfs.Path) error {
			extra := extraneous.Path(i / checkEvery)
			if _, err := b.c.Store.Peek(extra); err == nil {
				return fmt.Errorf("%s still exists", extra)
			}
			return b.checkCopy(ctx, i, "/cold/copy"+p[len("/data"):])
		}},
}

// checkTwoReplicas returns an error unless p has two replicas.
func (b *testCluster) checkTwoReplicas(ctx context.Context, p dfs.Path) error {
	blocks, err := b.client.Locate(ctx, string(p))
	if err != nil || len(blocks[0].Workers) >= 2 {
		return err
	}

	// Cached data is not fsynced, so the crashed worker may have lost its replica. Cache the file
	// again, and verify that the missing replica lands on that worker.
	s, err := b.client.Stat(ctx, string(p))
	if err != nil {
		return err
	}

	died := b.c.Worker(1)
	oneOther := len(blocks[0].Workers) == 1 && blocks[0].Workers[0] != died.ID()
	_, err = jobclient.For(b.client).Cache(ctx, s, 2, nil)
	if err == nil && (!oneOther || len(died.Store().CachedBlocks(s.File()).Blocks) == 0) {
		return fmt.Errorf("%s is only on %v", p, blocks[0].Workers)
	}
	return err
}

// Every checkEvery-th file gets special setup in some test cases.
const checkEvery = 37

// extraneous is a set of files that exist only in the target of a copy job with Delete set, so the
// job must remove them. Some of their directories also exist in the source.
var extraneous = store.Dataset{Dir: "copy/%04d", File: "old%06d", Files: 36, PerDir: 4, Size: 10}

var jobData = store.Dataset{Dir: "data/%04d", File: "f%06d", Files: jobFiles, PerDir: 200, Size: 1000}

// fileWithAttrs is the first file of jobData. Tests give it non-default attributes.
var fileWithAttrs = dfs.Path("/" + jobData.Path(0))

// checkCopy returns an error unless p is a persisted copy of the i-th file of jobData.
func (b *testCluster) checkCopy(ctx context.Context, i int, p dfs.Path) error {
	have, err := b.c.Store.Peek(string(p[len("/cold/"):]))
	if err != nil {
		return err
	}

	s, err := b.client.Stat(ctx, string(p))
	if err != nil {
		return err
	}

	if strings.HasSuffix(string(p), string(fileWithAttrs[len("/data"):])) &&
		(s.Owner != "ann" || s.Mode != 0o4711 || string(s.Xattr["user.kept"]) != "yes" ||
			(s.ReplicationMin == 2) != strings.HasPrefix(string(p), "/cold/moved")) {
		return fmt.Errorf("%s is %+v", p, s)
	}

	if s.Length != jobData.Size || have.Size != jobData.Size || s.Persist != dfs.Persisted {
		return fmt.Errorf("%s has %d bytes, %d in the under store, %v", p, s.Length, have.Size, s.Persist)
	}

	got, err := b.client.ReadFile(ctx, string(p), client.WithReadType(dfs.ReadNoCache))
	if err == nil && !bytes.Equal(got, jobData.Content(i).Bytes(int(jobData.Size))) {
		return fmt.Errorf("%s differs from its source", p)
	}
	return err
}

// waitForJob waits for a job to finish, across failovers, and returns it.
func (b *testCluster) waitForJob(id uint64) (j *proto.Job) {
	b.t.Helper()
	for range 60 {
		b.step("get job", func(ctx context.Context) (err error) {
			j, err = admin.For(b.client).Job(ctx, id)
			return err
		})
		if j.Finished != 0 {
			return j
		}
		b.advance(5 * time.Second)
	}

	b.t.Fatalf("job not finished at %v: %v", b.w.Sched.Elapsed(), j)
	return nil
}

// restart restarts a crashed master and workers. Pass -1 to restart no master.
func (b *testCluster) restart(master int, workers ...int) {
	if master >= 0 {
		b.c.Masters[master].Restart()
		b.c.StartMaster(master)
	}
	for _, i := range workers {
		b.c.Workers[i].Restart()
		b.c.StartWorker(i)
	}
}

// wantNoWorkOnRerun runs a job again and checks that it transfers nothing. It starts counting after
// the submission, which may write a small test object to the under store.
func (b *testCluster) wantNoWorkOnRerun(spec *proto.JobSpec) {
	b.t.Helper()
	id := b.submitJob(spec)
	before := b.c.Store.Counts()
	j := b.waitForJob(id)
	if now := b.c.Store.Counts(); j.State != proto.JobState_JOB_DONE || j.Counts.Bytes != 0 ||
		j.Counts.Removed != 0 || now.WrittenBytes != before.WrittenBytes {
		b.t.Errorf("rerun job = %v, and it wrote %d bytes; want no work", j, now.WrittenBytes-before.WrittenBytes)
	}
}

// TestPoliciesSurvive checks that, under the faults of TestJobsSurvive, policies are eventually
// applied to all matching files and to no others.
func TestPoliciesSurvive(t *testing.T) {
	slow := store.Latency{Median: 300 * time.Millisecond, P99: time.Second}
	b := newTestCluster(t, 3,
		Config{
			Masters: 3, Workers: 4, Jobs: true,
			Store: store.Model{Latency: store.Latencies{store.List: slow, store.Remove: slow}},
		})

	if err := errors.Join(b.c.Store.Declare(jobData), b.c.Store.SetFaults(store.Faults{Errors: 0.2})); err != nil {
		t.Fatal(err)
	}

	for i, p := range []*proto.Policy{{Expire: new(true)}, {Pin: new(true)}, {Replicas: new(int32(2))}} {
		p.Name = fmt.Sprint("p", i)
		p.Pattern = fmt.Sprintf("/data/%04d", i)
		b.step("add policy", func(ctx context.Context) error {
			_, err := admin.For(b.client).PutPolicy(ctx, p, "")
			return err
		})
	}

	b.advance(1500 * time.Millisecond)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.advance(3 * time.Second)

	for _, w := range b.c.Workers {
		w.Crash()
	}

	if _, err := b.c.Store.Peek(jobData.Path(jobData.PerDir - 1)); err != nil {
		t.Errorf("all files expired before the workers crashed: %v", err)
	}

	b.restart(leader, 0, 1, 2, 3)
	b.advance(3 * time.Minute)
	if err := b.c.Store.SetFaults(store.Faults{}); err != nil {
		t.Fatal(err)
	}

	for i := 0; i < 4*jobData.PerDir && !t.Failed(); i++ {
		b.step("check", func(ctx context.Context) error {
			dir, p := i/jobData.PerDir, dfs.Path("/"+jobData.Path(i))
			if _, err := b.c.Store.Peek(jobData.Path(i)); (err != nil) != (dir == 0) {
				return fmt.Errorf("%s in the under store: %v", p, err)
			}

			s, err := b.client.Stat(ctx, string(p))
			switch {
			case dir == 0 && dfs.IsKind(err, dfs.NotFound):
				return nil
			case err != nil || dir == 0 || s.Pinned != (dir == 1) || (s.ReplicationMin == 2) != (dir == 2):
				return fmt.Errorf("%s is %+v, %v", p, s, err)
			case dir == 2: // Repair jobs must have created the second replica.
				return b.checkReplicas(ctx, p, 2)
			}
			return nil
		})
	}
}

// minReplicas returns the lowest replica count, according to the master, among the blocks of the
// files name(0) to name(files-1).
func (b *testCluster) minReplicas(files int) int {
	b.t.Helper()
	lowest := len(b.c.Workers)
	b.step("locate", func(ctx context.Context) error {
		for i := range files {
			blocks, err := b.client.Locate(ctx, string(name(i)))
			if err != nil {
				return err
			}
			for _, l := range blocks {
				lowest = min(lowest, len(l.Workers))
			}
		}
		return nil
	})
	return lowest
}

// TestReplicasAreRepaired checks that system jobs bring files up to their minimum replication, and
// restore it after a worker dies, despite a 20% under-store error rate. With too few workers, each
// worker gets one replica.
func TestReplicasAreRepaired(t *testing.T) {
	const files = 30
	b := newTestCluster(t, 5, Config{Masters: 3, Workers: 4, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		for i := range files {
			if err := b.client.WriteFile(ctx, string(name(i)), data(i), client.WithReplication(2, 0)); err != nil {
				return err
			}
		}
		return nil
	})

	if err := b.c.Store.SetFaults(store.Faults{Errors: 0.2}); err != nil {
		t.Fatal(err)
	}

	converge := func(what string, want int) {
		t.Helper()
		for range 30 {
			if b.minReplicas(files) >= want {
				return
			}
			b.advance(5 * time.Second)
		}
		t.Fatalf("%s: at %v some file has only %d replicas", what, b.w.Sched.Elapsed(), b.minReplicas(files))
	}

	converge("after the write", 2)
	b.c.Workers[0].Crash()
	b.advance(35 * time.Second) // until the leader declares it lost
	converge("after a worker's death", 2)
	b.c.CrashMaster(b.c.Leader())
	b.c.Workers[1].Crash()
	b.advance(45 * time.Second)
	converge("after a leader's and a worker's death", 2)
	b.c.Workers[2].Crash()
	b.advance(45 * time.Second)
	converge("with one worker", 1)

	b.step("list jobs", func(ctx context.Context) error {
		repairs := 0
		for j, err := range admin.For(b.client).Jobs(ctx, true) {
			if err != nil {
				return err
			}
			if j.Spec.Kind != job.Repair || j.State != proto.JobState_JOB_DONE {
				t.Errorf("unexpected system job: %v", j)
			}
			repairs++
		}

		if repairs < 3 || repairs > 8 {
			t.Errorf("%d repairs", repairs)
		}
		return nil
	})
}

// TestPersistSurvives checks that a persist job writes all unpersisted files to the under store,
// despite crashes of the leader and all workers and a 20% under-store error rate.
func TestPersistSurvives(t *testing.T) {
	const files = 60
	b := newTestCluster(t, 9, Config{Masters: 3, Workers: 3, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		for i := range files {
			if err := b.client.WriteFile(ctx, string(name(i)), data(i),
				client.WithWriteType(dfs.WriteMustCache)); err != nil {
				return err
			}
		}
		return nil
	})

	if err := b.c.Store.SetFaults(store.Faults{Errors: 0.2}); err != nil {
		t.Fatal(err)
	}

	var id uint64
	b.step("submit", func(ctx context.Context) error {
		j, err := admin.For(b.client).SubmitJob(ctx, &proto.JobSpec{Kind: job.Persist, Paths: []string{"/f*"}})
		id = j.GetId()
		return err
	})

	b.advance(300 * time.Millisecond)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)

	for i := range b.c.Workers {
		b.c.Workers[i].Crash()
		b.advance(time.Second)
		b.restart(-1, i)
	}

	b.restart(leader)
	if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != files {
		t.Fatalf("persist job = %v, want it done", j)
	}
	if err := b.c.Store.SetFaults(store.Faults{}); err != nil {
		t.Fatal(err)
	}

	b.step("check", func(ctx context.Context) error {
		for i := range files {
			if e, err := b.c.Store.Peek(string(name(i)[1:])); err != nil || e.Size != int64(len(data(i))) {
				return fmt.Errorf("%s in the under store: %v, %w", name(i), e, err)
			}
		}
		j, err := admin.For(b.client).SubmitJob(ctx, &proto.JobSpec{Kind: job.Free, Paths: []string{"/"}})
		id = j.GetId()
		return err
	})

	if j := b.waitForJob(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != files {
		t.Fatalf("free job = %v, want it done", j)
	}

	b.advance(3 * time.Second)
	if n := b.minReplicas(files); n != 0 {
		t.Errorf("%d replicas are left", n)
	}
}

// replicaCount returns the number of replicas of the first block of p, according to the master.
func (b *testCluster) replicaCount(p dfs.Path) (n int) {
	b.t.Helper()
	b.step("locate", func(ctx context.Context) error {
		blocks, err := b.client.Locate(ctx, string(p))
		if err == nil && len(blocks) > 0 {
			n = len(blocks[0].Workers)
		}
		return err
	})
	return n
}

// TestJobListsConcurrently checks that a job lists the directories of a slow under store
// concurrently, and lists few of them twice.
func TestJobListsConcurrently(t *testing.T) {
	const dirs, latency = 200, 300 * time.Millisecond
	b := newTestCluster(t, 3,
		Config{
			Workers: 2, Jobs: true,
			Store: store.Model{Latency: store.Latencies{store.List: {Median: latency, P99: latency}}},
		})

	if err := b.c.Store.Declare(store.Dataset{
		Dir: "data/%04d", File: "f%06d", Files: 3 * dirs, PerDir: 3, Size: 10,
	}); err != nil {
		t.Fatal(err)
	}

	j := b.waitForJob(b.submitJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, MetadataOnly: true}))
	took := time.Duration(j.Finished - j.Started)
	requests := b.c.Store.Counts().Requests
	if j.Counts.Done != 3*dirs || took > dirs*latency/3 || requests > dirs*3/2 {
		t.Errorf("after %v and %d requests: %v", took, requests, j)
	}
}
