package job

import (
	"time"

	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Bounds and times of the service.
const (
	MaxJobs = 100_000 // that have not ended; more are refused

	MaxPriority = 1 // and -1 is the least

	readyTasks = 32      // of a job: with fewer its next listing is due
	openTasks  = 4096    // of a job: with more it is not
	allTasks   = 200_000 // of all jobs: with more only jobs without any are listed

	// A lease outlives two reports that are lost one after the other. ClaimTime is longer than RenewTime, so that every
	// executor that finds the new leader has reported to it by then.
	LeaseTime   = 15 * time.Second
	RenewTime   = 4 * time.Second // between an executor's reports
	ClaimTime   = 6 * time.Second // for executors to find a new leader
	MaxAttempts = 10

	backoffMin = time.Second
	backoffMax = time.Minute

	// What people are told of a job lies in its record, and is logged with each of its steps: hence the bounds.
	MaxPlanned = 50 // things that a dry run tells

	maxProblems     = 100
	maxProblemBytes = 400
)

// Scheduler is the state of the job service. It is for one caller at a time, and waits for nothing. Calls that change a
// record leave it in Changes.
// Its memory is bounded by MaxJobs and its History, and by about allTasks tasks and one listing's for each job.
type Scheduler struct {
	jobs    btree.Map[uint64, *entry]
	nonces  map[uint64]uint64         // of jobs that are known, to their ids
	last    uint64                    // id given out
	active  int                       // jobs that have not ended
	open    int                       // tasks of all jobs
	running int                       // of those, leased
	ended   []uint64                  // the oldest first
	behind  map[uint64][]*entry       // jobs that wait for another one to be done
	moving  btree.Map[uint64, *entry] // copies and moves that have not ended
	turns   turns
	timers  timers

	policies *proto.PolicySet
	leaving  []*proto.LeavingWorker // replaced as a whole
	changes  []Change
	totals   *Totals
	history  History
	onEnd    func(*proto.Job)
}

// entry is one job.
// ready counts the tasks that may be leased, and running the leased ones with the listing among them. Both follow from
// the tasks' states, and are kept beside them since they are looked at for each turn.
type entry struct {
	job     *proto.Job
	tasks   map[uint64]*task // open, but for the listing
	queue   []*task          // were ready when they came in; some may be leased since
	ready   int
	running int
	given   int    // of its budget, to leased tasks (budget.go)
	listing *task  // nil once the job is listed
	line    string // whose turns it takes: its user's, or clusterLine
	offered bool   // it stands among the turns
	waits   bool   // for another job to be done
	trees   trees  // of one that is among the moving
	counted tally  // in the totals
}

// state of a task. Only leased and waiting ones have a time.
type state int

const (
	ready   state = iota
	leased        // by executor, until then
	waiting       // for its next try, or for the executor that had it before a failover
)

// What is embedded is its record; the rest is the leader's memory, and gone with it.
type task struct {
	*proto.JobTask
	of       *entry
	state    state
	executor string
	until    time.Time
	timer    time.Time        // of its valid place among the timers; zero: it has none
	soFar    *proto.JobCounts // of a running try
	claim    bool             // it waits for the executor that had it before a failover
	share    int              // of the job's budget, while it is leased
}

// New is a service without jobs.
func New() *Scheduler {
	return &Scheduler{nonces: map[uint64]uint64{}, behind: map[uint64][]*entry{}, policies: &proto.PolicySet{}, totals: &Totals{},
		history: History{Jobs: DefaultHistory}, onEnd: func(*proto.Job) {}}
}

// ended tells whether nothing will happen to a job any more.
func hasEnded(s proto.JobState) bool {
	return s == proto.JobState_JOB_DONE || s == proto.JobState_JOB_FAILED || s == proto.JobState_JOB_CANCELED
}

// works tells whether a job's tasks may be given out.
func (e *entry) works() bool {
	return !e.waits && (e.job.State == proto.JobState_JOB_QUEUED || e.job.State == proto.JobState_JOB_RUNNING)
}

// Submitted is the job that somebody's submission with this nonce made; nil when there was none, or it is forgotten.
func (s *Scheduler) Submitted(owner *proto.Identity, nonce uint64) *proto.Job {
	e, known := s.jobs.Get(s.nonces[nonce]) // no job has the number 0
	if !known || e.job.Owner.GetUser() != owner.GetUser() {
		return nil
	}
	return e.view()
}

// Submit takes a job in. A nonce that is known answers the job that it made, so that a retry makes no second one.
// roots are the walks that find its files, as the master has checked them. The order of checks matters: a retry must
// find its job also when there is no room for another one.
//
// ResourceExhausted: there are MaxJobs. NotFound and Conflict: it names a job to follow that is not known, or was not
// done. Conflict also when it overlaps another one (mayOverlap).
func (s *Scheduler) Submit(now time.Time, spec *proto.JobSpec, roots []*proto.JobRoot, owner *proto.Identity, nonce uint64) (*proto.Job, error) {
	if former := s.Submitted(owner, nonce); former != nil {
		return former, nil
	}
	if s.active >= MaxJobs {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "submit job", "", "%d jobs have not ended: wait for some, or cancel them", s.active)
	}
	if err := s.mayFollow(spec.After); err != nil {
		return nil, err
	}
	if err := s.mayOverlap(spec); err != nil {
		return nil, err
	}
	s.last++
	e := s.add(&proto.Job{
		Id: s.last, Spec: spec, Roots: roots, Owner: owner, Created: now.UnixNano(), Counts: &proto.JobCounts{},
		Next: &proto.JobRange{}, Nonce: nonce,
	})
	s.putCounter()
	s.put(e)
	s.offer(e)
	return e.view(), nil
}

// Begin takes in a job of the cluster's own, whose tasks are known.
// There is no listing, and MaxJobs does not hold for it: the repair of lost copies must not wait until users have room
// for it.
func (s *Scheduler) Begin(now time.Time, spec *proto.JobSpec, owner *proto.Identity, tasks []*proto.JobTask) uint64 {
	s.last++
	e := s.add(&proto.Job{Id: s.last, Spec: spec, Owner: owner, Created: now.UnixNano(), Counts: &proto.JobCounts{}, Next: &proto.JobRange{}, Listed: true})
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

// add makes a job known.
func (s *Scheduler) add(j *proto.Job) *entry {
	e := &entry{job: j, tasks: map[uint64]*task{}, line: j.Owner.GetUser(), counted: tallyOf(j)}
	if k, err := KindOf(j.Spec.GetKind()); err == nil && k.Own {
		e.line = clusterLine
	}
	s.jobs.Set(j.Id, e)
	if j.Nonce != 0 {
		s.nonces[j.Nonce] = j.Id
	}
	if hasEnded(j.State) {
		return e
	}
	s.active++
	s.follow(e)
	if t, ok := treesOf(j.Spec); ok {
		e.trees = t
		s.moving.Set(j.Id, e)
	}
	if !j.Listed {
		e.listing = &task{JobTask: &proto.JobTask{Job: j.Id, Action: proto.JobAction_JOB_LIST}, of: e}
	}
	return e
}

// addTask opens a task, ready to be leased.
func (s *Scheduler) addTask(e *entry, t *proto.JobTask) *task {
	made := &task{JobTask: t, of: e}
	e.tasks[t.Id] = made
	e.queue = append(e.queue, made)
	e.ready++
	s.open++
	return made
}

// find is an open task of a job; nil when it is done, or there is no such job. The listing has the id 0.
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

// view is a job as others may see it: a copy, with what its running tasks came to so far.
func (e *entry) view() *proto.Job {
	j := clone(e.job)
	j.Tasks, j.Running = int32(len(e.tasks)), int32(e.running)
	if e.running > 0 {
		for _, t := range e.tasks {
			if t.state == leased && t.soFar != nil {
				j.Counts.Done += t.soFar.Done
				j.Counts.Unchanged += t.soFar.Unchanged
				j.Counts.Bytes += t.soFar.Bytes
			}
		}
	}
	return j
}

// Get is one job; nil when it is not known, or no more.
func (s *Scheduler) Get(id uint64) *proto.Job {
	if e, ok := s.jobs.Get(id); ok {
		return e.view()
	}
	return nil
}

// List is up to limit jobs that have ended, or have not, the newest first, whose ids are below before (0: all), and which
// want accepts. more tells that there are others.
// want is asked under the caller's lock, and gets the job itself: it must neither keep nor change it.
func (s *Scheduler) List(ended bool, before uint64, limit int, want func(*proto.Job) bool) (jobs []*proto.Job, more bool) {
	if before == 0 {
		before = s.last + 1
	}
	s.jobs.Descend(before-1, func(_ uint64, e *entry) bool {
		if hasEnded(e.job.State) != ended || !want(e.job) {
			return true
		}
		if more = len(jobs) == limit; !more {
			jobs = append(jobs, e.view())
		}
		return !more
	})
	return jobs, more
}

// Stats is for metrics.
type Stats struct{ Active, Open, Running int }

// Stats tells how much there is to do.
func (s *Scheduler) Stats() Stats { return Stats{s.active, s.open, s.running} }
