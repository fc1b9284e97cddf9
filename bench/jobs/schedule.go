package jobs

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
)

// ScheduleConfig configures Schedule. Tasks and Jobs must each be at least 10, because the work is
// measured in ten equal segments.
type ScheduleConfig struct {
	Runs  int
	Tasks int // tasks in the large job
	Jobs  int // small jobs queued at once
	Rec   *record.Recorder
}

// Heap holds the live heap size after each segment of a run.
type Heap struct {
	Done, MB []float64 // tasks completed or jobs queued, and heap size in 10^6 bytes
}

const (
	maxLeased   = 64 // tasks leased at the same time
	queueUsers  = 100
	tasksPerJob = 4 // tasks in each queued job
	segments    = 10
)

// Schedule measures the job scheduler's CPU time per task and its memory, in this process and
// without a journal. It records a row for each tenth of the work, so any slowdown over time is
// visible. It returns two series of heap sizes from the last run: tasks was sampled while one large
// job ran, and jobs while many small jobs were being queued.
func Schedule(ctx context.Context, cfg ScheduleConfig) (tasks, jobs Heap, err error) {
	for run := range cfg.Runs {
		if tasks, err = cfg.large(ctx, run+1); err != nil {
			return tasks, jobs, err
		}
		if jobs, err = cfg.queued(ctx, run+1); err != nil {
			return tasks, jobs, err
		}
	}
	return tasks, jobs, nil
}

// large runs one job with many tasks. It also notes the largest number of unfinished tasks that the
// scheduler held at once. The scheduler creates tasks incrementally, so this number must not grow
// with the size of the job.
func (cfg ScheduleConfig) large(ctx context.Context, run int) (Heap, error) {
	d := newDriver(cfg.Tasks)
	if err := d.submit("root"); err != nil {
		return Heap{}, err
	}
	done, maxOpen := 0, 0
	for i := range segments {
		until := cfg.Tasks * (i + 1) / segments
		err := cfg.measure(ctx, fmt.Sprintf("1 job of %d tasks, up to %d", cfg.Tasks, until), run,
			until, d, func() int {
				before := done
				for done < until && d.step() {
					done++
					maxOpen = max(maxOpen, d.s.Stats().Open)
				}
				return done - before
			})
		if err != nil {
			return Heap{}, err
		}
	}
	cfg.Rec.Note("1 job of %d tasks, run %d: at most %d open tasks; heap MB after each row: %s",
		cfg.Tasks, run, maxOpen, d.heap)
	return d.heap, d.checkFinished(cfg.Tasks)
}

// queued submits many jobs from many users and then runs them all to completion.
func (cfg ScheduleConfig) queued(ctx context.Context, run int) (Heap, error) {
	d := newDriver(tasksPerJob)
	var failed error
	for i := range segments {
		from, until := cfg.Jobs*i/segments, cfg.Jobs*(i+1)/segments
		err := cfg.measure(ctx, fmt.Sprintf("submit up to %d jobs", until), run, until, d, func() int {
			for n := from; n < until && failed == nil; n++ {
				failed = d.submit(fmt.Sprintf("user%d", n%queueUsers))
			}
			return until - from
		})
		if err := errors.Join(failed, err); err != nil {
			return Heap{}, err
		}
	}
	queued, tasks := d.heap, cfg.Jobs*tasksPerJob
	err := cfg.measure(ctx, fmt.Sprintf("%d tasks of %d jobs", tasks, cfg.Jobs), run, 0, d, func() (n int) {
		for d.step() {
			n++
		}
		return n
	})
	if err != nil {
		return Heap{}, err
	}
	cfg.Rec.Note("%d jobs at once, run %d: heap MB after each row: %s", cfg.Jobs, run, d.heap)
	return queued, d.checkFinished(tasks)
}

// measure calls work and records a row for it. It then runs an untimed garbage collection and
// samples the heap size. reached is the number of tasks or jobs handled so far, and is stored with
// the sample.
func (cfg ScheduleConfig) measure(
	ctx context.Context, name string, run, reached int, d *driver, work func() int,
) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	own, start := testcluster.OwnCPU(), time.Now()
	n := work()
	row := record.Row{
		Name: name, Run: run, Ops: int64(n), Wall: time.Since(start), ClientCPU: testcluster.OwnCPU() - own,
	}
	if n == 0 {
		return fmt.Errorf("%s: there was nothing to do", name)
	}
	cfg.Rec.Add(row)
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	d.heap.Done, d.heap.MB = append(d.heap.Done, float64(reached)), append(d.heap.MB, float64(m.HeapAlloc)/1e6)
	return nil
}

// String formats the heap sizes in order.
func (h Heap) String() string {
	text := make([]string, len(h.MB))
	for i, mb := range h.MB {
		text[i] = strconv.FormatFloat(mb, 'f', 1, 64)
	}
	return strings.Join(text, ", ")
}

// driver stands in for the master and for the workers that execute tasks. When it leases a task
// that lists a directory, it reports made-up results that yield the configured number of new tasks.
// It completes all other tasks at once. Its clock advances one millisecond per task, so runs are
// deterministic.
type driver struct {
	s      *job.Scheduler
	now    time.Time
	tasks  int // tasks per job
	done   int
	found  map[uint64]int // tasks listed so far, for jobs whose listing is incomplete
	held   []*proto.LeaseTaskResponse
	logged int64 // bytes of journal records
	heap   Heap
}

func newDriver(tasks int) *driver {
	return &driver{s: job.New(), now: time.Unix(1_800_000_000, 0), tasks: tasks, found: map[uint64]int{}}
}

// submit submits a job as the master would.
func (d *driver) submit(user string) error {
	_, err := d.s.Submit(d.now, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}},
		[]*proto.JobRoot{{Path: "/data"}}, &proto.Identity{User: user}, 0)
	d.log()
	return err
}

// log drains the scheduler's journal records, as the master does after each call.
func (d *driver) log() {
	for _, piece := range d.s.Changes() {
		for _, c := range piece {
			d.logged += int64(len(c.Key) + len(c.Value))
		}
	}
}

// step leases tasks until it holds maxLeased, and completes the oldest. It repeats this until it
// has completed a task that processes files, as opposed to one that lists a directory. It returns
// false if no tasks are left.
func (d *driver) step() bool {
	for {
		for len(d.held) < maxLeased {
			t := d.s.Lease(d.now, "executor")
			if t == nil {
				break
			}
			d.log()
			d.held = append(d.held, t)
		}
		if len(d.held) == 0 {
			return false
		}
		t := d.held[0]
		d.held[0], d.held = nil, d.held[1:]
		d.now = d.now.Add(time.Millisecond)
		listing := t.Task.Action == proto.JobAction_JOB_LIST
		d.s.Report(d.now, d.report(t))
		d.log()
		if !listing {
			d.done++
			return true
		}
	}
}

// report returns a successful report for a task.
func (d *driver) report(t *proto.LeaseTaskResponse) *proto.ReportTaskRequest {
	r := &proto.ReportTaskRequest{
		Executor: "executor", Job: t.Task.Job, Task: t.Task.Id, Done: true, Counts: &proto.JobCounts{},
	}
	if t.Task.Action != proto.JobAction_JOB_LIST {
		r.Counts.Done, r.Counts.Bytes = t.Task.Files, t.Task.Bytes
		return r
	}
	r.Began = t.Task.Range
	after := t.Task.Range.GetAfter()
	for range min(job.ListingTasks, d.tasks-d.found[t.Task.Job]) {
		d.found[t.Task.Job]++
		last := fmt.Sprintf("/data/%012d", d.found[t.Task.Job])
		r.Found = append(r.Found, &proto.JobTask{
			Range: &proto.JobRange{After: after, Last: last}, Files: job.TaskFiles, Bytes: job.TaskFiles * 10 << 10,
		})
		after = last
	}
	r.Next = &proto.JobRange{After: after}
	if r.End = d.found[t.Task.Job] == d.tasks; r.End {
		delete(d.found, t.Task.Job)
	}
	return r
}

// checkFinished returns an error unless exactly the given number of tasks was completed and the
// scheduler is empty.
func (d *driver) checkFinished(tasks int) error {
	d.step()
	if st := d.s.Stats(); d.done != tasks || st != (job.Stats{}) {
		return fmt.Errorf("%d tasks of %d were done, and %+v are left", d.done, tasks, st)
	}
	return nil
}
