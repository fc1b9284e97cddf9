package jobcmd

import (
	"context"
	"slices"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// runUsable is like Run, but the master refuses a whole job for one path. So it then adds the
// errors of such paths to failed, and runs the job for the others.
func (v *Verb) runUsable(ctx context.Context, c *client.Client, paths []string, failed *console.Failures) error {
	j, refusal := v.Submit(ctx, c, paths...)
	if refusal == nil {
		return v.Follow(ctx, c, j)
	}
	if len(paths) == 1 || !mayConcernPath(refusal) {
		return refusal
	}

	var usable []string
	for _, text := range paths {
		if err := v.checkPath(ctx, c, text); err == nil {
			usable = append(usable, text)
		} else if mayConcernPath(err) {
			failed.Add(v.con, err)
		} else {
			return err
		}
	}

	switch len(usable) {
	case 0:
		return nil
	case len(paths):
		return dfs.Errorf(dfs.KindOf(refusal), v.Spec.Kind, "",
			"none of the %d paths from %q on was processed: %v", len(paths), paths[0], refusal)
	}
	return v.Run(ctx, c, usable...)
}

func mayConcernPath(err error) bool {
	kinds := []dfs.Kind{dfs.NotFound, dfs.NotDirectory, dfs.NameTooLong, dfs.InvalidArgument, dfs.PermissionDenied}
	return slices.Contains(kinds, dfs.KindOf(err))
}

// checkPath returns why a job cannot start at a path or a pattern.
func (v *Verb) checkPath(ctx context.Context, c *client.Client, text string) error {
	_, err := c.Resolve(ctx, text, client.WithoutSync())
	if dfs.IsKind(err, dfs.NotFound) { // The under store may have it by now.
		_, err = c.Resolve(ctx, text, client.WithSyncInterval(0))
	}

	if dfs.IsKind(err, dfs.NotFound) && job.IsPattern(text) {
		root, invalid := job.RootOf(text)
		if invalid != nil {
			return invalid
		}
		_, err = c.Resolve(ctx, root.Path, client.WithSyncInterval(0))
	}

	if dfs.IsKind(err, dfs.NotFound) && v.Spec.After != 0 { // The earlier job may create it.
		return nil
	}
	return err
}
