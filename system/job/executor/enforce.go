package executor

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// enforce applies the policies to one file. For replicas it only sets the file's minimum
// replication; the master then creates them. If a file must be unpinned or persisted before it can
// be freed, the next policy run frees it. For an archived file, all actions except expiry apply to
// the archived content.
func enforce(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	name := s
	chain, err := jobclient.For(t.c).Archived(ctx, s, t.statOptions()...)
	if err != nil {
		return outcome{}, err
	}
	if len(chain) > 0 {
		s = chain[len(chain)-1]
	}

	want := job.Decide(t.policies, job.PolicyStatus(name, chain), t.h.Now())
	if want.GetExpire() {
		err := t.remove(ctx, name, chain, client.RemoveOptions{FileOnly: true, Only: name.File()})
		if dfs.IsKind(err, dfs.Stale) { // The file has changed, so the next run evaluates it again.
			return outcome{unchanged: true}, nil
		}
		return outcome{}, err
	}

	if len(chain) > 0 && !s.Moved() {
		if err := t.restrictRenamed(ctx, name, s); err != nil {
			return outcome{}, err
		}
	}

	done := outcome{unchanged: true}
	set := client.Attributes{Only: s.ID}
	if want.Pin != nil && *want.Pin != s.Pinned {
		set.Pinned = want.Pin
	}

	if least := job.CapReplicas(want.GetReplicas(), s.ReplicationMax); want.Replicas != nil &&
		least != s.ReplicationMin {
		set.ReplicationMin = &least
	}

	if set.Pinned != nil || set.ReplicationMin != nil {
		if err := t.c.SetAttr(ctx, string(s.Path), set); err != nil {
			return outcome{}, err
		}
		done.unchanged = false
	}

	if want.GetPersist() && s.Persist == dfs.NotPersisted && s.Completed {
		return persist(t, ctx, s)
	}

	if want.MoveTo != "" && movable(name) {
		needed, err := t.snapshotNeeds(ctx, s)
		if err != nil {
			return outcome{}, err
		}
		if !needed {
			return archive(t, ctx, s, dfs.MustPath(want.MoveTo))
		}
	}

	if want.GetFree() && s.Persist == dfs.Persisted && !s.Pinned {
		if cached, err := t.mayBeCached(ctx, s); err != nil || !cached {
			return done, err
		}
		_, err = t.c.Free(ctx, string(s.Path), client.FreeOptions{})
		return outcome{}, err
	}
	return done, nil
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

// movable reports whether s can be archived, that is, moved to another under store and replaced by
// a symbolic link.
func movable(s *dfs.FileStatus) bool {
	return s.Completed && s.Symlink() == "" && s.Special() == ""
}
