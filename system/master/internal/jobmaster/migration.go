package jobmaster

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// checkMigration rejects a migrate job whose switch would fail, and sets its source mount.
func (v *Validator) checkMigration(op string, spec *proto.JobSpec, owner *proto.Identity) error {
	source, target := dfs.MustPath(spec.Paths[0]), dfs.MustPath(spec.Target)
	if !rpc.IdentityFromProto(owner).Superuser(v.Superuser) {
		return dfs.Errorf(dfs.PermissionDenied, op, string(source), "only the superuser may migrate a mount")
	}

	mounts := v.State.Mounts()
	for _, p := range []dfs.Path{source, target} {
		if mounts.At(p) == nil || len(mounts.Below(p)) > 0 {
			return dfs.Errorf(dfs.InvalidArgument, op, string(p),
				"it must be a mount point without another below it: see 'forebay fs mounts'")
		}
	}

	spec.Migration.SourceMount = uint64(mounts.At(source).ID)
	return v.State.DatasetSnapshots().CheckMovable(op, source, target)
}

// CheckMigrationStep returns an error unless op is the step that its migrate job has to take now.
func (j *Service) CheckMigrationStep(ctx context.Context, op *proto.ChangeMount) error {
	return j.With(ctx, func(_ time.Time, s *job.Scheduler) error {
		return s.CheckMigrationStep(op, func(p dfs.Path) dfs.MountID {
			if m := j.State.Mounts().At(p); m != nil {
				return m.ID
			}
			return 0
		})
	})
}

// ThawMounts gives each frozen mount its earlier setting back if its migration has failed, was
// canceled or is held. The leader calls it periodically, so that this needs neither an executor nor
// the command that began the migration. It retries after an error in its next call.
func (j *Service) ThawMounts() {
	for _, m := range j.State.Mounts().All() {
		if m.Frozen.Job == 0 {
			continue
		}

		needed := false
		err := j.With(j.Ctx, func(_ time.Time, s *job.Scheduler) error {
			needed = s.MayFreeze(m.Frozen.Job)
			return nil
		})
		if err != nil || needed {
			continue
		}

		out, err := j.Evaluator.UpdateMount(j.Ctx, j.SystemRequest(), m, m.Thawed())
		if err == nil && out.Proposal.Wait(j.Ctx) == nil {
			j.Log.Info("a migration has stopped before its switch, so its mount is no longer frozen",
				"job", m.Frozen.Job, "mount", m.Path)
		}
	}
}
