package jobmaster

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// checkSnapshotPaths rejects a job that would change a dataset snapshot, or take away a directory
// on which one depends.
func (v *Validator) checkSnapshotPaths(op string, spec *proto.JobSpec, roots []*proto.JobRoot) error {
	table := v.State.DatasetSnapshots()
	for _, root := range roots {
		var err error
		switch p := dfs.Path(root.Path); {
		case spec.Kind == job.Move, spec.Kind == job.Remove:
			err = v.Evaluator.CheckOutsideSnapshots(op, p)
			if err == nil {
				err = table.CheckMovable(op, p)
			}
		case spec.Kind == job.SetAttributes && !snapshot.OnlyPins(spec.Attributes):
			err = v.Evaluator.CheckOutsideSnapshots(op, p)
		case spec.Kind == job.Consistency && table.IsVirtual(p):
			err = dfs.Errorf(dfs.InvalidArgument, op, root.Path,
				"such a job does not apply to dataset snapshots: use 'forebay snapshot verify'")
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// patternInSnapshot reports whether p has a valid pattern below the root of a dataset snapshot.
// Only the job's tasks can tell whether a file has that literal name.
func (v *Validator) patternInSnapshot(p dfs.Path) bool {
	s := v.State.DatasetSnapshots().Containing(p)
	if s == nil || !job.IsPattern(string(p)) {
		return false
	}

	root, err := job.RootOf(string(p))
	return err == nil && snapshot.Root(s).Contains(dfs.Path(root.Path))
}
