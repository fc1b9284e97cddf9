package executor

import (
	"context"
	"slices"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// enforce applies the policies to one file. For replicas it only sets the file's minimum
// replication; the master then creates them. If a file must be persisted before it can be freed or
// moved, the next policy run does that.
func enforce(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	want := job.Decide(t.policies, s, t.h.Now())
	if want.GetExpire() {
		return unlessStale(outcome{}, t.removeVersion(ctx, s))
	}

	done := outcome{unchanged: true}
	pinned := s.OwnPin() || want.GetPin()
	replicas := max(s.OwnReplicationMin(), job.CapReplicas(want.GetReplicas(), s.ReplicationMax))
	if pinned != s.Pinned || replicas != s.ReplicationMin {
		var err error
		s, err = jobclient.For(t.c).SetPolicySettings(ctx, s, want.GetPin(), want.GetReplicas())
		if err != nil {
			return outcome{}, err
		}
		done.unchanged = false
	}

	if want.GetPersist() && s.Persist == dfs.NotPersisted && s.Completed {
		return persist(t, ctx, s)
	}

	if want.MoveTo != "" && movable(s) {
		needed, err := t.snapshotNeeds(ctx, s)
		if err != nil {
			return outcome{}, err
		}
		if !needed {
			return unlessStale(moveOne(t.moverTo(want.MoveTo), ctx, s))
		}
	}

	if want.GetFree() && s.Persist == dfs.Persisted && !s.Pinned {
		if cached, err := t.mayBeCached(ctx, s); err != nil || !cached {
			return done, err
		}
		_, err := t.c.Free(ctx, string(s.Path), client.FreeOptions{})
		return outcome{}, err
	}
	return done, nil
}

// unlessStale returns its arguments, unless err means that the file has changed. The next policy
// run evaluates such a file again.
func unlessStale(done outcome, err error) (outcome, error) {
	if dfs.IsKind(err, dfs.Stale) {
		return outcome{unchanged: true}, nil
	}
	return done, err
}

// mayBeCached reports whether a worker has a block of s, or did not answer. It locates the blocks,
// because FileStatus.CachedBytes can miss copies from before workers were added.
func (t *attempt) mayBeCached(ctx context.Context, s *dfs.FileStatus) (bool, error) {
	holders, err := jobclient.For(t.c).Holders(ctx, s)
	if dfs.IsKind(err, dfs.Unavailable) {
		return true, nil
	}
	return len(holders) > 0, err
}

// movable reports whether a policy can move s.
func movable(s *dfs.FileStatus) bool { return s.Completed && s.Type == dfs.TypeFile }

// moverTo returns the attempt with which a policy run moves files below target. It acts as a move
// job from the root to target, except that it replaces no other file and gives no directory to
// another user. A policy runs unattended, and the same path can match again years later.
func (t *attempt) moverTo(target string) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.movers == nil {
		t.movers = map[string]*attempt{}
	}

	if t.movers[target] == nil {
		move := gproto.CloneOf(t.job)
		move.Spec = &proto.JobSpec{Kind: job.Move, Paths: []string{string(dfs.Root)}, Target: target, NoReplace: true}
		t.movers[target] = &attempt{
			h: t.h, c: t.c, superuser: t.superuser, job: move, task: t.task, limiter: t.limiter, policyRun: t,
			writers: t.writers,
		}
	}
	return t.movers[target]
}

// dropOutdatedCopy removes the copy that a policy has just made of s, if s has been overwritten
// since. That copy would keep the policy from moving the new content.
func (t *attempt) dropOutdatedCopy(ctx context.Context, s, copied *dfs.FileStatus) {
	// If the path has another inode, a concurrent attempt may have moved s to this copy.
	now, err := t.c.Stat(ctx, string(s.Path), noSync())
	if err == nil && now.ID == s.ID && now.Version != s.Version {
		// After a failure, the next run reports the copy.
		_ = t.removeVersion(ctx, copied)
	}
}

// unneededTrees returns the function with which a policy run skips directories below root, or nil
// if the task must visit all files.
func (t *attempt) unneededTrees(ctx context.Context, root *proto.JobRoot) func(dfs.Path) (bool, error) {
	since := t.job.Spec.Since
	if t.job.Spec.Kind != job.Enforce || (since == 0 && !root.Unmatched) {
		return nil
	}

	return func(dir dfs.Path) (bool, error) {
		u, err := admin.For(t.c).KnownUsage(ctx, dir)
		switch {
		case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
			return true, nil
		case err != nil:
			return false, err
		case root.Unmatched && (u.PolicySettings == 0 || t.matchesPattern(dir)):
			return true, nil
		}
		return since != 0 && !job.MayNeedEnforcing(t.policies, u, time.Unix(0, since), t.h.Now()), nil
	}
}

// selects reports whether the entry s, which the walk of root has met, is part of the job.
func (t *attempt) selects(root *proto.JobRoot, s *dfs.FileStatus) bool {
	return !root.Unmatched || ((s.PinnedByPolicy || s.PolicyReplicas > 0) && !t.matchesPattern(s.Path))
}

// matchesPattern reports whether a policy run reaches p through the pattern of a policy.
func (t *attempt) matchesPattern(p dfs.Path) bool {
	return slices.ContainsFunc(t.job.Roots, func(r *proto.JobRoot) bool { return !r.Unmatched && job.Includes(r, p) })
}
