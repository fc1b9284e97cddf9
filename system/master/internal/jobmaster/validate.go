package jobmaster

import (
	"cmp"
	"context"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// Paths looks up paths with the permissions of a user.
type Paths interface {
	// Stat returns the status of a path, and follows no symbolic links. It first syncs the path
	// with the under store if the last sync is older than interval.
	Stat(ctx context.Context, path string, who *proto.Identity, interval time.Duration) (*dfs.FileStatus, error)
	// RealPath follows the symbolic links that the namespace has in the ancestors of p, and with
	// last also at p.
	RealPath(ctx context.Context, p dfs.Path, who *proto.Identity, last bool) (dfs.Path, error)
	// RealPathOf follows the links that the mutation op would.
	RealPathOf(ctx context.Context, op *proto.Operation, who *proto.Identity) (dfs.Path, error)
}

// Validator rejects jobs and policies that are certain to fail or to lose data.
type Validator struct {
	*leadership.Epoch
	stores *understore.Manager
	paths  Paths
}

// NewValidator returns a Validator.
func NewValidator(epoch *leadership.Epoch, stores *understore.Manager, paths Paths) *Validator {
	return &Validator{Epoch: epoch, stores: stores, paths: paths}
}

// CheckJob validates a job with its owner's permissions, and returns the paths at which the job
// starts walking the tree. A path is treated as a glob pattern only if no file has that literal
// name. Paths are synced first, so a job can name what was just added to the under store.
//
// It replaces the symbolic links in the paths and the target of spec. Tasks follow none, so a job
// stays in its trees if a link changes.
func (v *Validator) CheckJob(
	ctx context.Context, spec *proto.JobSpec, owner *proto.Identity,
) ([]*proto.JobRoot, error) {
	if err := job.Check(spec); err != nil {
		return nil, err
	}
	if spec.Snapshot != nil {
		return v.checkSnapshotJob(ctx, spec, owner)
	}
	if _, err := v.resolve(ctx, spec, owner); err != nil {
		return nil, err
	}

	for range maxUnloadedLinks {
		roots, invalid := v.checkResolved(ctx, spec, owner)
		changed, err := v.resolve(ctx, spec, owner) // The check's syncs may have loaded a link.
		if err != nil || !changed {
			return roots, cmp.Or(err, invalid)
		}
	}
	return nil, dfs.Errorf(dfs.Unavailable, "submit "+spec.Kind+" job", "",
		"its paths have more symbolic links than can be loaded at once: retry")
}

// maxUnloadedLinks limits how often a submission is checked again after a sync has loaded a link.
const maxUnloadedLinks = 64

// resolve replaces the paths and the target of spec with those to which their links lead. A link
// that is itself copied, moved, removed or replaced is not followed.
func (v *Validator) resolve(ctx context.Context, spec *proto.JobSpec, owner *proto.Identity) (changed bool, _ error) {
	replace := func(text *string) error {
		p, err := dfs.ParsePath(*text)
		if err != nil {
			return err
		}

		to, err := v.realPath(ctx, spec, p, owner)
		if err == nil && to != p {
			*text = string(to)
			changed = true
		}
		return dfs.Wrap(err, "submit "+spec.Kind+" job", string(p))
	}

	for i := range spec.Paths {
		if err := replace(&spec.Paths[i]); err != nil {
			return false, err
		}
	}

	if spec.Target != "" {
		if err := replace(&spec.Target); err != nil {
			return false, err
		}
	}
	return changed, nil
}

// realPath resolves one of the paths of spec, or its target.
func (v *Validator) realPath(
	ctx context.Context, spec *proto.JobSpec, p dfs.Path, owner *proto.Identity,
) (dfs.Path, error) {
	if spec.Attributes == nil {
		return v.paths.RealPath(ctx, p, owner, spec.Target == "" && spec.Kind != job.Remove)
	}

	set := protobuf.CloneOf(spec.Attributes)
	set.Path = string(p)
	set.Recursive = true
	return v.paths.RealPathOf(ctx, &proto.Operation{Kind: &proto.Operation_SetAttribute{SetAttribute: set}}, owner)
}

// checkResolved is CheckJob for a spec whose known links are resolved.
func (v *Validator) checkResolved(
	ctx context.Context, spec *proto.JobSpec, owner *proto.Identity,
) ([]*proto.JobRoot, error) {
	if err := job.Check(spec); err != nil {
		return nil, err
	}

	op := "submit " + spec.Kind + " job"
	var roots []*proto.JobRoot
	for _, text := range spec.Paths {
		root, err := v.rootOf(ctx, spec, text, owner)
		if err != nil {
			return nil, dfs.Wrap(err, op, text)
		}
		roots = append(roots, root)
	}

	if err := v.checkSnapshotPaths(op, spec, roots); err != nil {
		return nil, err
	}
	if spec.Kind == job.Remove {
		return roots, v.checkRemove(op, dfs.Path(roots[0].Path), owner)
	}

	if spec.Kind == job.Migrate {
		if err := v.checkMigration(op, spec, owner); err != nil {
			return nil, err
		}
	}

	roots = job.Distinct(roots)
	if spec.Target == "" {
		return roots, nil
	}
	if err := v.checkTarget(ctx, op, spec, owner); err != nil || spec.DryRun || spec.After != 0 {
		// Skip the trial write for a job that waits for another job, which may free space first.
		return roots, err
	}
	if !v.mayWrite(owner, dfs.MustPath(spec.Target)) { // The tasks will report the permission errors.
		return roots, nil
	}

	if err := v.probe(ctx, dfs.MustPath(spec.Target)); dfs.IsKind(err, dfs.ReadOnly) ||
		(dfs.IsKind(err, dfs.NoSpace) && !spec.Delete) {
		// A full store does not cause a job with Delete to be rejected, because such a job may free
		// space.
		return nil, dfs.Errorf(dfs.KindOf(err), op, spec.Target,
			"its under store rejects writes, so the job was not started: %s", dfs.DetailOf(err))
	}
	return roots, nil // Other errors may be temporary, and tasks are retried.
}

// checkRemove rejects the removal of a tree that contains a mount point or is read-only, or whose
// root its owner may not remove. The job would find that out last, after it had emptied the tree.
func (v *Validator) checkRemove(op string, p dfs.Path, owner *proto.Identity) error {
	mounts := v.State.Mounts()
	if p.IsRoot() || mounts.At(p) != nil || len(mounts.Below(p)) > 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p),
			"it is the root, or is or contains a mount point: run 'forebay fs unmount' first")
	}
	if mount, _ := mounts.Resolve(p); mount != nil && mount.ReadOnly {
		return mount.ErrReadOnly(op, p)
	}

	_, err := v.Evaluator.CheckRemove(*v.RequestFor(owner), p, &proto.Remove{Recursive: true})
	if dfs.IsKind(err, dfs.PermissionDenied) { // Other obstacles may be gone when the job runs.
		return err
	}
	return nil
}

// rootOf returns the path at which a job starts walking the tree, for one of the job's paths or
// patterns. The path need not exist yet if the job waits for another job.
func (v *Validator) rootOf(
	ctx context.Context, spec *proto.JobSpec, text string, owner *proto.Identity,
) (*proto.JobRoot, error) {
	interval := time.Duration(0)
	if spec.Kind == job.Consistency { // A sync would repair the differences that the job looks for.
		interval = dfs.SyncNever
	}

	root := &proto.JobRoot{Path: text}
	if p, err := dfs.ParsePath(text); err == nil {
		root.Path = string(p)
	}

	_, err := v.paths.Stat(ctx, text, owner, interval)
	isPattern := (dfs.IsKind(err, dfs.NotFound) && job.IsPattern(text)) || v.patternInSnapshot(dfs.Path(root.Path))
	if isPattern && spec.Target == "" && spec.Kind != job.Remove {
		root, err = job.RootOf(text)
		if err == nil {
			_, err = v.paths.Stat(ctx, root.Path, owner, interval)
		}
	}

	if dfs.IsKind(err, dfs.NotFound) && spec.After != 0 {
		return root, nil
	}
	return root, err
}

// mayWrite reports whether who may write to p or, if p is unknown, to its deepest known ancestor.
func (v *Validator) mayWrite(who *proto.Identity, p dfs.Path) bool {
	n, above, _, err := v.State.Peek(p)
	r := namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: v.Superuser}
	return err == nil && namespace.CheckAccess(&r, cmp.Or(n, above), namespace.PermWrite, "probe", p) == nil
}

// The size and timeout of the trial write that tests an under store. The size exceeds what file
// systems can store inside an inode, so the write needs free blocks.
const (
	probeTimeout = 2 * time.Second
)

// probe writes and removes a hidden object in the under store of target. That is the only way to
// detect a full object store. Success does not guarantee space for the whole job.
func (v *Validator) probe(ctx context.Context, target dfs.Path) error {
	ctx, cancel := v.Host.WithTimeout(ctx, probeTimeout)
	defer cancel()

	at, err := v.stores.Locate(ctx, target)
	if err != nil || at.Store == nil {
		return err
	}

	return ufs.CheckWritable(ctx, at.Store, at.Rel)
}

// checkTarget rejects an unwritable target, a move out of a read-only under store, and a source and
// target that are the same files seen through two under-store mounts.
func (v *Validator) checkTarget(ctx context.Context, op string, spec *proto.JobSpec, owner *proto.Identity) error {
	target, source := dfs.MustPath(spec.Target), dfs.MustPath(spec.Paths[0])
	mounts := v.State.Mounts()
	m, _ := mounts.Resolve(target)
	if m == nil && spec.GetWriteType() != proto.WriteType_WRITE_TYPE_MUST_CACHE {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target,
			"no under store is mounted there to hold the copies: mount one first")
	}
	if m != nil && m.ReadOnly && !spec.DryRun {
		return dfs.Errorf(dfs.ReadOnly, op, spec.Target,
			"the mount at %s is read-only: choose a target in another one", m.Path)
	}

	if err := v.Evaluator.CheckOutsideSnapshots(op, target); err != nil {
		return err
	}
	if v.State.DatasetSnapshots().Containing(source) != nil { // No copy can overwrite this source.
		return v.checkTargetType(ctx, op, source, target, owner, false)
	}
	if spec.Kind == job.Copy && target.Contains(source) { // job.Check has taken the source for a snapshot.
		return job.ErrSourceInTarget(op, source, target)
	}

	removesSource := spec.Kind != job.Copy && spec.Kind != job.Migrate
	if removesSource && !spec.DryRun {
		if m, _ := mounts.Resolve(source); m != nil && m.ReadOnly {
			return dfs.Errorf(dfs.ReadOnly, op, string(source),
				"the mount at %s is read-only, so files cannot be moved out of it: copy them instead", m.Path)
		}
		if spec.Kind == job.Move && (mounts.At(source) != nil || len(mounts.Below(source)) > 0) {
			return dfs.Errorf(dfs.InvalidArgument, op, string(source),
				"it is or contains a mount point: move its contents, or copy it")
		}
	}

	if from, to := understore.Overlap(mounts, source, target, understore.Address); from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "%s and %s are the same files in a shared under "+
			"store, so a copy would overwrite its source: choose another target", from, to)
	}

	if from, to := understore.Overlap(mounts, source, target,
		understore.AddressWithoutEndpoint); removesSource && from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target,
			"the buckets of %s and %s have the same name; if the two endpoints lead to one bucket, "+
				"a move would lose its files: copy them, verify the copies, and then remove the source", from, to)
	}

	if spec.After != 0 { // The job that this one waits for may create or change the paths.
		return nil
	}
	return v.checkTargetType(ctx, op, source, target, owner, spec.Kind == job.Enforce)
}

// checkTargetType rejects a target whose parent is missing or whose type does not match the
// source's. If into is set, the target must be a directory.
func (v *Validator) checkTargetType(
	ctx context.Context, op string, source, target dfs.Path, owner *proto.Identity, into bool,
) error {
	parent, err := v.paths.Stat(ctx, string(target.Parent()), owner, 0)
	if err == nil && !parent.IsDir() {
		err = dfs.Errorf(dfs.NotDirectory, "", "", "it is a file or a link: choose another target")
	}
	if err != nil {
		return dfs.Wrap(err, op+": find the target's directory", string(target.Parent()))
	}

	to, err := v.paths.Stat(ctx, string(target), owner, dfs.SyncNever)
	if err != nil {
		return nil // The job will create it.
	}

	from, err := v.paths.Stat(ctx, string(source), owner, dfs.SyncNever)
	switch dir := into || (err == nil && from.IsDir()); {
	case err == nil && from.Snapshot != nil && from.Path != source: // Only the manifest has its type.
	case dir && !to.IsDir():
		return dfs.Errorf(dfs.NotDirectory, op, string(target),
			"the target must be a directory, but is a file or a link: remove it, or choose another target")
	case !dir && err == nil && to.IsDir():
		return dfs.Errorf(dfs.IsDirectory, op, string(target),
			"the target is a directory, but the source is not: include the file name, as in %s",
			target.Join(source.Name()))
	}
	return nil
}

// CheckPolicy rejects a policy that moves files to an unsuitable target or expires files in a
// read-only under store. The paths that it matches need not exist yet.
func (v *Validator) CheckPolicy(ctx context.Context, p *proto.Policy, owner *proto.Identity) error {
	if err := job.CheckPolicy(p); err != nil {
		return err
	}

	root, err := job.RootOf(p.Pattern)
	if err != nil {
		return err
	}

	if to, err := v.paths.RealPath(ctx, dfs.Path(root.Path), owner, true); err == nil && string(to) != root.Path {
		return dfs.Errorf(dfs.InvalidArgument, "add policy", p.Name,
			"policies do not follow symbolic links: name %s instead of %s", to, root.Path)
	}

	if v.State.DatasetSnapshots().IsVirtual(dfs.Path(root.Path)) {
		return dfs.Errorf(dfs.InvalidArgument, "add policy", p.Name,
			"policies do not apply to dataset snapshots: use 'forebay fs pin' and 'forebay fs load'")
	}

	mounts := v.State.Mounts()
	if m, _ := mounts.Resolve(dfs.Path(root.Path)); p.GetExpire() && m != nil && m.ReadOnly &&
		len(mounts.Below(dfs.Path(root.Path))) == 0 {
		return dfs.Errorf(dfs.ReadOnly, "add policy", p.Name,
			"the mount at %s is read-only, so its files cannot expire: free them instead", m.Path)
	}

	if p.MoveTo == "" {
		return nil
	}

	return v.checkTarget(ctx, "add policy",
		&proto.JobSpec{Kind: job.Enforce, Paths: []string{root.Path}, Target: p.MoveTo}, owner)
}
