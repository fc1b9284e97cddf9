package executor

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// copyOne copies a file or makes a directory, unless a former copy of the same content is there. Of a file that a policy has moved the content is copied.
func copyOne(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	from, err := t.c.Content(ctx, s)
	if err != nil {
		return outcome{}, err
	}
	return t.copyVerified(ctx, s.Path, from)
}

// copyVerified is copyOne of the file at name, whose content is s. A job that verifies believes neither the mark of a former copy nor the store that
// has just taken a new one.
// A former copy that differs from its source is made anew, whatever its mark says. A new one that differs is an error:
// something on the way to the target's disk has changed bytes, or has changed the copy since.
func (t *try) copyVerified(ctx context.Context, name dfs.Path, s *dfs.FileStatus) (outcome, error) {
	target := job.TargetOf(t.job.Spec, name)
	done, err := t.copyChanged(ctx, name, s, false)
	if err != nil || !t.job.Spec.Verify || s.IsDir() || s.Symlink() != "" || t.job.Spec.DryRun && !done.unchanged {
		return done, err
	}
	same, err := t.sameBytes(ctx, s, target)
	if err == nil && !same && done.unchanged {
		if done, err = t.copyChanged(ctx, name, s, true); err == nil && !t.job.Spec.DryRun {
			same, err = t.sameBytes(ctx, s, target)
		}
	}
	if err == nil && !same && !t.job.Spec.DryRun {
		err = dfs.Errorf(dfs.Corrupted, "verify", string(name), "its copy %s was made anew and has other bytes: check the target's store", target)
	}
	return done, err
}

// copyChanged copies what has no copy yet. anew says that there is one, which is not to be believed.
// A directory and a file never replace each other: a whole tree could be lost for one name that somebody has used twice.
func (t *try) copyChanged(ctx context.Context, name dfs.Path, s *dfs.FileStatus, anew bool) (outcome, error) {
	target := job.TargetOf(t.job.Spec, name)
	var look []client.Option         // the listing has compared the target's directory with its store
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
		return outcome{}, dfs.Errorf(dfs.Incomplete, "copy", string(name), "it is still being written: run the job again when it is whole")
	}
	if there {
		if same, err := t.isCopy(ctx, name, s, have, look); same && !anew || err != nil {
			return outcome{unchanged: true}, err
		}
		if err := spare("copy to", have); err != nil {
			return outcome{}, err
		}
	}
	switch {
	case t.job.Spec.DryRun:
		t.plan(t.job.Spec.Kind, name)
		return outcome{bytes: s.Length}, nil
	case s.Symlink() != "":
		return outcome{}, t.copyLink(ctx, s, target, there)
	case there && have.Symlink() != "":
		return t.copyOverLink(ctx, name, s, have)
	}
	return t.copyContent(ctx, s, target)
}

// isCopy tells whether have will do as the copy of the file at name, whose content is s. A copy that a policy has moved since has lost its mark, and
// is known by length and time, as rsync knows files; before a source goes, by its bytes. But who copies moved content to its own link wants it back.
func (t *try) isCopy(ctx context.Context, name dfs.Path, s, have *dfs.FileStatus, look []client.Option) (bool, error) {
	if !have.Moved() {
		return have.ID == s.ID && name != s.Path || have.Completed && have.Symlink() == s.Symlink() && (s.Symlink() != "" || have.CopyOf(s)), nil
	}
	content, err := t.c.Content(ctx, have, look...)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return false, nil
	case err != nil:
		return false, err
	case content.ID == s.ID || s.Symlink() != "" || !content.Completed || content.Length != s.Length || !content.ModTime.Equal(s.ModTime):
		return false, nil
	case t.job.Spec.Kind == job.Move:
		return t.sameBytes(ctx, s, have.Path)
	}
	return true, nil
}

// copyOverLink makes the copy beside a link, which cannot be written to, and puts it in its place in one step. What was kept for the link goes with
// it, up to the source, which is a file like any other from then on.
func (t *try) copyOverLink(ctx context.Context, name dfs.Path, s, link *dfs.FileStatus) (outcome, error) {
	way, err := t.c.Archived(ctx, link)
	if link.Links > 1 { // its other names need all of it
		way = nil
	}
	source := slices.IndexFunc(way, func(kept *dfs.FileStatus) bool { return kept.Path == name || kept.ID == s.ID })
	if source >= 0 {
		way, name = way[:source], way[source].Path
	}
	if err = cmp.Or(err, t.inSource(link, way)); err != nil {
		return outcome{}, err
	}
	part := link.Path.Parent().Join(fmt.Sprintf(".forebay-copy-%d", link.ID))
	done, err := t.copyContent(ctx, s, part)
	if err == nil {
		err = t.c.Replace(ctx, part, link.Path, link.File())
	}
	if err != nil {
		_ = t.c.Remove(ctx, part, client.RemoveOptions{FileOnly: true}) // the next try writes over what is left
		return done, err
	}
	if t.dropArchived(ctx, link, way); source >= 0 {
		return done, t.unmark(ctx, name)
	}
	return done, nil
}

// unmark says that content is kept for no link any more.
func (t *try) unmark(ctx context.Context, p dfs.Path) error {
	return t.insist(ctx, func() error { return t.c.RemoveXattr(ctx, p, dfs.ArchivedXattr) })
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
	mode, err := t.modeOfCopy(ctx, s, made)
	if err != nil {
		return err
	}
	if mode != made.Mode || given { // a change of owner takes set-id bits away
		set.Mode = &mode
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
		if name == dfs.CopiedXattr || name == dfs.ArchivedXattr || name == dfs.MovedXattr || name == dfs.ACLXattr || name == dfs.DefaultACLXattr || bytes.Equal(made.Xattr[name], s.Xattr[name]) {
			continue
		}
		if err := t.c.SetXattr(ctx, made.Path, name, s.Xattr[name], client.XattrAny); err != nil {
			return err
		}
	}
	return nil
}

// modeOfCopy returns the mode of s, without the set-ID bits unless the copy has the same owner and
// group. They would grant the rights of the job's user to whatever the source's owner wrote.
func (t *try) modeOfCopy(ctx context.Context, s, made *dfs.FileStatus) (uint32, error) {
	if s.IsDir() || s.Mode&dfs.ModeSetID == 0 {
		return s.Mode, nil
	}
	now, err := t.c.Stat(ctx, made.Path)
	if err != nil || now.Owner != s.Owner || now.Group != s.Group {
		return s.Mode &^ dfs.ModeSetID, err
	}
	return s.Mode, nil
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

// copyLink makes a link anew; a link replaces nothing by itself. One that leads to its own target would take the place of what it stands for.
func (t *try) copyLink(ctx context.Context, s *dfs.FileStatus, target dfs.Path, there bool) error {
	if there {
		if to := s.Symlink(); path.Clean(to) == string(target) || path.Join(string(s.Path.Parent()), to) == string(target) {
			return dfs.Errorf(dfs.InvalidArgument, "copy", string(s.Path), "it is a link to %s, which it would replace: remove the link, or choose another target", target)
		}
		if err := t.c.Remove(ctx, target, client.RemoveOptions{FileOnly: true}); err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}
	// The link's directory is copied concurrently and may not exist yet.
	if err := t.c.Symlink(ctx, s.Symlink(), target, client.WithParents(), client.WithWriteType(dfs.WriteThrough)); err != nil {
		return err
	}
	made, err := t.c.Stat(ctx, target)
	if err != nil {
		return err
	}
	if s.Persist == dfs.Persisted && made.Persist != dfs.Persisted {
		t.warn(string(target) + " is a symbolic link, which its under store cannot hold: it exists only in Forebay's namespace")
	}
	_, err = t.giveAway(ctx, s, made)
	return err
}

// copyContent copies a file into the target's under store, with its mode and time. It appears when it is whole. The mark comes
// last: without it the file is copied again.
// Reading leaves the workers' caches as they are: a tree that is copied once must not push out of them what is read
// every day. An error drops the new file as a whole, and leaves the former copy as it was.
func (t *try) copyContent(ctx context.Context, s *dfs.FileStatus, target dfs.Path) (outcome, error) {
	w, err := t.createCopy(ctx, s, target, client.WithOverwrite())
	if err != nil {
		return outcome{}, err
	}
	return t.fillCopy(ctx, s, w)
}

// createCopy is the first half of copyContent.
func (t *try) createCopy(ctx context.Context, s *dfs.FileStatus, target dfs.Path, how ...client.Option) (*client.Writer, error) {
	if err := t.budget.take(ctx, 0, 2*requestsFor(s.Length)+1); err != nil { // it is read, written and named
		return nil, err
	}
	return t.c.Create(ctx, target, append(how, client.WithParents(), client.WithMode(s.PlainMode()&^dfs.ModeSetID), client.WithModTime(s.ModTime), client.WithWriteType(dfs.WriteThrough))...)
}

// fillCopy is the second one. It closes w.
func (t *try) fillCopy(ctx context.Context, s *dfs.FileStatus, w *client.Writer) (outcome, error) {
	f, err := t.c.OpenStatus(ctx, s, client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		return outcome{}, w.CloseWithError(err)
	}
	defer func() { _ = f.Close() }() // only read from
	n, err := f.WriteTo(t.budget.writer(ctx, w))
	if err == nil && (n != s.Length || f.Status().File() != s.File()) {
		err = dfs.Errorf(dfs.Stale, "copy", string(s.Path), "it changed while it was being copied")
	}
	if err = w.CloseWithError(err); err != nil {
		return outcome{bytes: n}, err
	}
	made := w.Status()
	if err := t.alike(ctx, s, made); err != nil {
		return outcome{bytes: n}, err
	}
	return outcome{bytes: n}, t.c.SetXattr(ctx, made.Path, dfs.CopiedXattr, []byte(dfs.CopyMark(s, made.Version)), client.XattrAny)
}
