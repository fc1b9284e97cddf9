package executor

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// moveOne moves a file. Within one mount it is renamed. Across two, the source goes once its copy is in the target's under store,
// and only if it is still what was copied.
// Whatever the moment at which an executor dies, the next try goes on from there: a copy without a mark is made again;
// one with a mark is believed, and the source goes; a file that has gone is not met any more, and the scheduler counts
// it as done.
func moveOne(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if s.IsDir() || t.job.Spec.DryRun { // directories are made at the target, and leave the source in the job's last step (removeEmpty)
		return copyOne(t, ctx, s)
	}
	target := job.TargetOf(t.job.Spec, s.Path)
	if err := t.mayLeave(ctx, s, target); err != nil {
		return outcome{}, err
	}
	if err := t.rename(ctx, s, target); !dfs.IsKind(err, dfs.CrossMount) {
		return outcome{}, err
	}
	from, err := t.c.Content(ctx, s)
	if err != nil {
		return outcome{}, err
	}
	done, err := t.copyVerified(ctx, s.Path, from)
	if err != nil {
		return done, err
	}
	copied, err := t.arrived(ctx, from, target, done.unchanged)
	if err != nil {
		return done, err
	}
	if err = t.isOriginal(ctx, from, target); err == nil {
		err = t.removeMoved(ctx, s, from, copied, target)
	}
	if dfs.IsKind(err, dfs.NotFound) {
		err = nil
	}
	done.unchanged = false
	return done, err
}

// mayLeave lets what a policy has moved go to one place alone: back to its link (INV-6).
func (t *try) mayLeave(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	kept := spare("move", s)
	if kept == nil {
		return nil
	}
	link, err := t.c.Stat(ctx, target)
	if _, own := s.ArchivedFor(); dfs.IsKind(err, dfs.NotFound) || err == nil && (link.ID != own || link.Links > 1) {
		return kept
	}
	return err
}

// rename moves a file within its mount, over what may be replaced. CrossMount: it has to be copied.
func (t *try) rename(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	source := s.Path
	if err := t.budget.take(ctx, 0, 1); err != nil {
		return err
	}
	err := t.c.RenameNoReplace(ctx, source, target)
	if dfs.IsKind(err, dfs.NotFound) { // perhaps its new directory is not there yet
		if err = t.c.Mkdir(ctx, target.Parent(), client.WithParents()); err == nil {
			err = t.c.RenameNoReplace(ctx, source, target)
		}
	}
	if !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}
	have, err := t.c.Stat(ctx, target)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if err == nil && (s.Symlink() != "" || have.Moved() || spare("move to", have) != nil) { // copying knows what to do with those
		return dfs.Errorf(dfs.CrossMount, "move to", string(target), "a link or its content is concerned")
	}
	return t.c.Rename(ctx, source, target)
}

// arrived is the copy of s, once the target's store has it. A former copy has not what only goes with a move.
func (t *try) arrived(ctx context.Context, s *dfs.FileStatus, target dfs.Path, former bool) (*dfs.FileStatus, error) {
	have, err := t.c.Stat(ctx, target)
	if err == nil {
		have, err = t.c.Content(ctx, have)
	}
	switch {
	case err != nil || s.Symlink() != "":
	case have.Persist != dfs.Persisted:
		err = dfs.Errorf(dfs.Unavailable, "move", string(s.Path), "its copy %s is not in the under store yet", target)
	case former && have.Path == target: // what a link leads to is not this job's to give away
		err = t.alike(ctx, s, have)
	}
	return have, err
}

// removeMoved removes a source whose content was copied. Where a policy has moved that, it goes with the link; unless the target is that content.
func (t *try) removeMoved(ctx context.Context, s, content, copied *dfs.FileStatus, target dfs.Path) error {
	way, err := t.c.Archived(ctx, s)
	if err != nil {
		return err
	}
	if n := len(way); n > 0 && !way[n-1].Moved() && way[n-1].File() != content.File() {
		return dfs.Errorf(dfs.Stale, "move", string(s.Path), "it changed while it was copied")
	}
	how := client.RemoveOptions{FileOnly: true, Only: s.File()}
	if copied.ID != content.ID {
		return t.remove(ctx, s, way, how)
	}
	if left, err := t.c.Unlink(ctx, s.Path, how); err != nil || left != nil || len(way) == 0 {
		return err
	}
	return t.unmark(ctx, target)
}

// isOriginal asks the source's store whether a file is still what was copied. Two mounts can lead to one file by ways that nobody knows of,
// such as a link on a disk: then the copy has replaced its own source.
func (t *try) isOriginal(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	now, err := t.c.Stat(ctx, s.Path, fresh)
	if err != nil || now.File() == s.File() && now.Fingerprint == s.Fingerprint {
		return err
	}
	if made, err := t.c.Stat(ctx, target, fresh); err == nil && made.Fingerprint == now.Fingerprint {
		return dfs.Errorf(dfs.InvalidArgument, "move", string(s.Path), "it and %s are one file, which stays: choose a target in another store", target)
	}
	return dfs.Errorf(dfs.Stale, "move", string(s.Path), "it changed while it was copied")
}

// removeEmpty ends a move: the source's directories go, from below, once nothing is in them. What came in meanwhile stays, and is
// told.
// Files are never removed here. A directory that still has one ends the step with NotEmpty, and those above it stay too.
func (t *try) removeEmpty(ctx context.Context, dir dfs.Path) error {
	s, err := t.c.Stat(ctx, dir)
	if dfs.IsKind(err, dfs.NotFound) || err == nil && !s.IsDir() {
		return nil
	}
	if err != nil {
		return err
	}
	for s, err := range t.c.List(ctx, dir) {
		if err != nil {
			return err
		}
		if s.IsDir() {
			if err := t.removeEmpty(ctx, s.Path); err != nil {
				return err
			}
		}
	}
	err = t.c.Remove(ctx, dir, client.RemoveOptions{DirectoryOnly: true})
	switch {
	case dfs.IsKind(err, dfs.NotEmpty):
		return dfs.Errorf(dfs.NotEmpty, "move", string(dir), "something came into it while the job ran: run it again to move that too")
	case dfs.IsKind(err, dfs.NotFound):
		return nil
	}
	return err
}
