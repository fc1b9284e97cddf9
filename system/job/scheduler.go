package job

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ordered"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits and timeouts of the scheduler.
const (
	MaxJobs = 100_000 // unfinished jobs

	MaxPriority = 1 // priorities range from -MaxPriority to MaxPriority

	readyTasks = 32   // A job scans for more files once it has fewer than readyTasks ready tasks.
	openTasks  = 4096 // A job stops scanning for files while it has openTasks unfinished tasks.
	// Once the number of unfinished tasks in all jobs reaches allTasks, a job scans for more files
	// only if it has no tasks.
	allTasks = 200_000

	// LeaseTime is long enough for a lease to survive two lost renewals. ReclaimTime exceeds
	// RenewTime, so that after a failover an executor can report to the new leader before its task
	// is reassigned.
	LeaseTime   = 15 * time.Second
	RenewTime   = 4 * time.Second // interval between an executor's reports
	ReclaimTime = 6 * time.Second // time for executors to find a new leader
	MaxAttempts = 10

	backoffMin = time.Second
	backoffMax = time.Minute

	// Limits on the messages stored in a job's record, which is journaled with every update.
	MaxPlanned = 50 // actions listed by a dry run

	maxProblems     = 100
	maxProblemBytes = 400
)

// Scheduler is the state of the job service. It never blocks and is not safe for concurrent use.
// Its memory is bounded by MaxJobs, History and allTasks.
type Scheduler struct {
	jobs       ordered.Map[uint64, *entry]
	nonces     map[uint64]uint64           // submission nonce to job ID
	last       uint64                      // last assigned job ID
	active     int                         // unfinished jobs
	byUser     overload.Counts             // unfinished jobs by entry.user
	open       int                         // open tasks of all jobs
	running    int                         // leased tasks of all jobs
	ended      []uint64                    // finished jobs, oldest first
	dependents map[uint64][]*entry         // job ID to the jobs that wait for it
	moving     ordered.Map[uint64, *entry] // unfinished copies and moves
	queue      fairQueue
	timers     timers

	policies        *proto.PolicySet
	decommissioning []*proto.DecommissioningWorker // replaced, never modified
	changes         []Change
	totals          *Totals
	history         History
	onEnd           func(*proto.Job)
	hangs           func(dfs.Path) bool // nil without SetHangDetector
}

// entry is the in-memory state of one job. The fields ready and running count its ready and leased
// tasks. The listing task, which scans for files, is counted in running but never in ready.
type entry struct {
	job           *proto.Job
	tasks         map[uint64]*task // open tasks, except the listing
	queue         []*task          // tasks that became ready; may hold stale entries
	ready         int
	running       int
	assignedQuota int       // sum of the quotas of leased tasks
	listing       *task     // task that scans for more files; nil once all files are listed
	user          string    // fair-share key: the owner, or systemUser
	queued        bool      // the job is in the fair-share queue
	blocked       bool      // the job is waiting for another job to end
	yieldsUntil   time.Time // before this time, tasks that need a hung store are not leased
	trees         trees     // source and target; set for copies and moves
	counted       tally     // the job's counts that have already been added to Totals
	watched       watermark // see Stalled
}

// state is the state of a task.
type state int

const (
	ready   state = iota
	leased        // task.executor holds a lease until task.until
	waiting       // waiting to be retried, or reserved for its executor after a failover
)

// task is a journaled JobTask plus the leader's soft state for it.
type task struct {
	*proto.JobTask
	owner       *entry
	state       state
	executor    string
	until       time.Time
	timer       time.Time        // when its pending timer in Scheduler.timers fires, or zero
	progress    *proto.JobCounts // progress of the running attempt
	reserved    bool             // reserved for its executor after a failover
	interrupted bool             // an attempt that Attempts omits may have done some of the work
	quota       int              // fraction of the job's rate limits, while leased
}

// New returns a scheduler without jobs.
func New() *Scheduler {
	return &Scheduler{
		jobs: ordered.NewMap[uint64, *entry](), moving: ordered.NewMap[uint64, *entry](),
		nonces: map[uint64]uint64{}, dependents: map[uint64][]*entry{}, policies: &proto.PolicySet{}, totals: &Totals{},
		history: History{Jobs: DefaultHistory}, onEnd: func(*proto.Job) {}, byUser: overload.Counts{},
	}
}

// hasEnded reports whether s is a final state.
func hasEnded(s proto.JobState) bool {
	return s == proto.JobState_JOB_DONE || s == proto.JobState_JOB_FAILED || s == proto.JobState_JOB_CANCELED
}

// runnable reports whether the job's tasks may be leased.
func (e *entry) runnable() bool {
	return !e.blocked && !e.job.Held &&
		(e.job.State == proto.JobState_JOB_QUEUED || e.job.State == proto.JobState_JOB_RUNNING)
}

// Submitted returns the job that owner created with this nonce, or nil.
func (s *Scheduler) Submitted(owner *proto.Identity, nonce uint64) *proto.Job {
	e, known := s.jobs.Get(s.nonces[nonce]) // An unknown nonce maps to ID 0, which no job has.
	if !known || e.job.Owner.GetUser() != owner.GetUser() {
		return nil
	}
	return e.view()
}

// Submit creates a job. roots are the job's paths as validated by the master. nonce is the client's
// idempotency key: if a job was already submitted with it, Submit returns that job, even if the
// scheduler is full.
//
// It returns ResourceExhausted beyond the owner's share of MaxJobs, NotFound or Conflict for a
// missing or failed dependency, and Conflict for an overlapping job.
func (s *Scheduler) Submit(
	now time.Time, spec *proto.JobSpec, roots []*proto.JobRoot, owner *proto.Identity, nonce uint64,
) (*proto.Job, error) {
	if former := s.Submitted(owner, nonce); former != nil {
		return former, nil
	}
	if err := checkOwner(owner); err != nil {
		return nil, err
	}
	if own := s.byUser[owner.GetUser()]; !overload.WithinShare(own+1, s.active+1, MaxJobs) {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "submit job", "",
			"there are %d unfinished jobs, %d of them yours: wait for some, or cancel them", s.active, own)
	}
	if err := s.checkDependency(spec.After); err != nil {
		return nil, err
	}
	if err := s.checkOverlap(spec); err != nil {
		return nil, err
	}
	return s.start(now, spec, roots, owner, nonce).view(), nil
}

// start is Submit without its checks.
func (s *Scheduler) start(
	now time.Time, spec *proto.JobSpec, roots []*proto.JobRoot, owner *proto.Identity, nonce uint64,
) *entry {
	s.last++
	e := s.add(&proto.Job{
		Id: s.last, Spec: spec, Roots: roots, Owner: owner, Created: now.UnixNano(), Counts: &proto.JobCounts{},
		Next: &proto.JobRange{}, Nonce: nonce,
	})
	s.putCounter()
	s.put(e)
	s.offer(e)
	return e
}

// StartSystemJob creates a job that consists of the given tasks and does not scan for files. It
// ignores MaxJobs, so that users' jobs cannot block re-replication.
func (s *Scheduler) StartSystemJob(
	now time.Time, spec *proto.JobSpec, owner *proto.Identity, tasks []*proto.JobTask,
) uint64 {
	s.last++
	e := s.add(&proto.Job{
		Id: s.last, Spec: spec, Owner: owner, Created: now.UnixNano(), Counts: &proto.JobCounts{},
		Next: &proto.JobRange{}, Listed: true,
	})
	for _, t := range tasks {
		e.job.LastTask++
		t.Job, t.Id = e.job.Id, e.job.LastTask
		e.job.Counts.Found += t.Files
		e.job.Counts.FoundBytes += t.Bytes
		s.putTask(s.addTask(e, t))
	}

	s.putCounter()
	s.put(e)
	s.offer(e)
	return e.job.Id
}

// add inserts a new or restored job.
func (s *Scheduler) add(j *proto.Job) *entry {
	e := &entry{job: j, tasks: map[uint64]*task{}, user: j.Owner.GetUser(), counted: tallyOf(j)}
	if k, err := KindOf(j.Spec.GetKind()); err == nil && k.System {
		e.user = systemUser
	}

	s.jobs.Set(j.Id, e)
	if j.Nonce != 0 {
		s.nonces[j.Nonce] = j.Id
	}
	if hasEnded(j.State) {
		return e
	}

	s.active++
	s.byUser.Add(e.user, 1)
	s.addDependency(e)
	if t, ok := treesOf(j.Spec); ok {
		e.trees = t
		s.moving.Set(j.Id, e)
	}
	if !j.Listed {
		e.listing = newListingTask(e)
	}
	return e
}

// newListingTask returns the task that scans for the files of e.
func newListingTask(e *entry) *task {
	return &task{JobTask: &proto.JobTask{Job: e.job.Id, Action: proto.JobAction_JOB_LIST}, owner: e}
}

// addTask adds a ready task to e.
func (s *Scheduler) addTask(e *entry, t *proto.JobTask) *task {
	made := &task{JobTask: t, owner: e}
	e.tasks[t.Id] = made
	e.queue = append(e.queue, made)
	e.ready++
	s.open++
	return made
}

// find returns an unfinished task, or nil. Task ID 0 is the job's listing task, which scans for
// files.
func (s *Scheduler) find(job, id uint64) *task {
	e, ok := s.jobs.Get(job)
	switch {
	case !ok:
		return nil
	case id == 0:
		return e.listing
	}
	return e.tasks[id]
}

// view returns a copy of the job that includes the progress of running tasks.
func (e *entry) view() *proto.Job {
	j := clone(e.job)
	dropSnapshotCursor(j)
	if j.Held {
		j.State = proto.JobState_JOB_PAUSED
		j.Reason = heldReason
	}

	j.Tasks, j.Running = int32(len(e.tasks)), int32(e.running)
	if e.running > 0 {
		for _, t := range e.tasks {
			if t.state == leased && t.progress != nil {
				j.Counts.Done += t.progress.Done
				j.Counts.Unchanged += t.progress.Unchanged
				j.Counts.Bytes += t.progress.Bytes
			}
		}
	}
	return j
}

// dropSnapshotCursor removes the cursor of a job for a dataset snapshot. It is large, and has a
// part of the manifest, which only executors may see.
func dropSnapshotCursor(j *proto.Job) {
	if j.Spec.GetSnapshot() != nil {
		j.Next = &proto.JobRange{}
	}
}

// Get returns a copy of a job, or nil if it is unknown.
func (s *Scheduler) Get(id uint64) *proto.Job {
	if e, ok := s.jobs.Get(id); ok {
		return e.view()
	}
	return nil
}

// HasReadyTask reports whether a job is waiting for an executor to lease one of its tasks.
func (s *Scheduler) HasReadyTask(id uint64) bool {
	e, ok := s.jobs.Get(id)
	return ok && e.runnable() && (e.ready > 0 || s.listingDue(e))
}

// List returns up to limit jobs for which want returns true, newest first. It lists finished jobs
// if ended is true, and unfinished jobs otherwise. If before is not 0, it returns only lower IDs.
// The page also ends at rpc.MaxListBytes. more reports whether further jobs match.
// want must not keep or modify its argument.
func (s *Scheduler) List(
	ended bool, before uint64, limit int, want func(*proto.Job) bool,
) (jobs []*proto.Job, more bool) {
	if before == 0 {
		before = s.last + 1
	}

	bytes := 0
	s.jobs.Descend(before-1, func(_ uint64, e *entry) bool {
		if hasEnded(e.job.State) != ended || !want(e.job) {
			return true
		}

		more = len(jobs) == limit || bytes >= rpc.MaxListBytes
		if !more {
			j := e.view()
			jobs = append(jobs, j)
			bytes += j.SizeVT()
		}
		return !more
	})
	return jobs, more
}

// Stats counts unfinished jobs, open tasks and leased tasks.
type Stats struct{ Active, Open, Running int }

// Stats returns the current counts.
func (s *Scheduler) Stats() Stats { return Stats{s.active, s.open, s.running} }
