package job

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// trees are the source and the target of a copy or a move.
type trees [2]dfs.Path

// treesOf tells which trees a job works between. Dry runs change nothing and have none. Nor has a round of the policies: it moves file
// by file, each only if it is still what was copied, and so neither refuses a job nor waits for one.
func treesOf(spec *proto.JobSpec) (t trees, ok bool) {
	if spec.GetTarget() == "" || spec.DryRun || len(spec.Paths) != 1 {
		return t, false
	}
	source, badSource := dfs.ParsePath(spec.Paths[0])
	target, badTarget := dfs.ParsePath(spec.Target)
	return trees{source, target}, badSource == nil && badTarget == nil
}

// meets is the first of t that lies in one of other, or has one of them in it; "": none.
func (t trees) meets(other trees) dfs.Path {
	for _, mine := range t {
		for _, theirs := range other {
			if mine.Contains(theirs) || theirs.Contains(mine) {
				return mine
			}
		}
	}
	return ""
}

// mayOverlap refuses a job that shares a tree with one that has not ended, if either is a move: files would go from under the other's
// walk, and both would end as done with a part of them. Jobs that it waits for will be over by then, and do not count.
// It compares with each copy and move that has not ended, the newest first: that is the one to wait for. The error has no path of the
// other job's, which may be somebody else's.
func (s *Scheduler) mayOverlap(spec *proto.JobSpec) (err error) {
	mine, ok := treesOf(spec)
	if !ok {
		return nil
	}
	awaited := spec.After
	s.moving.Reverse(func(id uint64, e *entry) bool {
		for awaited > id { // jobs wait for older ones alone, so the chain is gone down once, beside the scan
			awaited = s.awaitedBy(awaited)
		}
		if id == awaited || spec.Kind != Move && e.job.Spec.Kind != Move {
			return true
		}
		if p := mine.meets(e.trees); p != "" {
			err = dfs.Errorf(dfs.Conflict, "submit "+spec.Kind+" job", string(p),
				"it overlaps job %d, a %s of %s's that has not ended: wait for that, have it canceled, or submit this one with --after %d",
				id, e.job.Spec.Kind, e.job.Owner.GetUser(), id)
		}
		return err == nil
	})
	return err
}

// awaitedBy is the job that one was submitted to follow; 0: none, or it is forgotten.
func (s *Scheduler) awaitedBy(id uint64) uint64 {
	if e, ok := s.jobs.Get(id); ok {
		return e.job.Spec.GetAfter()
	}
	return 0
}
