package scenario

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// convergeLimit exceeds the time after which any job fails. A persist job makes ten attempts and
// waits a minute for a worker in each.
const convergeLimit = 20 * time.Minute

// await runs the simulation until done returns true, or for at most convergeLimit.
func (r *run) await(ctx context.Context, so func() bool) error {
	for began := r.w.Sched.Elapsed(); !so() && r.w.Sched.Elapsed()-began < convergeLimit; {
		if err := r.step(ctx, 5*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// checkJobs waits for the scenario's jobs to finish and checks their states. It runs before the
// final check, which needs an idle cluster.
func (r *run) judgeJobs(ctx context.Context) error {
	running := func(j JobOutcome) bool { return !j.ended }
	if err := r.await(ctx, func() bool { return !slices.ContainsFunc(r.report.Jobs, running) }); err != nil {
		return err
	}
	for _, j := range r.report.Jobs {
		// A small cache may fill up.
		oracle.Convergence{Book: r.book}.Job(j.Job, j.State, j.ended, r.quiet() && r.s.WorkerCache == 0)
	}
	return nil
}

// checkCopies verifies in the under store the copies of the shared files that successful jobs have
// made, following later moves. It skips copies whose move failed, because their location is
// unknown.
func (j *judge) copied() {
	var copies []string
	for i, spec := range j.r.s.Jobs {
		whole := spec.Path == "/shared" || slices.Contains(copies, spec.Path)
		copies = slices.DeleteFunc(copies, func(dir string) bool { return spec.changes(dfs.MustPath(dir)) })
		if whole && spec.Target != "" && j.r.report.Jobs[i].State == "done" {
			copies = append(copies, spec.Target)
		}
	}
	for _, dir := range copies {
		for i := range j.r.s.Files {
			f := &oracle.File{Content: j.r.sharedContent(i), WriteType: dfs.WriteThrough}
			p := dfs.MustPath(dir + strings.TrimPrefix(string(f.Name), "/shared"))
			j.r.judgeStored(j.id, p, f)
		}
	}
}

// modifies reports whether the job writes or removes anything in tree.
func (j Job) changes(tree dfs.Path) bool {
	meets := func(p string) bool { return tree.Contains(dfs.MustPath(p)) || dfs.MustPath(p).Contains(tree) }
	return j.Target != "" && meets(j.Target) || j.Kind == job.Move && meets(j.Path)
}

// checkReplicas waits until every block reaches its file's minimum replication. It counts replicas
// on the workers, because a leader with a wrong block map would hide the problem.
func (r *run) judgeReplicas(ctx context.Context, files []*dfs.FileStatus) error {
	if len(files) == 0 {
		return nil
	}
	copies := map[dfs.BlockID]int{}
	o := oracle.Convergence{Book: r.book}
	err := r.await(ctx, func() bool {
		clear(copies)
		for _, f := range r.held() {
			for _, index := range f.Blocks {
				copies[dfs.BlockID{File: f.File, Index: index}]++
			}
		}
		return !slices.ContainsFunc(files, func(s *dfs.FileStatus) bool { return o.Lacks(s, copies, r.s.Workers) })
	})
	if err == nil {
		o.Replicas(files, copies, r.s.Workers)
	}
	return err
}
