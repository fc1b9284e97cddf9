package jobmaster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// checkSnapshotJob is CheckJob for a job that manages a dataset snapshot. It sets the fields of
// spec that executors must not take from the submitter.
func (v *Validator) checkSnapshotJob(
	ctx context.Context, spec *proto.JobSpec, owner *proto.Identity,
) ([]*proto.JobRoot, error) {
	s := spec.Snapshot
	s.Superuser = rpc.IdentityFromProto(owner).Superuser(v.Superuser)
	s.Source = &proto.SnapshotSource{Id: v.Host.Rand().Uint64() | 1}
	if err := checkSnapshotOptions(spec, rpc.IdentityFromProto(owner)); err != nil {
		return nil, err
	}

	dir, err := v.directory(ctx, spec.Paths[0], owner)
	if err == nil && spec.Kind != job.PruneSnapshots {
		err = v.syncSnapshots(ctx, spec.Kind, dir.Path, owner)
	}
	if err != nil {
		return nil, dfs.Wrap(err, spec.Kind, spec.Paths[0])
	}
	spec.Paths[0] = string(dir.Path)

	switch spec.Kind {
	case job.RemoveSnapshot:
		err = v.chooseRemoved(spec, dir.Path)
	case job.PruneSnapshots:
		err = v.chooseRepository(spec, dir, owner)
	default:
		err = v.checkNewSnapshot(ctx, spec, dir, owner)
	}
	return []*proto.JobRoot{{Path: string(dir.Path)}}, err
}

func checkSnapshotOptions(spec *proto.JobSpec, who dfs.Identity) error {
	s, op := spec.Snapshot, spec.Kind
	named := op != job.PruneSnapshots || s.Name != ""
	usesStored := op == job.ImportSnapshot || (op == job.PruneSnapshots && named)
	switch {
	case op == job.CleanUpSnapshot:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only the cluster starts it: use 'forebay snapshot prune'")
	case named && !snapshot.ValidName(s.Name):
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"%.300q cannot name a snapshot: want a file name such as v1", s.Name)
	case s.GetMode()&^0o444 != 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "mode %04o: want only read permissions, as in 0440", s.GetMode())
	case s.Superuser:
	case usesStored || s.Owner != "":
		return dfs.Errorf(dfs.PermissionDenied, op, "",
			"only the superuser may import or remove a stored snapshot, or choose an owner")
	case s.Group != "" && !who.MemberOf(s.Group):
		return dfs.Errorf(dfs.PermissionDenied, op, "", "user %q is not in the group %.300q", who.User, s.Group)
	}

	return cmp.Or(
		dfs.CheckSize("the owner's name", len(s.Owner), dfs.MaxUserBytes),
		dfs.CheckSize("the group's name", len(s.Group), dfs.MaxUserBytes))
}

// directory returns the directory of an under store to which a path leads.
func (v *Validator) directory(ctx context.Context, text string, who *proto.Identity) (*dfs.FileStatus, error) {
	const op = "find directory"
	p, err := dfs.ParsePath(text)
	if err != nil {
		return nil, err
	}

	for range maxUnloadedLinks {
		s, failed := v.paths.Stat(ctx, string(p), who, 0) // It may load a link.
		to, err := v.paths.RealPath(ctx, p, who, true)
		switch {
		case err != nil:
			return nil, err
		case to != p:
			p = to
		case v.State.DatasetSnapshots().IsVirtual(p):
			return nil, dfs.Errorf(dfs.InvalidArgument, op, text, "it is in a dataset snapshot: name a live directory")
		case failed != nil:
			return nil, failed
		case !s.IsDir():
			return nil, dfs.Errorf(dfs.NotDirectory, op, text, "only directories have dataset snapshots")
		case s.MountID == 0:
			return nil, dfs.Errorf(dfs.InvalidArgument, op, text, "no under store is mounted there")
		default:
			return s, nil
		}
	}
	return nil, dfs.Errorf(dfs.Unavailable, op, text, "it has more symbolic links than can be loaded at once: retry")
}

func (v *Validator) checkPermission(who *proto.Identity, perm uint32, op string, dir dfs.Path) error {
	_, err := v.Authorize(v.RequestFor(who), perm|namespace.PermSearch, op, dir)
	return err
}

// syncSnapshots brings the records of dir up to date, if the user may search it.
func (v *Validator) syncSnapshots(ctx context.Context, op string, dir dfs.Path, who *proto.Identity) error {
	if err := v.checkPermission(who, 0, op, dir); err != nil {
		return err
	}

	// A repository that the servers may not read does not keep them from using another.
	if err := v.stores.SyncSnapshots(ctx, dir, ""); !dfs.IsKind(err, dfs.PermissionDenied) {
		return err
	}
	return nil
}

// chooseRemoved fixes the snapshot's ID, so that a delayed job spares a successor with its name.
func (v *Validator) chooseRemoved(spec *proto.JobSpec, dir dfs.Path) error {
	record := v.State.DatasetSnapshots().Get(dir, spec.Snapshot.Name)
	if record == nil {
		return namespace.ErrNoSnapshot(spec.Kind, dir, spec.Snapshot.Name)
	}
	if mount, _ := v.State.Mounts().Resolve(dir); mount != nil && mount.ReadOnly && snapshot.InOwnRepository(record) {
		return dfs.Errorf(dfs.ReadOnly, spec.Kind, string(snapshot.Root(record)),
			"the mount at %s is read-only", mount.Path)
	}

	spec.Snapshot.Source.Id = record.Source.Id
	return nil
}

func (v *Validator) checkNewSnapshot(
	ctx context.Context, spec *proto.JobSpec, dir *dfs.FileStatus, owner *proto.Identity,
) error {
	s := spec.Snapshot
	s.Group = cmp.Or(s.Group, dir.Group)
	s.Source.DataMount, s.Source.DataDir = uint64(dir.MountID), dir.UfsPath

	request := v.RequestFor(owner)
	n, err := v.Authorize(request, namespace.PermRead|namespace.PermSearch, spec.Kind, dir.Path)
	if err != nil {
		return err
	}
	if err := namespace.CheckMaySnapshot(request, n, dir.Path); err != nil {
		return err
	}

	root, err := dfs.ParsePath(string(dir.Path.Join(snapshot.DirName).Join(s.Name)))
	if err != nil {
		return err
	}
	if v.State.DatasetSnapshots().Get(dir.Path, s.Name) != nil {
		return dfs.Errorf(dfs.AlreadyExists, spec.Kind, string(root),
			"a dataset snapshot has this name: choose another one, or run 'forebay snapshot rm' first")
	}

	if spec.Kind == job.CreateSnapshot { // An import fails just as early by itself.
		if _, err := v.paths.Stat(ctx, string(root), owner, 0); err == nil {
			return dfs.Errorf(dfs.AlreadyExists, spec.Kind, string(root), "the path exists: choose another name")
		}
	}

	if s.Repository != "" {
		dir, err = v.directory(ctx, s.Repository, owner)
		if err != nil {
			return err
		}
	}
	return v.chooseRepository(spec, dir, owner)
}

// chooseRepository makes the job use the repository in dir, if it may.
func (v *Validator) chooseRepository(spec *proto.JobSpec, dir *dfs.FileStatus, owner *proto.Identity) error {
	s := spec.Snapshot
	s.Repository = string(dir.Path)
	s.Source.RepositoryMount = uint64(dir.MountID)
	s.Source.RepositoryDir = ufs.Join(dir.UfsPath, ufs.SnapshotRepository)
	if spec.Kind == job.ImportSnapshot {
		return nil
	}

	err := v.checkPermission(owner, namespace.PermWrite, spec.Kind, dir.Path)
	if mount, _ := v.State.Mounts().Resolve(dir.Path); mount != nil && mount.ReadOnly {
		err = dfs.Errorf(dfs.ReadOnly, spec.Kind, s.Repository, "the mount at %s is read-only", mount.Path)
	}
	if err != nil && spec.Kind == job.CreateSnapshot {
		return dfs.Errorf(dfs.KindOf(err), spec.Kind, s.Repository,
			"%s: name a directory that you can write to with --manifest-to or --copy-to", dfs.DetailOf(err))
	}
	return err
}

// storedPage is the number of descriptors that one call of StoredSnapshots reads.
var storedPage = host.NewLimit("jobmaster.storedPage", 50, 1)

// StoredSnapshots implements the ListStoredSnapshots RPC.
func (v *Validator) StoredSnapshots(
	ctx context.Context, r *proto.ListStoredSnapshotsRequest,
) (*proto.ListStoredSnapshotsResponse, error) {
	if !rpc.IdentityFromProto(r.Identity).Superuser(v.Superuser) {
		return nil, dfs.Errorf(dfs.PermissionDenied, "list stored dataset snapshots", r.Path, "only the superuser may")
	}

	dir, err := v.directory(ctx, r.Path, r.Identity)
	if err != nil {
		return nil, err
	}
	repo, err := v.stores.Repository(ctx, dir.Path)
	if err != nil {
		return nil, err
	}

	page := &proto.ListStoredSnapshotsResponse{}
	for s, err := range repo.Descriptors(ctx, r.After) {
		if err != nil {
			return nil, err
		}

		page.Snapshots = append(page.Snapshots, s)
		if len(page.Snapshots) == storedPage.On(v.Host) {
			page.Next = repository.Key(s.Snapshot)
			break
		}
	}
	return page, nil
}

// Limits of SnapshotProblems.
const (
	checkedSnapshots     = 64
	snapshotCheckTimeout = 5 * time.Second
)

// SnapshotProblems describes the dataset snapshots whose removal or cleanup has stopped, and those
// that a healthy store has lost. If there are many, it looks for a random sample of them.
func (v *Validator) SnapshotProblems(ctx context.Context, jobs *Service, healthyMounts []uint64) []string {
	ctx, cancel := v.Host.WithTimeout(ctx, snapshotCheckTimeout)
	defer cancel()

	var removing, sample []*proto.DatasetSnapshot
	for _, s := range v.State.DatasetSnapshots().All() {
		if s.Removing {
			removing = append(removing, s)
		} else if slices.Contains(healthyMounts, s.Source.RepositoryMount) {
			sample = append(sample, s)
		}
	}

	v.Host.Rand().Shuffle(len(sample), func(i, j int) { sample[i], sample[j] = sample[j], sample[i] })
	problems := make([]string, min(len(sample), checkedSnapshots))
	stopped := jobs.stoppedRemovals(ctx, removing[:min(len(removing), checkedSnapshots)])
	stopped = append(stopped, jobs.failedCleanups(ctx)...)

	_ = repository.ForEach(ctx, v.Host, len(problems), func(i int) error { // A timeout only shrinks the sample.
		err := v.checkStored(ctx, sample[i])
		now := v.State.DatasetSnapshots().Containing(snapshot.Root(sample[i]))
		if repository.IsDamage(err) && now != nil && !now.Removing {
			problems[i] = fmt.Sprintf("the repository of the dataset snapshot %s is damaged (%v): "+
				"restore the object, or run 'forebay snapshot rm'", snapshot.Root(now), err)
		}
		return nil
	})

	slices.Sort(problems)
	return append(stopped, slices.DeleteFunc(problems, func(text string) bool { return text == "" })...)
}

func (v *Validator) checkStored(ctx context.Context, s *proto.DatasetSnapshot) error {
	repo, err := v.stores.Repository(ctx, dfs.Path(s.Repository))
	if err != nil {
		return err
	}

	err = repo.CheckDescriptor(ctx, s)
	removed := repository.IsMissing(err)
	switch {
	case removed && snapshot.InOwnRepository(s): // The next sync forgets it.
		return nil
	case removed:
		return dfs.Errorf(dfs.NotFound, "find", s.Name, "the repository no longer has its descriptor")
	case err != nil:
		return err
	}

	_, err = repo.Chunk(ctx, s.Source.Root)
	return err
}

// stoppedRemovals describes those of the snapshots that no job is removing.
func (j *Service) stoppedRemovals(ctx context.Context, removing []*proto.DatasetSnapshot) (problems []string) {
	for _, s := range removing {
		_ = j.With(ctx, func(_ time.Time, all *job.Scheduler) error { // Other checks report a failing leader.
			active, _ := all.List(false, 0, 1, func(one *proto.Job) bool {
				return one.Spec.GetSnapshot().GetSource().GetId() == s.Source.Id
			})
			if len(active) == 0 && j.State.DatasetSnapshots().Containing(snapshot.Root(s)).GetRemoving() {
				problems = append(problems, fmt.Sprintf("the removal of a dataset snapshot has stopped: "+
					"run 'forebay snapshot rm %s %s' again", s.Directory, s.Name))
			}
			return nil
		})
	}
	return problems
}

// failedCleanups describes the repositories that have not been pruned since a cleanup failed.
func (j *Service) failedCleanups(ctx context.Context) (problems []string) {
	_ = j.With(ctx, func(_ time.Time, all *job.Scheduler) error { // Other checks report a failing leader.
		seen := map[string]bool{}
		failed, _ := all.List(true, 0, checkedSnapshots, func(one *proto.Job) bool {
			place := one.Spec.GetSnapshot().GetRepository()
			done := one.State == proto.JobState_JOB_DONE
			decides := one.Spec.Kind == job.CleanUpSnapshot || (one.Spec.Kind == job.PruneSnapshots && done)
			if !decides || seen[place] {
				return false
			}

			seen[place] = true
			return !done
		})

		for _, one := range failed {
			problems = append(problems, fmt.Sprintf("job %d has not removed an unfinished dataset snapshot: "+
				"run 'forebay snapshot prune %s'", one.Id, one.Spec.Snapshot.Repository))
		}
		return nil
	})
	return problems
}
