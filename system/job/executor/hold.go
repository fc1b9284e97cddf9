package executor

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// hold makes a file what the policies want it to be. What it is already costs nothing. More copies are made by the master's own
// repair, which goes by the number that is set here.
// The status is that from before: a file that was only now unpinned, or is only now being persisted, is freed by the
// next round. A file that was moved is judged by its path and its content, and all but its removal is done to that content.
func hold(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	name := s
	way, err := t.c.Archived(ctx, s, t.look()...)
	if err != nil {
		return outcome{}, err
	}
	if len(way) > 0 {
		s = way[len(way)-1]
	}
	want := job.Decide(t.policies, job.Judged(name, way), t.h.Now())
	if want.GetExpire() {
		err := t.remove(ctx, name, way, client.RemoveOptions{FileOnly: true, Only: name.File()})
		if dfs.IsKind(err, dfs.Stale) { // it changed: the next round looks at it anew
			return outcome{unchanged: true}, nil
		}
		return outcome{}, err
	}
	done := outcome{unchanged: true}
	var set client.Attributes
	if want.Pin != nil && *want.Pin != s.Pinned {
		set.Pinned = want.Pin
	}
	if least := job.AtMost(want.GetReplicas(), s.ReplicationMax); want.Replicas != nil && least != s.ReplicationMin {
		set.ReplicationMin = &least
	}
	if set.Pinned != nil || set.ReplicationMin != nil {
		if err := t.c.SetAttr(ctx, s.Path, set); err != nil {
			return outcome{}, err
		}
		done.unchanged = false
	}
	if want.GetPersist() && s.Persist == dfs.NotPersisted && s.Completed {
		return persist(t, ctx, s)
	}
	if want.MoveTo != "" && movable(name) {
		return archive(t, ctx, s, job.MovedTo(want.MoveTo, s.Path))
	}
	if want.GetFree() && s.Persist == dfs.Persisted && !s.Pinned {
		if now, err := t.c.Stat(ctx, s.Path, client.WithLocations()); err != nil || now.CachedBytes == 0 {
			return done, err
		}
		_, err := t.c.Free(ctx, s.Path, false, false)
		return outcome{}, err
	}
	return done, nil
}

// movable leaves out a file that removes itself some day, which would leave its link behind, and one with several names, which its store would keep.
func movable(s *dfs.FileStatus) bool {
	return s.Completed && s.Symlink() == "" && s.Special() == "" && s.Links <= 1 && (s.TTL == 0 || s.TTLAction == dfs.TTLFree)
}
