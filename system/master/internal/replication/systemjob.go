package replication

import (
	"strings"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Size limits and backoff of the jobs that the leader submits itself.
const (
	reportDelay     = 2 * time.Second  // the time that workers get to report their new blocks after a job finishes
	maxJobPathBytes = 512 << 10        // bytes of paths per job, which are logged in one entry
	minBackoff      = 30 * time.Second // after a failed job; doubles with each further failure
	maxBackoff      = 10 * time.Minute
)

// maxJobFiles is the number of files in one job.
var maxJobFiles = host.NewLimit("replication.maxJobFiles", 5000, 2)

// maxTaskFiles is the number of files in one task.
var maxTaskFiles = host.NewLimit("replication.maxTaskFiles", 200, 1)

// systemJob runs jobs of one kind that the leader submits itself. It runs one at a time, because a
// job's effect shows in the block map only after the workers' next heartbeats. A new leader adopts
// an unfinished job of the same kind. A systemJob is not safe for concurrent use.
type systemJob struct {
	*leadership.Epoch
	blocks    *blockmanager.Manager
	jobs      *jobmaster.Service
	kind      string
	job       uint64 // the current job, or 0
	failed    int    // consecutive failures
	notBefore time.Time
	lastErr   string // why the last job failed, or ""
}

// busy reports whether a new job must wait, because the last job is still running, has only just
// finished, or failed recently.
func (c *systemJob) busy(now time.Time) bool {
	if c.job == 0 {
		return now.Before(c.notBefore)
	}

	var last *proto.Job
	err := c.jobs.With(c.Ctx, func(_ time.Time, s *job.Scheduler) error {
		last = s.Get(c.job)
		return nil
	})
	if err != nil || (last != nil && last.Finished == 0) {
		return true
	}

	c.job, c.lastErr = 0, ""
	// An unknown job finished long ago and was dropped from the history.
	if last == nil || last.State == proto.JobState_JOB_DONE {
		// Wait for the workers to report their new blocks.
		c.failed = 0
		c.notBefore = now.Add(reportDelay)
		return true
	}

	c.notBefore = now.Add(min(minBackoff<<min(c.failed, 10), maxBackoff))
	c.failed++

	c.lastErr = last.Reason
	if last.Counts.Failed > 0 && len(last.Problems) > 0 && !strings.Contains(last.Problems[0], last.Reason) {
		// Use the first failure's message, because Reason gives only the number of failures.
		c.lastErr = last.Problems[0]
	}
	return true
}

// submit starts a job for files, unless an earlier leader left one running. It ignores errors,
// because the next scan finds the same files.
func (c *systemJob) submit(files []namespace.File) {
	var tasks []*proto.JobTask
	taskFiles := int64(maxTaskFiles.On(c.Host))
	bytes := 0
	for _, f := range files[:min(len(files), 2*maxJobFiles.On(c.Host))] {
		// A scan can overshoot its limits. The next one finds the files that are left out.
		bytes += len(f.Path)
		if bytes > 2*maxJobPathBytes && len(tasks) > 0 {
			break
		}

		if n := len(tasks); n == 0 || tasks[n-1].Files >= taskFiles || tasks[n-1].Bytes >= job.TaskBytes {
			tasks = append(tasks, &proto.JobTask{})
		}
		t := tasks[len(tasks)-1]
		t.Paths = append(t.Paths, string(f.Path))
		t.Files++
		t.Bytes += f.Inode.Length
	}

	err := c.jobs.With(c.Ctx, func(now time.Time, s *job.Scheduler) error {
		former, _ := s.List(false, 0, 1, func(j *proto.Job) bool { return j.Spec.Kind == c.kind })
		if len(former) > 0 {
			c.job = former[0].Id
			return nil
		}
		c.job = s.StartSystemJob(now, &proto.JobSpec{Kind: c.kind},
			rpc.IdentityToProto(c.SystemRequest().Identity), tasks)
		return nil
	})
	if err == nil {
		c.Log.Info("started a job for under-replicated files", "job", c.job, "kind", c.kind, "files", len(files))
	}
}
