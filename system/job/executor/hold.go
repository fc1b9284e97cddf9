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
// next round.
func hold(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	want := job.Decide(t.policies, s, t.h.Now())
	if want.GetExpire() {
		err := t.c.Remove(ctx, s.Path, client.RemoveOptions{FileOnly: true, Only: s.File()})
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
	// A file that removes itself some day would leave its link behind.
	if want.MoveTo != "" && s.Completed && s.Symlink() == "" && s.Special() == "" && (s.TTL == 0 || s.TTLAction == dfs.TTLFree) {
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
