package master

import (
	"strings"
	"time"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Size limits and backoff of system jobs.
const (
	choreTaskFiles  = 200              // files per task
	choreJobFiles   = 5000             // files per job
	choreJobBytes   = 512 << 10        // bytes of paths per job, which are logged in one entry
	chorePauseFirst = 30 * time.Second // after a failed job; doubles with each further failure
	chorePauseLast  = 10 * time.Minute
)

// systemJob runs jobs of one kind that the leader submits itself. It runs one at a time, because a
// job's effect shows in the block map only after the workers' next heartbeats. A new leader adopts
// an unfinished job of the same kind. A systemJob is not safe for concurrent use.
type chore struct {
	l      *leadership
	kind   string
	job    uint64 // the current job, or 0
	failed int    // consecutive failures
	rest   time.Time
	why    string // why the last job failed, or ""
}

// busy reports whether no new job should start: the last one is running, has only just finished, or
// failed recently.
func (c *chore) busy(now time.Time) bool {
	if c.job == 0 {
		return now.Before(c.rest)
	}
	var last *proto.Job
	err := c.l.jobs.with(c.l.ctx, func(_ time.Time, s *job.Scheduler) error {
		last = s.Get(c.job)
		return nil
	})
	if err != nil || last != nil && last.Finished == 0 {
		return true
	}
	c.job, c.why = 0, ""
	// An unknown job finished long ago and was dropped from the history.
	if last == nil || last.State == proto.JobState_JOB_DONE {
		c.failed, c.rest = 0, now.Add(2*workerInterval) // Wait for the workers to report their new blocks.
		return true
	}
	c.rest = now.Add(min(chorePauseFirst<<min(c.failed, 10), chorePauseLast))
	c.failed++
	if c.why = last.Reason; last.Counts.Failed > 0 && len(last.Problems) > 0 && !strings.Contains(last.Problems[0], last.Reason) {
		c.why = last.Problems[0] // Reason has only the number of failures.
	}
	return true
}

// submit starts a job for files, unless an earlier leader left one running. It ignores errors,
// because the next scan finds the same files.
func (c *chore) begin(files []namespace.File) {
	var tasks []*proto.JobTask
	for _, f := range files {
		if n := len(tasks); n == 0 || tasks[n-1].Files >= choreTaskFiles || tasks[n-1].Bytes >= job.TaskBytes {
			tasks = append(tasks, &proto.JobTask{})
		}
		t := tasks[len(tasks)-1]
		t.Paths = append(t.Paths, string(f.Path))
		t.Files++
		t.Bytes += f.Inode.Length
	}
	err := c.l.jobs.with(c.l.ctx, func(now time.Time, s *job.Scheduler) error {
		former, _ := s.List(false, 0, 1, func(j *proto.Job) bool { return j.Spec.Kind == c.kind })
		if len(former) > 0 {
			c.job = former[0].Id
			return nil
		}
		c.job = s.StartSystemJob(now, &proto.JobSpec{Kind: c.kind}, rpc.IdentityToProto(c.l.own().Identity), tasks)
		return nil
	})
	if err == nil {
		c.l.m.log.Info("started a job for under-replicated files", "job", c.job, "kind", c.kind, "files", len(files))
	}
}
