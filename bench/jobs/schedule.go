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

// ScheduleConfig says how much the scheduler gets to do.
// Tasks and Jobs are at least as many as there are stretches, or one of them would have nothing to do.
type ScheduleConfig struct {
	Runs  int
	Tasks int // of the one large job
	Jobs  int // queued at once, of a few tasks each
	Rec   *record.Recorder
}

// Heap is what the process held behind each stretch of a run's work, after a collection.
type Heap struct {
	Done, MB []float64 // tasks done, or jobs queued; and 10^6 bytes
}

const (
	atOnce       = 64 // tasks that executors hold
	usersOfQueue = 100
	tasksOfJob   = 4 // of each queued job
	stretches    = 10
)

// Schedule measures what a task costs the scheduler from its listing to its end, with all records that it has logged, and what it
// keeps in memory. It is a function of its calls, so one process without any disk shows it: in a master the journal comes on top.
//
// The rows are stretches of the same work. A cliff would show as a row that is slower than the first ones. tasks and jobs are the last run's
// memory while the large job was done, and while jobs were queued.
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

// large takes one job through all of its tasks.
// That few tasks are open at a time is part of the result: the scheduler lists a job as it goes, and its memory must
// not grow with the job.
func (cfg ScheduleConfig) large(ctx context.Context, run int) (Heap, error) {
	d := newDriver(cfg.Tasks)
	if err := d.submit("root"); err != nil {
		return Heap{}, err
	}
	done, most := 0, 0
	for i := range stretches {
		until := cfg.Tasks * (i + 1) / stretches
		err := cfg.measure(ctx, fmt.Sprintf("1 job of %d tasks, up to %d", cfg.Tasks, until), run, until, d, func() int {
			before := done
			for done < until && d.step() {
				done++
				most = max(most, d.s.Stats().Open)
			}
			return done - before
		})
		if err != nil {
			return Heap{}, err
		}
	}
	cfg.Rec.Note("1 job of %d tasks, run %d: %d were open at most; MB of heap behind each row: %s", cfg.Tasks, run, most, d.heap)
	return d.heap, d.over(cfg.Tasks)
}

// queued has many jobs wait at once, and then takes them all to their ends.
// The jobs are those of many users, between whom the scheduler takes turns.
func (cfg ScheduleConfig) queued(ctx context.Context, run int) (Heap, error) {
	d := newDriver(tasksOfJob)
	var failed error
	for i := range stretches {
		from, until := cfg.Jobs*i/stretches, cfg.Jobs*(i+1)/stretches
		err := cfg.measure(ctx, fmt.Sprintf("submit up to %d jobs", until), run, until, d, func() int {
			for n := from; n < until && failed == nil; n++ {
				failed = d.submit(fmt.Sprintf("user%d", n%usersOfQueue))
			}
			return until - from
		})
		if err := errors.Join(failed, err); err != nil {
			return Heap{}, err
		}
	}
	queued, tasks := d.heap, cfg.Jobs*tasksOfJob
	err := cfg.measure(ctx, fmt.Sprintf("%d tasks of %d jobs", tasks, cfg.Jobs), run, 0, d, func() (n int) {
		for d.step() {
			n++
		}
		return n
	})
	if err != nil {
		return Heap{}, err
	}
	cfg.Rec.Note("%d jobs at once, run %d: MB of heap behind each row: %s", cfg.Jobs, run, d.heap)
	return queued, d.over(tasks)
}

// measure records a stretch of work, and what the heap holds behind it.
// reached is how far the work is behind it. The heap is read after a collection, and behind the clock: neither is in the row's time.
func (cfg ScheduleConfig) measure(ctx context.Context, name string, run, reached int, d *driver, work func() int) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	own, began := testcluster.OwnCPU(), time.Now()
	n := work()
	row := record.Row{Name: name, Run: run, Ops: int64(n), Wall: time.Since(began), ClientCPU: testcluster.OwnCPU() - own}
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

// String is the memory alone, in the order of the rows.
func (h Heap) String() string {
	text := make([]string, len(h.MB))
	for i, mb := range h.MB {
		text[i] = strconv.FormatFloat(mb, 'f', 1, 64)
	}
	return strings.Join(text, ", ")
}

// driver is the master and the executors in one: it answers listings with as many tasks as each job has, and says of every other
// task that it is done.
// Its clock is its own and moves a millisecond with each task, so that a run does the same on any machine.
type driver struct {
	s      *job.Scheduler
	now    time.Time
	tasks  int // of each job
	done   int
	found  map[uint64]int // tasks of jobs that are not listed to the end
	held   []*proto.LeaseTaskResponse
	logged int64 // bytes of records
	heap   Heap
}

func newDriver(tasks int) *driver {
	return &driver{s: job.New(), now: time.Unix(1_800_000_000, 0), tasks: tasks, found: map[uint64]int{}}
}

// submit adds a job as the master does when a client asks, and takes its records.
func (d *driver) submit(user string) error {
	_, err := d.s.Submit(d.now, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}}, []*proto.JobRoot{{Path: "/data"}}, &proto.Identity{User: user}, 0)
	d.log()
	return err
}

// log takes the records away, as the master does with each call.
func (d *driver) log() {
	for _, piece := range d.s.Changes() {
		for _, c := range piece {
			d.logged += int64(len(c.Key) + len(c.Value))
		}
	}
}

// step has every executor hold a task, and ends the oldest one. Listings are answered on the way. False: all is done.
func (d *driver) step() bool {
	for {
		for len(d.held) < atOnce {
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

// report is how a task ended: well.
func (d *driver) report(t *proto.LeaseTaskResponse) *proto.ReportTaskRequest {
	r := &proto.ReportTaskRequest{Executor: "executor", Job: t.Task.Job, Task: t.Task.Id, Done: true, Counts: &proto.JobCounts{}}
	if t.Task.Action != proto.JobAction_JOB_LIST {
		r.Counts.Done, r.Counts.Bytes = t.Task.Files, t.Task.Bytes
		return r
	}
	r.Began = t.Task.Range
	after := t.Task.Range.GetAfter()
	for range min(job.ListingTasks, d.tasks-d.found[t.Task.Job]) {
		d.found[t.Task.Job]++
		last := fmt.Sprintf("/data/%012d", d.found[t.Task.Job])
		r.Found = append(r.Found, &proto.JobTask{Range: &proto.JobRange{After: after, Last: last}, Files: job.TaskFiles, Bytes: job.TaskFiles * 10 << 10})
		after = last
	}
	r.Next = &proto.JobRange{After: after}
	if r.End = d.found[t.Task.Job] == d.tasks; r.End {
		delete(d.found, t.Task.Job)
	}
	return r
}

// over tells whether everything was done, once.
// A last step sees that nothing more is handed out; Stats must be what an empty scheduler has, or something of an
// ended job stays for good.
func (d *driver) over(tasks int) error {
	d.step()
	if st := d.s.Stats(); d.done != tasks || st != (job.Stats{}) {
		return fmt.Errorf("%d tasks of %d were done, and %+v are left", d.done, tasks, st)
	}
	return nil
}
