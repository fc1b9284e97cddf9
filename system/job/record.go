package job

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Change is a record to be logged; a nil value deletes it. Records are keyed by the job's id, and those of tasks by the
// job's and their own. The record of job 0 is the last id that was given out, and the last record has the policies.
// Keys are big-endian, so that their order is that of jobs, each with its tasks behind it: Restore depends on it.
type Change struct {
	Key, Value []byte
	// whole tells that the changes up to this one can be logged by themselves: a leader that has only those goes on rightly.
	whole bool
}

// jobKey is 8 bytes long, and taskKey 16, by which the two are told from each other.
func jobKey(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

func taskKey(t *task) []byte { return binary.BigEndian.AppendUint64(jobKey(t.Job), t.Id) }

// pieceBytes is when a piece is large enough. What one job changes at once is less than four times as much.
const pieceBytes = 256 << 10

// Changes gives what has changed since the last call, the later of two changes of one record behind the earlier. It comes in pieces, which
// are to be logged one after the other: mostly one, but a thousand executors may be lost at once, or a job on which thousands wait may fail.
// Each piece is all or nothing. The oldest jobs that have ended are forgotten here, when they are too many.
func (s *Scheduler) Changes() (pieces [][]Change) {
	for len(s.ended) > s.history.Jobs {
		s.forget(s.ended[0])
		s.ended = s.ended[1:]
	}
	from, size := 0, 0
	for i, c := range s.changes {
		if size += len(c.Key) + len(c.Value); c.whole && size >= pieceBytes {
			pieces = append(pieces, s.changes[from:i+1])
			from, size = i+1, 0
		}
	}
	if from < len(s.changes) {
		pieces = append(pieces, s.changes[from:])
	}
	s.changes = nil
	return pieces
}

// whole ends what has to be logged together.
func (s *Scheduler) whole() {
	if len(s.changes) > 0 {
		s.changes[len(s.changes)-1].whole = true
	}
}

// put logs a job's record.
func (s *Scheduler) put(e *entry) {
	s.totals.progressed(e)
	s.log(jobKey(e.job.Id), e.job)
}

func (s *Scheduler) putTask(t *task) { s.log(taskKey(t), t.JobTask) }

func (s *Scheduler) dropTask(t *task) { s.changes = append(s.changes, Change{Key: taskKey(t)}) }

// putCounter logs the last id in a record of its own: the job that has it may be forgotten, and no id is given out
// twice.
func (s *Scheduler) putCounter() {
	s.changes = append(s.changes, Change{Key: jobKey(0), Value: jobKey(s.last)})
}

// The record is encoded at once: the message may change before Changes is called.
func (s *Scheduler) log(key []byte, m gproto.Message) {
	value, err := gproto.Marshal(m)
	if err != nil {
		panic(err) // strings that are not UTF-8 were refused at the door
	}
	s.changes = append(s.changes, Change{Key: key, Value: value})
}

func clone(j *proto.Job) *proto.Job { return gproto.Clone(j).(*proto.Job) }

// Restore makes the state that records hold. Tasks wait a moment for executors that have them from the leader before.
// Corrupted names a record that no version wrote.
// records are all that there are, in the order of their keys. They may end between any two pieces of the last leader's
// (Changes): from each such state a new one goes on rightly.
func Restore(now time.Time, records []Change) (*Scheduler, error) {
	s := New()
	for _, r := range records { // in the order of keys: a job comes before its tasks
		if err := s.restore(r, now); err != nil {
			return nil, err
		}
	}
	s.jobs.Scan(func(id uint64, e *entry) bool {
		if hasEnded(e.job.State) {
			s.ended = append(s.ended, id)
		} else if e.listing != nil {
			s.awaitClaim(e.listing, now)
		}
		return true
	})
	slices.SortFunc(s.ended, func(a, b uint64) int {
		x, _ := s.jobs.Get(a)
		y, _ := s.jobs.Get(b)
		return int(min(max(x.job.Finished-y.job.Finished, -1), 1))
	})
	return s, nil
}

// restore takes in one record. A task without its job is corrupted: tasks are dropped with their job's end, before it is
// forgotten.
func (s *Scheduler) restore(r Change, now time.Time) error {
	corrupted := func(what string) error {
		return dfs.Errorf(dfs.Corrupted, "read jobs", "", "the record %x is no %s: restore this master from a backup, or remove it and let it join anew", r.Key, what)
	}
	if len(r.Key) < 8 {
		return corrupted("job")
	}
	id := binary.BigEndian.Uint64(r.Key)
	switch {
	case bytes.Equal(r.Key, policyKey):
		if err := gproto.Unmarshal(r.Value, s.policies); err != nil {
			return corrupted("set of policies")
		}
	case bytes.Equal(r.Key, LeavingKey):
		var err error
		s.leaving, err = ReadLeaving(r.Value)
		return err
	case id == 0 && len(r.Value) == 8:
		s.last = binary.BigEndian.Uint64(r.Value)
	case len(r.Key) == 8:
		j := &proto.Job{}
		if err := gproto.Unmarshal(r.Value, j); err != nil || j.Id != id {
			return corrupted("job")
		}
		if j.Counts == nil {
			j.Counts = &proto.JobCounts{}
		}
		s.add(j)
	default:
		t := &proto.JobTask{}
		e, ok := s.jobs.Get(id)
		if err := gproto.Unmarshal(r.Value, t); err != nil || !ok || len(r.Key) != 16 || t.Id != binary.BigEndian.Uint64(r.Key[8:]) {
			return corrupted("task")
		}
		s.awaitClaim(s.addTask(e, t), now)
	}
	return nil
}

// awaitClaim keeps a task for the executor that had it, if any had.
// Nobody knows which tasks were leased (INV-3), so all of them wait. A failover therefore costs every job up to
// ClaimTime, and in return hardly a file is worked on by two executors because the master has changed.
func (s *Scheduler) awaitClaim(t *task, now time.Time) {
	s.release(t)
	t.until, t.claim = now.Add(ClaimTime), true
	s.wake(t)
}
