package executor

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// Impact counts the files that a change of the policies would remove or move.
type Impact struct {
	Removed, Moved FileCount
	Example        dfs.Path // one of the files, or "" if there are none
}

// FileCount is a number of files, and their total length.
type FileCount struct{ Files, Bytes int64 }

// PolicyImpact returns what a policy run at the time now would remove or move because the named
// policy was added, replaced or removed. before and after are the lists of policies around that
// change. A file counts if the new policy asks for its removal or move, or if the old policy has
// prevented that. PolicyImpact changes no file.
func PolicyImpact(
	ctx context.Context, c *client.Client, name string, before, after []*proto.Policy, now time.Time,
) (Impact, error) {
	var impact Impact
	if !slices.ContainsFunc(after, job.RemovesOrMoves) {
		return impact, nil
	}

	added, replaced := job.PolicyNamed(after, name), job.PolicyNamed(before, name)
	count := func(s *dfs.FileStatus) {
		want, wanted := job.Decide(after, s, now), job.Decide(before, s, now)
		asked := &proto.Policy{}
		if added != nil {
			asked = job.Decide([]*proto.Policy{added}, s, now)
		}

		var total *FileCount
		switch {
		case want.GetExpire():
			if wanted.GetExpire() && !asked.GetExpire() {
				return
			}
			total = &impact.Removed
		case want.MoveTo != "" && movable(s) && (want.MoveTo == asked.MoveTo || want.MoveTo != wanted.MoveTo):
			total = &impact.Moved
		default:
			return
		}

		total.Files++
		total.Bytes += s.Length
		if impact.Example == "" {
			impact.Example = s.Path
		}
	}

	var opts []client.StatOption
	if slices.ContainsFunc(slices.Concat(before, after), job.NeedsAccessTime) {
		opts = append(opts, client.WithAccess())
	}

	var walked *proto.JobRoot
	for _, p := range []*proto.Policy{added, replaced} {
		if p == nil || (p.Expire == nil && p.MoveTo == "") || p.Pattern == walked.GetPattern() {
			continue
		}
		root, err := job.RootOf(p.Pattern)
		if err != nil {
			return Impact{}, err
		}

		w := &walk{ctx: ctx, c: c, root: root, opts: opts, visit: func(s *dfs.FileStatus) error {
			if !s.IsDir() && (walked == nil || !job.Includes(walked, s.Path)) {
				count(s)
			}
			return nil
		}}

		w.skip = func(dir dfs.Path) (bool, error) { // A run syncs each matching tree first.
			if job.Includes(root, dir) && (dir.IsRoot() || !job.Includes(root, dir.Parent())) {
				return false, syncTree(ctx, c, dir)
			}
			return false, nil
		}

		if err := w.run(""); err != nil && !dfs.IsKind(err, dfs.NotFound) { // A policy's directory need not exist.
			return Impact{}, err
		}
		walked = root
	}
	return impact, nil
}

// syncTree syncs a tree with its under stores, except for those that are set never to sync. A tree
// that has vanished is no error.
func syncTree(ctx context.Context, c *client.Client, dir dfs.Path) error {
	var cursor []byte
	for {
		op := &proto.Load{Path: string(dir), Recursive: true, IfNeeded: true, Cursor: cursor}
		step, err := admin.For(c).LoadStep(ctx, op)
		switch {
		case dfs.IsKind(err, dfs.NotFound):
			return nil
		case err != nil || len(step.Cursor) == 0:
			return err
		}
		cursor = step.Cursor
	}
}
