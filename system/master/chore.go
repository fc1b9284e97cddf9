package master

import (
	"strings"
	"time"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Bounds of a chore's jobs, and its pauses.
const (
	choreTaskFiles  = 200              // that a task names
	choreJobFiles   = 5000             // after so many one job begins; the next one goes on behind them
	choreJobBytes   = 512 << 10        // and after so many bytes of paths, which are logged at once
	chorePauseFirst = 30 * time.Second // after a job that failed; each further one doubles it
	chorePauseLast  = 10 * time.Minute
)

// chore is something that the leader has executors do with files that it finds by itself. One job at a time: what it has done is seen in
// the block map only once workers have told of it.
// Nothing of it is logged but the job itself. A new leader begins without pauses, and adopts a job of its kind that is still under way.
// Its fields belong to the one task that looks; who tells others of them copies them first (leaving.look).
type chore struct {
	l      *leadership
	kind   string
	job    uint64 // the last one; 0: none
	failed int    // jobs in a row
	rest   time.Time
	why    string // the last one has failed; "": it has not
}

// busy tells whether the last job is still under way, or has ended a moment ago. After one that failed nothing is begun for a while.
// Every look begins with it. It answers true once more for a job that has just ended, so that the next look sees what workers have told by then, and
// does not begin a second job for the same files.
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
	// A job that is not known any more has ended long ago, and its record has made room for others. Whether it did its work shows in the block map.
	if last == nil || last.State == proto.JobState_JOB_DONE {
		c.failed, c.rest = 0, now.Add(2*workerInterval) // until the workers have told what they got
		return true
	}
	c.rest = now.Add(min(chorePauseFirst<<min(c.failed, 10), chorePauseLast))
	c.failed++
	if c.why = last.Reason; last.Counts.Failed > 0 && len(last.Problems) > 0 && !strings.Contains(last.Problems[0], last.Reason) {
		c.why = last.Problems[0] // the reason is only their number
	}
	return true
}

// begin begins a job that nobody submitted, unless the leader before this one has left one.
// The files are named one by one: they lie anywhere, and a range would have executors walk over everything between them. If the job cannot be
// noted the leadership is over, or the next look finds the same files again.
func (c *chore) begin(files []namespace.ToPersist) {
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
		c.l.m.log.Info("files have too few copies: a job makes them", "job", c.job, "kind", c.kind, "files", len(files))
	}
}
