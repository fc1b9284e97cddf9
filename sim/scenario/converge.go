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

// convergeLimit is longer than a job takes to give up: one that persists waits a minute in each of its ten tries for a worker to come back.
const convergeLimit = 20 * time.Minute

// await runs the world until something is so, for convergeLimit at most.
func (r *run) await(ctx context.Context, so func() bool) error {
	for began := r.w.Sched.Elapsed(); !so() && r.w.Sched.Elapsed()-began < convergeLimit; {
		if err := r.step(ctx, 5*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// judgeJobs waits for the operator's jobs. It comes before the judge, for whom nothing may change any more.
func (r *run) judgeJobs(ctx context.Context) error {
	running := func(j JobOutcome) bool { return !j.ended }
	if err := r.await(ctx, func() bool { return !slices.ContainsFunc(r.report.Jobs, running) }); err != nil {
		return err
	}
	for _, j := range r.report.Jobs {
		oracle.Convergence{Book: r.book}.Job(j.Job, j.State, j.ended, r.quiet() && r.s.WorkerCache == 0) // a small one may be full
	}
	return nil
}

// copied reads from the under store what jobs that are done have made of the shared files: each copy, where later moves of it have
// taken it. A move that failed leaves it open where each file is.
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

// changes tells whether a job writes or removes anything in a tree.
func (j Job) changes(tree dfs.Path) bool {
	meets := func(p string) bool { return tree.Contains(dfs.MustPath(p)) || dfs.MustPath(p).Contains(tree) }
	return j.Target != "" && meets(j.Target) || j.Kind == job.Move && meets(j.Path)
}

// judgeReplicas waits until each block is on as many workers as its file asks for. It counts on the workers' disks, since
// a leader that miscounts would repair nothing and say that all is well.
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
