package job

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// with submits a job that has one task.
func (b *harness) with(user string, spec *proto.JobSpec) (uint64, error) {
	p := fmt.Sprintf("/%s/%d", user, b.last+1)
	b.size[p] = 1
	spec.Kind, spec.Paths = Replicate, []string{p}
	if err := Check(spec); err != nil {
		return 0, err
	}
	j, err := b.Submit(b.now, spec, []*proto.JobRoot{{Path: p}}, &proto.Identity{User: user}, 0)
	b.commit()
	return j.GetId(), err
}

// all runs every task, and returns the job ID of each in order.
func (b *harness) all() (turns []uint64) {
	for task := b.lease("x"); task != nil; task = b.lease("x") {
		if task.Action != proto.JobAction_JOB_LIST {
			turns = append(turns, task.Job)
		}
		b.Report(b.now, b.done("x", task))
		b.commit()
	}
	return turns
}

// TestPriority checks that priorities order one user's jobs but do not delay another user's.
func TestPriority(t *testing.T) {
	b := newHarness(t)
	for _, j := range []struct {
		user     string
		priority int32
	}{{"ann", -1}, {"ann", 0}, {"ann", 1}, {"ann", 1}, {"bob", -1}} {
		if _, err := b.with(j.user, &proto.JobSpec{Priority: j.priority}); err != nil {
			t.Fatal(err)
		}
	}

	if got := fmt.Sprint(b.all()); got != "[3 5 4 2 1]" && got != "[5 3 4 2 1]" {
		t.Errorf("job order = %s, want [3 5 4 2 1] or [5 3 4 2 1]", got)
	}

	for _, bad := range []int32{-2, 2} {
		if _, err := b.with("ann", &proto.JobSpec{Priority: bad}); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("priority %d: %v", bad, err)
		}
	}
}

// TestAfter checks that a job waits for its dependency across failovers, and fails if the
// dependency fails or is canceled.
func TestAfter(t *testing.T) {
	for _, test := range []struct {
		cancel uint64
		turns  string
		failed string
	}{{0, "[1 2 3]", "[]"}, {1, "[]", "[2 3]"}, {2, "[1]", "[3]"}, {3, "[1 2]", "[]"}} {
		b := newHarness(t)
		for before := range uint64(3) {
			if _, err := b.with([]string{"ann", "bob", "cat"}[before], &proto.JobSpec{After: before}); err != nil {
				t.Fatal(err)
			}
		}

		b.failover()
		b.now = b.now.Add(2 * ReclaimTime)
		if test.cancel != 0 {
			if _, err := b.Control(b.now, test.cancel, proto.ControlJobRequest_CANCEL); err != nil {
				t.Fatal(err)
			}
			b.commit()
		}

		turns := fmt.Sprint(b.all())
		failed := []uint64{}
		for id := range uint64(3) {
			if j := b.Get(id + 1); j.State == proto.JobState_JOB_FAILED &&
				strings.Contains(j.Reason, fmt.Sprintf("job %d, on which it depends", id)) {
				failed = append(failed, id+1)
			}
		}

		if turns != test.turns || fmt.Sprint(failed) != test.failed ||
			(len(b.dependents) != 0 && len(b.dependents[2]) != 0) || b.Stats() != (Stats{}) {
			t.Errorf("%+v: job order %s, failed %v, dependents %v, stats %+v",
				test, turns, failed, b.dependents, b.Stats())
		}
	}

	b := newHarness(t)
	if _, err := b.with("ann", &proto.JobSpec{After: 7}); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("dependency on a missing job: got %v, want NotFound", err)
	}

	id, _ := b.with("ann", &proto.JobSpec{})
	_, _ = b.Control(b.now, id, proto.ControlJobRequest_CANCEL)
	if _, err := b.with("ann", &proto.JobSpec{After: id}); !dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("dependency on a canceled job: got %v, want Conflict", err)
	}
}
