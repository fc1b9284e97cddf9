package executor

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// copyOne copies a file or makes a directory, unless a former copy of the same content is there. A job that verifies believes neither
// the mark of a former copy nor the store that has just taken a new one.
// A former copy that differs from its source is made anew, whatever its mark says. A new one that differs is an error:
// something on the way to the target's disk has changed bytes, or has changed the copy since.
func copyOne(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	done, err := t.copyChanged(ctx, s, false)
	if err != nil || !t.job.Spec.Verify || s.IsDir() || s.Symlink() != "" || t.job.Spec.DryRun && !done.unchanged {
		return done, err
	}
	same, err := t.sameBytes(ctx, s)
	if err == nil && !same && done.unchanged {
		if done, err = t.copyChanged(ctx, s, true); err == nil && !t.job.Spec.DryRun {
			same, err = t.sameBytes(ctx, s)
		}
	}
	if err == nil && !same && !t.job.Spec.DryRun {
		err = dfs.Errorf(dfs.Corrupted, "verify", string(s.Path), "its copy %s was made anew and has other bytes: check the target's store", job.TargetOf(t.job.Spec, s.Path))
	}
	return done, err
}

// copyChanged copies what has no copy yet. anew says that there is one, which is not to be believed.
// A directory and a file never replace each other: a whole tree could be lost for one name that somebody has used twice.
func (t *try) copyChanged(ctx context.Context, s *dfs.FileStatus, anew bool) (outcome, error) {
	target := job.TargetOf(t.job.Spec, s.Path)
	var look []client.Option
	if t.job.Spec.Kind == job.Move { // its source goes: a copy counts only if the target's store has it now
		look = append(look, fresh)
	}
	have, err := t.c.Stat(ctx, target, look...)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return outcome{}, err
	}
	there := err == nil
	switch {
	case s.IsDir() && there && !have.IsDir():
		return outcome{}, dfs.Errorf(dfs.NotDirectory, "copy to", string(target), "a file is where a directory has to be: remove it, or choose another target")
	case !s.IsDir() && there && have.IsDir():
		return outcome{}, dfs.Errorf(dfs.IsDirectory, "copy to", string(target), "a directory is where a file has to be: remove it, or choose another target")
	case s.IsDir():
		return outcome{}, t.copyDirectory(ctx, s, target)
	case !s.Completed:
		return outcome{}, dfs.Errorf(dfs.Incomplete, "copy", string(s.Path), "it is still being written: run the job again when it is whole")
	case !anew && there && have.Length == s.Length && have.Completed && have.Symlink() == s.Symlink() && (s.Symlink() != "" || have.CopyOf(s)):
		return outcome{unchanged: true}, nil
	case t.job.Spec.DryRun:
		t.plan(t.job.Spec.Kind, s.Path)
		return outcome{bytes: s.Length}, nil
	case s.Symlink() != "":
		return outcome{}, t.copyLink(ctx, s, target, there)
	}
	return t.copyContent(ctx, s, target)
}

// ownerWrites is the mode that lets a directory's owner make entries in it.
const ownerWrites = 0o300

// copyDirectory makes a directory, which may be there already since a file in it was faster. Its owner may write to it, whatever the
// source's mode, unless it is the superuser's job.
func (t *try) copyDirectory(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	if t.job.Spec.DryRun {
		return nil
	}
	if t.job.Owner.GetUser() != "root" && s.Mode&ownerWrites != ownerWrites { // nothing could be copied into it
		open := *s
		open.Mode |= ownerWrites
		s = &open
	}
	if err := t.c.Mkdir(ctx, target, client.WithParents(), client.WithMode(s.PlainMode())); err != nil {
		return err
	}
	made, err := t.c.Stat(ctx, target)
	if err != nil {
		return err
	}
	return t.alike(ctx, s, made)
}

// alike gives a copy what its source has besides content. What a file was told about its place in the cache goes with a move, and
// stays with the source of a copy.
func (t *try) alike(ctx context.Context, s, made *dfs.FileStatus) error {
	given, err := t.giveAway(ctx, s, made)
	if err != nil {
		return err
	}
	if err := t.listsAlike(ctx, s, made); err != nil {
		return err
	}
	set := client.Attributes{}
	if s.Mode != made.Mode || given { // a change of owner takes set-id bits away
		set.Mode = &s.Mode
	}
	if t.job.Spec.Kind != job.Copy && !s.IsDir() {
		if s.Pinned {
			set.Pinned = &s.Pinned
		}
		if s.TTL > 0 {
			set.TTL, set.TTLAction = &s.TTL, &s.TTLAction
		}
		if s.ReplicationMin > 0 || s.ReplicationMax > 0 {
			set.ReplicationMin, set.ReplicationMax = &s.ReplicationMin, &s.ReplicationMax
		}
	}
	if set != (client.Attributes{}) {
		if err := t.c.SetAttr(ctx, made.Path, set); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
		if name == dfs.CopiedXattr || name == dfs.ACLXattr || name == dfs.DefaultACLXattr || bytes.Equal(made.Xattr[name], s.Xattr[name]) {
			continue
		}
		if err := t.c.SetXattr(ctx, made.Path, name, s.Xattr[name], client.XattrAny); err != nil {
			return err
		}
	}
	return nil
}

// listsAlike gives a copy its source's access control lists. They come before the mode, whose mask would be the group's rights without them.
// Where the source has none the copy keeps its own, or those that it has inherited, as with rsync.
func (t *try) listsAlike(ctx context.Context, s, made *dfs.FileStatus) error {
	for _, name := range []string{dfs.ACLXattr, dfs.DefaultACLXattr} {
		a := dfs.ACLIn(s.Xattr, name)
		if name == dfs.ACLXattr {
			a = a.WithMode(s.Mode) // which copyDirectory may have widened
		}
		if a == nil || a.String() == string(made.Xattr[name]) {
			continue
		}
		if err := t.c.SetXattr(ctx, made.Path, name, []byte(a.String()), client.XattrAny); err != nil {
			return err
		}
	}
	return nil
}

// giveAway makes a copy belong to whom the source belongs. Only the superuser can; what others copy is theirs. An owner whom the
// target's store does not know is no reason to leave a file behind: it is told.
// given says that the owner was changed, which takes set-id bits away from the copy.
func (t *try) giveAway(ctx context.Context, s, made *dfs.FileStatus) (given bool, err error) {
	if s.Owner == made.Owner && s.Group == made.Group {
		return false, nil
	}
	err = t.c.SetAttr(ctx, made.Path, client.Attributes{Owner: &s.Owner, Group: &s.Group})
	switch dfs.KindOf(err) {
	case dfs.PermissionDenied:
		return false, nil
	case dfs.InvalidArgument, dfs.UnsupportedFeature:
		t.warn(fmt.Sprintf("%s does not belong to %s:%s as its source does: %v", made.Path, s.Owner, s.Group, err))
		return false, nil
	}
	return err == nil, err
}

// copyLink makes a link anew; a link replaces nothing by itself.
func (t *try) copyLink(ctx context.Context, s *dfs.FileStatus, target dfs.Path, there bool) error {
	if there {
		if err := t.c.Remove(ctx, target, client.RemoveOptions{FileOnly: true}); err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}
	err := t.c.Symlink(ctx, s.Symlink(), target)
	if _, moved := s.Xattr[dfs.MovedXattr]; moved && err == nil {
		err = t.c.SetXattr(ctx, target, dfs.MovedXattr, nil, client.XattrAny)
	}
	return err
}

// copyContent copies a file into the target's under store, with its mode and time. It appears when it is whole. The mark comes
// last: without it the file is copied again.
// Reading leaves the workers' caches as they are: a tree that is copied once must not push out of them what is read
// every day. An error drops the new file as a whole, and leaves the former copy as it was.
func (t *try) copyContent(ctx context.Context, s *dfs.FileStatus, target dfs.Path) (outcome, error) {
	if err := t.budget.take(ctx, 0, 2*requestsFor(s.Length)+1); err != nil { // it is read, written and named
		return outcome{}, err
	}
	f, err := t.c.OpenStatus(ctx, s, client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		return outcome{}, err
	}
	defer func() { _ = f.Close() }() // only read from
	w, err := t.c.Create(ctx, target, client.WithOverwrite(), client.WithParents(), client.WithMode(s.PlainMode()), client.WithModTime(s.ModTime),
		client.WithWriteType(dfs.WriteThrough))
	if err != nil {
		return outcome{}, err
	}
	n, err := f.WriteTo(t.budget.writer(ctx, w))
	if err == nil && (n != s.Length || f.Status().File() != s.File()) {
		err = dfs.Errorf(dfs.Stale, "copy", string(s.Path), "it changed while it was being copied")
	}
	if err = w.CloseWithError(err); err != nil {
		return outcome{bytes: n}, err
	}
	if err := t.alike(ctx, s, w.Status()); err != nil {
		return outcome{bytes: n}, err
	}
	return outcome{bytes: n}, t.c.SetXattr(ctx, target, dfs.CopiedXattr, []byte(dfs.CopyMark(s, w.Status().Version)), client.XattrAny)
}

// moveOne moves a file. Within one mount it is renamed. Across two, the source goes once its copy is in the target's under store,
// and only if it is still what was copied.
// Whatever the moment at which an executor dies, the next try goes on from there: a copy without a mark is made again;
// one with a mark is believed, and the source goes; a file that has gone is not met any more, and the scheduler counts
// it as done.
func moveOne(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	target := job.TargetOf(t.job.Spec, s.Path)
	// Directories are made at the target, and leave the source in the job's last step (removeEmpty).
	if !s.IsDir() && !t.job.Spec.DryRun {
		err := t.budget.take(ctx, 0, 1)
		if err == nil {
			err = t.c.Rename(ctx, s.Path, target)
		}
		if dfs.IsKind(err, dfs.NotFound) { // perhaps its new directory is not there yet
			if err = t.c.Mkdir(ctx, target.Parent(), client.WithParents()); err == nil {
				err = t.c.Rename(ctx, s.Path, target)
			}
		}
		if !dfs.IsKind(err, dfs.CrossMount) {
			return outcome{}, err
		}
	}
	done, err := copyOne(t, ctx, s)
	if err != nil || s.IsDir() || t.job.Spec.DryRun {
		return done, err
	}
	have, err := t.c.Stat(ctx, target)
	if err != nil {
		return done, err
	}
	if have.Persist != dfs.Persisted && s.Symlink() == "" {
		return done, dfs.Errorf(dfs.Unavailable, "move", string(s.Path), "its copy %s is not in the under store yet", target)
	}
	if done.unchanged && s.Symlink() == "" { // a former copy has not what only goes with a move
		if err := t.alike(ctx, s, have); err != nil {
			return done, err
		}
	}
	if err = t.isOriginal(ctx, s, target); err == nil {
		err = t.c.Remove(ctx, s.Path, client.RemoveOptions{FileOnly: true, Only: s.File()})
	}
	if dfs.IsKind(err, dfs.NotFound) {
		err = nil
	}
	done.unchanged = false
	return done, err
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
