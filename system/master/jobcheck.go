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

// This file is what the leader looks at before it takes a job or a policy.

// check looks at a job's paths as its owner sees them, before anything is done, and tells what the walk for it goes over.
// A path that exists is taken as it is, whatever signs it has; only one that does not is read as a pattern. Paths are compared with their under
// store, so that a job may name what was put there a moment ago. Nothing is held afterwards: what goes before the walk comes is the job's to meet.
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
	if err := j.checkTarget(ctx, op, spec, owner); err != nil || spec.DryRun || spec.After != 0 { // the job before it may make room
		return roots, err
	}
	if !j.mayWrite(owner, dfs.MustPath(spec.Target)) { // nothing is written for him; his tasks tell which files are refused
		return roots, nil
	}
	if err := j.probe(ctx, dfs.MustPath(spec.Target)); dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.NoSpace) && !spec.Delete { // which may make room
		return nil, dfs.Errorf(dfs.KindOf(err), op, spec.Target, "its under store takes no file, so nothing was begun: %s", dfs.DetailOf(err))
	}
	return roots, nil // what else failed may pass, and tasks are tried again
}

// rootOf is the walk for one of a job's paths. Behind another job it need not be there yet: that one may make it.
func (j *jobs) rootOf(ctx context.Context, spec *proto.JobSpec, text string, owner *proto.Identity) (*proto.JobRoot, error) {
	interval := time.Duration(0)
	if spec.Kind == job.Consistency { // a look at the store would mend what is to be found
		interval = metasync.Never
	}
	root := &proto.JobRoot{Path: cleaned(text)}
	_, err := j.status(ctx, text, owner, interval)
	if dfs.IsKind(err, dfs.NotFound) && job.IsPattern(text) && spec.Target == "" { // no name has these signs by accident
		if root, err = job.RootOf(text); err == nil {
			_, err = j.status(ctx, root.Path, owner, interval)
		}
	}
	if dfs.IsKind(err, dfs.NotFound) && spec.After != 0 {
		return root, nil
	}
	return root, err
}

// mayWrite tells whether who may write to p, or to the nearest directory above it that is known.
func (j *jobs) mayWrite(who *proto.Identity, p dfs.Path) bool {
	n, above, _, err := j.l.m.machine.Peek(p)
	r := namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: j.l.m.cfg.Superuser}
	return err == nil && namespace.Demand(&r, cmp.Or(n, above), namespace.RightWrite, "probe", p) == nil
}

// Bounds of a probe. It is larger than what file systems keep in an inode.
const (
	probeBytes   = 64 << 10
	probeTimeout = 2 * time.Second
)

// probe writes an object that no listing shows to the store of a path, and removes it: object stores tell that they are full in no other way.
// That there is room for it does not say that there is for a whole job, whose size nobody knows before its walk.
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
	tidying, done := j.l.m.h.WithTimeout(j.l.ctx, probeTimeout) // also when the time is up, or the caller gone
	defer done()
	return cmp.Or(err, removeLeft(tidying, at.store, name))
}

// checkTarget refuses a target that could not be written, and a move out of a mount that keeps everything.
// It also refuses two paths that are the same files by way of two mounts.
func (j *jobs) checkTarget(ctx context.Context, op string, spec *proto.JobSpec, owner *proto.Identity) error {
	target, source := dfs.MustPath(spec.Target), dfs.MustPath(spec.Paths[0])
	mounts := j.l.m.machine.Mounts()
	m, _ := mounts.Resolve(target)
	if m == nil {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "it lies in no mount, so nothing would keep the copies: mount an under store first")
	}
	if m.ReadOnly && !spec.DryRun {
		return dfs.Errorf(dfs.ReadOnly, op, spec.Target, "the mount at %s is read-only: choose a target in another one", m.Path)
	}
	if spec.Kind != job.Copy && !spec.DryRun {
		if m, _ := mounts.Resolve(source); m != nil && m.ReadOnly {
			return dfs.Errorf(dfs.ReadOnly, op, string(source), "the mount at %s is read-only, so nothing can leave it: copy instead", m.Path)
		}
		if spec.Kind == job.Move && (mounts.At(source) != nil || len(mounts.Below(source)) > 0) {
			return dfs.Errorf(dfs.InvalidArgument, op, string(source), "a mount begins at it or below it, and would stay: move what lies in it, or copy")
		}
	}
	if from, to := shared(mounts, source, target, exactly); from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "%s and %s have the same files, since their mounts share an under store: a copy would replace its own source; choose another target", from, to)
	}
	if from, to := shared(mounts, source, target, byName); spec.Kind != job.Copy && from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "the buckets of %s and %s have one name: were they one bucket, reached by two endpoints, "+
			"its files would be lost; copy them, look at the copies, and remove the source yourself", from, to)
	}
	if spec.After != 0 { // the job before it may change all that follows
		return nil
	}
	return j.checkPlace(ctx, op, source, target, owner, spec.Kind == job.Enforce)
}

// checkPlace refuses a target without a directory, and one that is a file where the source is a directory, or the other way round. With into the target
// is a directory for files of any source.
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
		return nil // it is to be made; what else is wrong the tasks meet
	}
	from, err := j.status(ctx, string(source), owner, metasync.Never)
	switch dir := into || err == nil && from.IsDir(); {
	case dir && !to.IsDir():
		return dfs.Errorf(dfs.NotDirectory, op, string(target), "a file or a link is where a directory has to be: remove it, or choose another target")
	case !dir && err == nil && to.IsDir():
		return dfs.Errorf(dfs.IsDirectory, op, string(target), "it is a directory, and the source is none: name the file, as in %s", target.Join(source.Name()))
	}
	return nil
}

// checkPolicy refuses a rule that moves files to where nothing keeps them, or removes them from where nothing can go. What it is about need not be there yet.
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
		return dfs.Errorf(dfs.ReadOnly, "add policy", p.Name, "the mount at %s is read-only, so nothing can expire there: have the files freed instead", m.Path)
	}
	if p.MoveTo == "" {
		return nil
	}
	return j.checkTarget(ctx, "add policy", &proto.JobSpec{Kind: job.Enforce, Paths: []string{root.Path}, Target: p.MoveTo}, owner)
}

// shared finds a place in the tree at a that a place in the tree at b shares files with, although their paths differ: a store can be mounted
// more than once, and also a directory of one that is mounted already. "": there is none.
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

// exactly is where a mount's store lies.
func exactly(m *mounttable.Mount) string { return drivers.Location(m.URI, m.Options) }

// byName is exactly without the endpoint, of which one server may have several.
func byName(m *mounttable.Mount) string { return drivers.Location(m.URI, nil) }

// places yields where a tree lies in under stores: its own root, and that of each mount below it.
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
