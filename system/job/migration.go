package job

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// A migrate job walks its tree once for each proto.MigrationPass. Package executor describes the
// passes.

// startNextPass restarts the listing of a migrate job whose pass has succeeded. It returns false if
// the job has no further pass.
func (s *Scheduler) startNextPass(e *entry) bool {
	j := e.job
	if j.Spec.Kind != Migrate || j.Pass == proto.MigrationPass_MIGRATION_PASS_CACHE {
		return false
	}

	j.Pass++
	if j.Pass == proto.MigrationPass_MIGRATION_PASS_CACHE { // The old store is now at the target's path.
		j.Roots = []*proto.JobRoot{{Path: j.Spec.Target}}
	}

	s.totals.progressed(e)
	j.Counts = &proto.JobCounts{Bytes: j.Counts.Bytes, Retries: j.Counts.Retries}
	e.counted = tallyOf(j)

	j.Next = &proto.JobRange{}
	j.Listed = false
	j.Finishing = false
	e.listing = newListingTask(e)

	s.put(e)
	s.offer(e)
	return true
}

// MayFreeze reports whether the job with the given ID may keep an under-store mount read-only. That
// is so only while it is working toward the switch.
func (s *Scheduler) MayFreeze(id uint64) bool {
	e, ok := s.jobs.Get(id)
	return ok && e.runnable() && isSwitching(e.job)
}

// CheckMigrationStep returns PermissionDenied unless op is the step that its migrate job has to
// take now. mountAt returns the ID of the under-store mount at a path, or 0.
func (s *Scheduler) CheckMigrationStep(op *proto.ChangeMount, mountAt func(dfs.Path) dfs.MountID) error {
	e, ok := s.jobs.Get(op.Migration)
	if !ok || !e.runnable() || !e.job.Finishing || !isStepOf(e.job, op) {
		return dfs.Errorf(dfs.PermissionDenied, Migrate, op.Path,
			"job %d is not a running migration that is due to make this change", op.Migration)
	}

	spec := e.job.Spec
	if uint64(mountAt(dfs.MustPath(spec.Paths[0]))) != spec.Migration.SourceMount {
		return dfs.Errorf(dfs.PermissionDenied, Migrate, spec.Paths[0],
			"it is no longer the mount for which job %d was submitted", op.Migration)
	}
	return nil
}

// isStepOf reports whether op is the change with which the current pass of j ends.
func isStepOf(j *proto.Job, op *proto.ChangeMount) bool {
	spec := j.Spec
	switch j.Pass {
	case proto.MigrationPass_MIGRATION_PASS_CATCH_UP:
		return op.Path == spec.Paths[0] && op.Swap == ""
	case proto.MigrationPass_MIGRATION_PASS_FINAL:
		return op.Path == spec.Target && op.Swap == spec.Paths[0] && op.ReadOnly == spec.Migration.ReadOnly
	}
	return false
}

// isSwitching reports whether j is a migration that may have frozen its mount.
func isSwitching(j *proto.Job) bool {
	return j.Pass == proto.MigrationPass_MIGRATION_PASS_FINAL ||
		(j.Pass == proto.MigrationPass_MIGRATION_PASS_CATCH_UP && j.Finishing)
}
