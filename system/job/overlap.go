package job

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// trees are the source and the target of a copy or a move.
type trees [2]dfs.Path

// treesOf returns the source and target directory trees of a copy or move job, or the tree of a
// remove job twice. ok is false for jobs that cannot conflict with others: other jobs without a
// target, dry runs, and policy runs. A policy run cannot conflict because it moves a file only if
// the file is unchanged.
func treesOf(spec *proto.JobSpec) (t trees, ok bool) {
	if spec.GetKind() == Remove && len(spec.Paths) == 1 {
		p, err := dfs.ParsePath(spec.Paths[0])
		return trees{p, p}, err == nil
	}
	if spec.GetKind() == Migrate { // Its later passes find what other jobs change in its source.
		p, err := dfs.ParsePath(spec.Target)
		return trees{p, p}, err == nil
	}
	if spec.GetTarget() == "" || spec.DryRun || len(spec.Paths) != 1 {
		return t, false
	}

	source, badSource := dfs.ParsePath(spec.Paths[0])
	target, badTarget := dfs.ParsePath(spec.Target)
	return trees{source, target}, badSource == nil && badTarget == nil
}

// overlap returns the first tree in t that contains or is inside one of other, or "".
func (t trees) overlap(other trees) dfs.Path {
	for _, mine := range t {
		for _, theirs := range other {
			if mine.Contains(theirs) || theirs.Contains(mine) {
				return mine
			}
		}
	}
	return ""
}

// checkOverlap returns Conflict if the source or target of spec overlaps that of an unfinished job,
// unless both jobs are copies. It ignores the jobs that spec waits for. The error names the newest
// conflicting job but not that job's paths, which may be private.
func (s *Scheduler) checkOverlap(spec *proto.JobSpec) (err error) {
	mine, ok := treesOf(spec)
	if !ok {
		return nil
	}

	awaited := spec.After
	s.moving.Reverse(func(id uint64, e *entry) bool {
		// The scan goes from high to low IDs, and so does the chain of jobs that spec waits for.
		// Advance along the chain to keep up with the scan.
		for awaited > id {
			awaited = s.dependencyOf(awaited)
		}

		if id == awaited || e.job.Held || (spec.Kind == Copy && e.job.Spec.Kind == Copy) {
			return true
		}

		if p := mine.overlap(e.trees); p != "" {
			err = dfs.Errorf(dfs.Conflict, "submit "+spec.Kind+" job", string(p),
				"it overlaps job %d, a %s by %s that has not ended: wait for it, cancel it, or use --after %d",
				id, e.job.Spec.Kind, e.job.Owner.GetUser(), id)
		}
		return err == nil
	})
	return err
}

// dependencyOf returns the job that job id waits for, or 0.
func (s *Scheduler) dependencyOf(id uint64) uint64 {
	if e, ok := s.jobs.Get(id); ok {
		return e.job.Spec.GetAfter()
	}
	return 0
}
