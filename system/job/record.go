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

// Change is a record to journal. A nil Value deletes the record.
//
// A job's key is its ID, and a task's key is the job's ID followed by its own. Keys are big-endian,
// so each job sorts before its tasks, which Restore requires. Key 0 holds the last assigned ID, and
// the two highest keys hold the policies and the decommissioning workers.
type Change struct {
	Key, Value []byte
	// boundary is set if a journal batch may end after this change, because the state is then
	// consistent.
	boundary bool
}

// jobKey returns an 8-byte key. Task keys have 16 bytes.
func jobKey(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

func taskKey(t *task) []byte { return binary.BigEndian.AppendUint64(jobKey(t.Job), t.Id) }

// batchBytes is the size at which Changes starts a new batch. A batch can be larger, because the
// changes of one job update are never split; limits.go bounds those.
const batchBytes = 256 << 10

// Changes returns the changes since the last call, in batches. The caller must journal each batch
// atomically and in order. There is usually one batch, but many leases can expire at once. Changes
// also trims the history to its maximum length.
func (s *Scheduler) Changes() (batches [][]Change) {
	for len(s.ended) > s.history.Jobs {
		s.forget(s.ended[0])
		s.ended = s.ended[1:]
	}

	from, size := 0, 0
	for i, c := range s.changes {
		size += len(c.Key) + len(c.Value)
		if c.boundary && size >= batchBytes {
			batches = append(batches, s.changes[from:i+1])
			from, size = i+1, 0
		}
	}

	if from < len(s.changes) {
		batches = append(batches, s.changes[from:])
	}

	s.changes = nil
	return batches
}

// markBoundary ends a group of changes that must be journaled together.
func (s *Scheduler) markBoundary() {
	if len(s.changes) > 0 {
		s.changes[len(s.changes)-1].boundary = true
	}
}

// put journals a job's record.
func (s *Scheduler) put(e *entry) {
	s.totals.progressed(e)
	s.log(jobKey(e.job.Id), e.job)
}

func (s *Scheduler) putTask(t *task) { s.log(taskKey(t), t.JobTask) }

func (s *Scheduler) dropTask(t *task) { s.changes = append(s.changes, Change{Key: taskKey(t)}) }

// putCounter journals the last assigned ID, so that IDs are not reused after their jobs are
// forgotten.
func (s *Scheduler) putCounter() {
	s.changes = append(s.changes, Change{Key: jobKey(0), Value: jobKey(s.last)})
}

// log queues m to be journaled under key. It encodes m immediately, because m may be modified
// before Changes is called.
func (s *Scheduler) log(key []byte, m gproto.Message) {
	value, err := gproto.Marshal(m)
	if err != nil {
		panic(err) // Marshal fails only on invalid UTF-8, which the RPC layer has already rejected.
	}
	s.changes = append(s.changes, Change{Key: key, Value: value})
}

func clone(j *proto.Job) *proto.Job { return gproto.Clone(j).(*proto.Job) }

// Restore rebuilds a scheduler from all of its journaled records, in key order. The records may
// reflect the state after any batch from Changes. For ReclaimTime, tasks are not leased again, so
// that the executors that were running them can report to the new leader. An invalid record causes
// Corrupted.
func Restore(now time.Time, records []Change) (*Scheduler, error) {
	s := New()
	for _, r := range records {
		if err := s.restore(r, now); err != nil {
			return nil, err
		}
	}

	s.jobs.Scan(func(id uint64, e *entry) bool {
		if hasEnded(e.job.State) {
			s.ended = append(s.ended, id)
		} else if e.listing != nil {
			s.awaitReclaim(e.listing, now)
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

// restore loads one record. A task without its job is corrupt.
func (s *Scheduler) restore(r Change, now time.Time) error {
	corrupted := func(what string) error {
		return dfs.Errorf(dfs.Corrupted, "read jobs", "",
			"record %x is not a valid %s: restore this master from a backup, or replace it with an empty one",
			r.Key, what)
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
	case bytes.Equal(r.Key, DecommissionKey):
		var err error
		s.decommissioning, err = DecodeDecommissioning(r.Value)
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
		if err := gproto.Unmarshal(r.Value, t); err != nil || !ok || len(r.Key) != 16 ||
			t.Id != binary.BigEndian.Uint64(r.Key[8:]) {
			return corrupted("task")
		}
		added := s.addTask(e, t)
		added.interrupted = true
		s.awaitReclaim(added, now)
	}
	return nil
}

// awaitReclaim reserves t for the executor that may have leased it from the previous leader. This
// delays every job by up to ReclaimTime after a failover, but avoids duplicate work.
func (s *Scheduler) awaitReclaim(t *task, now time.Time) {
	s.release(t)
	t.until = now.Add(ReclaimTime)
	t.reserved = true
	s.setTimer(t)
}
