package master

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/metasync"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// CheckJob validates a job as its owner and returns the roots of its walk. A path is treated as a
// pattern only if it does not exist literally. Paths are synced first, so a job can name what was
// just added to the under store.
func (j *jobs) check(ctx context.Context, spec *proto.JobSpec, owner *proto.Identity) ([]*proto.JobRoot, error) {
	if err := job.Check(spec); err != nil {
		return nil, err
	}
	op := "submit " + spec.Kind + " job"
	var roots []*proto.JobRoot
	for _, text := range spec.Paths {
		root, err := j.rootOf(ctx, spec, text, owner)
		if err != nil {
			return nil, dfs.Wrap(err, op, text)
		}
		roots = append(roots, root)
	}
	if roots = job.Distinct(roots); spec.Target == "" {
		return roots, nil
	}
	if err := j.checkTarget(ctx, op, spec, owner); err != nil || spec.DryRun || spec.After != 0 {
		// The preceding job may free space.
		return roots, err
	}
	if !j.mayWrite(owner, dfs.MustPath(spec.Target)) { // The tasks will report the permission errors.
		return roots, nil
	}
	if err := j.probe(ctx, dfs.MustPath(spec.Target)); dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.NoSpace) && !spec.Delete {
		// Deleting may free space.
		return nil, dfs.Errorf(dfs.KindOf(err), op, spec.Target, "its under store rejects writes, so the job was not started: %s", dfs.DetailOf(err))
	}
	return roots, nil // Other errors may be temporary, and tasks are retried.
}

// rootOf returns the root of the walk for one of a job's paths. The path need not exist yet if the
// job waits for another job.
func (j *jobs) rootOf(ctx context.Context, spec *proto.JobSpec, text string, owner *proto.Identity) (*proto.JobRoot, error) {
	interval := time.Duration(0)
	if spec.Kind == job.Consistency { // A sync would repair the differences that the job looks for.
		interval = metasync.Never
	}
	root := &proto.JobRoot{Path: cleaned(text)}
	_, err := j.status(ctx, text, owner, interval)
	if dfs.IsKind(err, dfs.NotFound) && job.IsPattern(text) && spec.Target == "" {
		if root, err = job.RootOf(text); err == nil {
			_, err = j.status(ctx, root.Path, owner, interval)
		}
	}
	if dfs.IsKind(err, dfs.NotFound) && spec.After != 0 {
		return root, nil
	}
	return root, err
}

// mayWrite reports whether who may write to p or, if p is unknown, to its deepest known ancestor.
func (j *jobs) mayWrite(who *proto.Identity, p dfs.Path) bool {
	n, above, _, err := j.l.m.machine.Peek(p)
	r := namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: j.l.m.cfg.Superuser}
	return err == nil && namespace.CheckAccess(&r, cmp.Or(n, above), namespace.PermWrite, "probe", p) == nil
}

// A write probe is larger than the data that file systems can store inside an inode.
const (
	probeBytes   = 64 << 10
	probeTimeout = 2 * time.Second
)

// probe writes and removes a hidden object in the under store of target. That is the only way to
// detect a full object store. Success does not guarantee space for the whole job.
func (j *jobs) probe(ctx context.Context, target dfs.Path) error {
	ctx, cancel := j.l.m.h.WithTimeout(ctx, probeTimeout)
	defer cancel()
	at, err := j.l.placeOf(ctx, target)
	if err != nil || at.store == nil {
		return err
	}
	name := ufs.Staged(fmt.Sprintf("probe-%x", j.l.m.h.Rand().Uint64()))
	w, name, err := ufs.CreateStaged(ctx, at.store, name, ufs.Join(at.rel, name), ufs.CreateOptions{Mode: 0o600})
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(make([]byte, probeBytes)); err != nil {
		return err
	}
	_, err = w.Commit(ctx)
	tidying, done := j.l.m.h.WithTimeout(j.l.ctx, probeTimeout) // Clean up even if ctx has ended.
	defer done()
	return cmp.Or(err, removeLeft(tidying, at.store, name))
}

// checkTarget rejects an unwritable target, a move out of a read-only under store, and a source and
// target that are the same files seen through two under-store mounts.
func (j *jobs) checkTarget(ctx context.Context, op string, spec *proto.JobSpec, owner *proto.Identity) error {
	target, source := dfs.MustPath(spec.Target), dfs.MustPath(spec.Paths[0])
	mounts := j.l.m.machine.Mounts()
	m, _ := mounts.Resolve(target)
	if m == nil {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "no under store is mounted there to hold the copies: mount one first")
	}
	if m.ReadOnly && !spec.DryRun {
		return dfs.Errorf(dfs.ReadOnly, op, spec.Target, "the mount at %s is read-only: choose a target in another one", m.Path)
	}
	if spec.Kind != job.Copy && !spec.DryRun {
		if m, _ := mounts.Resolve(source); m != nil && m.ReadOnly {
			return dfs.Errorf(dfs.ReadOnly, op, string(source), "the mount at %s is read-only, so files cannot be moved out of it: copy them instead", m.Path)
		}
		if spec.Kind == job.Move && (mounts.At(source) != nil || len(mounts.Below(source)) > 0) {
			return dfs.Errorf(dfs.InvalidArgument, op, string(source), "it is or contains a mount point: move its contents, or copy it")
		}
	}
	if from, to := shared(mounts, source, target, exactly); from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "%s and %s are the same files in a shared under store, so a copy would overwrite its source: choose another target", from, to)
	}
	if from, to := shared(mounts, source, target, byName); spec.Kind != job.Copy && from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "the buckets of %s and %s have the same name; if the two endpoints lead to one bucket, "+
			"a move would lose its files: copy them, verify the copies, and then remove the source", from, to)
	}
	if spec.After != 0 { // The preceding job may change the paths.
		return nil
	}
	return j.checkPlace(ctx, op, source, target, owner, spec.Kind == job.Enforce)
}

// checkTargetType rejects a target whose parent is missing or whose type does not match the
// source's. If into is set, the target must be a directory.
func (j *jobs) checkPlace(ctx context.Context, op string, source, target dfs.Path, owner *proto.Identity, into bool) error {
	parent, err := j.status(ctx, string(target.Parent()), owner, 0)
	if err == nil && !parent.IsDir() {
		err = dfs.Errorf(dfs.NotDirectory, "", "", "it is a file or a link: choose another target")
	}
	if err != nil {
		return dfs.Wrap(err, op+": find the target's directory", string(target.Parent()))
	}
	to, err := j.status(ctx, string(target), owner, metasync.Never)
	if err != nil {
		return nil // The job will create it.
	}
	from, err := j.status(ctx, string(source), owner, metasync.Never)
	switch dir := into || err == nil && from.IsDir(); {
	case dir && !to.IsDir():
		return dfs.Errorf(dfs.NotDirectory, op, string(target), "the target must be a directory, but is a file or a link: remove it, or choose another target")
	case !dir && err == nil && to.IsDir():
		return dfs.Errorf(dfs.IsDirectory, op, string(target), "the target is a directory, but the source is not: include the file name, as in %s", target.Join(source.Name()))
	}
	return nil
}

// CheckPolicy rejects a policy that moves files to an unsuitable target or expires files in a
// read-only under store. The paths that it matches need not exist yet.
func (j *jobs) checkPolicy(ctx context.Context, p *proto.Policy, owner *proto.Identity) error {
	if err := job.CheckPolicy(p); err != nil {
		return err
	}
	root, err := job.RootOf(p.Pattern)
	if err != nil {
		return err
	}
	mounts := j.l.m.machine.Mounts()
	if m, _ := mounts.Resolve(dfs.Path(root.Path)); p.GetExpire() && m != nil && m.ReadOnly && len(mounts.Below(dfs.Path(root.Path))) == 0 {
		return dfs.Errorf(dfs.ReadOnly, "add policy", p.Name, "the mount at %s is read-only, so its files cannot expire: free them instead", m.Path)
	}
	if p.MoveTo == "" {
		return nil
	}
	return j.checkTarget(ctx, "add policy", &proto.JobSpec{Kind: job.Enforce, Paths: []string{root.Path}, Target: p.MoveTo}, owner)
}

// Overlap returns a path in the tree at a and one in the tree at b that share files in an under
// store, or two empty paths. Trees can overlap because a store, or a directory in it, can be
// mounted more than once. where is Address or AddressWithoutEndpoint.
func shared(mounts *mounttable.Table, a, b dfs.Path, where func(*mounttable.Mount) string) (inA, inB dfs.Path) {
	for at, from := range places(mounts, a, where) {
		for other, to := range places(mounts, b, where) {
			if from == to || strings.HasPrefix(from, to+"/") || strings.HasPrefix(to, from+"/") {
				return at, other
			}
		}
	}
	return "", ""
}

// Address returns the canonical location of a mount's under store.
func exactly(m *mounttable.Mount) string { return drivers.Location(m.URI, m.Options) }

// AddressWithoutEndpoint is Address without the endpoint, because one server can have several.
func byName(m *mounttable.Mount) string { return drivers.Location(m.URI, nil) }

// treeAddresses yields the under-store address of p and of each mount point below it.
func places(mounts *mounttable.Table, p dfs.Path, where func(*mounttable.Mount) string) iter.Seq2[dfs.Path, string] {
	return func(yield func(dfs.Path, string) bool) {
		if m, rel := mounts.Resolve(p); m != nil && !yield(p, strings.TrimSuffix(where(m)+"/"+rel, "/")) {
			return
		}
		for _, m := range mounts.Below(p) {
			if !yield(m.Path, where(m)) {
				return
			}
		}
	}
}

// status asks for a path as any client does, so that its under store is looked at, if that was longer ago than interval, and its owner's rights hold.
func (j *jobs) status(ctx context.Context, path string, who *proto.Identity, interval time.Duration) (*dfs.FileStatus, error) {
	answer := j.l.m.execute(ctx, &proto.OperationBatch{Identity: who, Operations: []*proto.Operation{
		{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: path, SyncOverride: true, SyncInterval: int64(interval)}}},
	}})
	if err := errorOf(answer); err != nil {
		return nil, err
	}
	return rpc.StatusFromProto(answer.Results[0].Status), nil
}
