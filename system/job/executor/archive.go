package executor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// archive moves a file's content to another place, mostly in a slower and cheaper store, and leaves a symbolic link in its place, so that it is
// read at its path as before. The link takes the file's place in one step, and only if the file is still what was copied: no reader
// ever finds nothing there, and no writer's work is lost.
//
// A crash before that step leaves a copy, which the next round believes by its mark, and at worst a hidden link, which that round uses.
// The order is what makes that so: copy, then look whether the file is still what was copied, then the link beside it with the file's owner, and last the
// link in its place. Policies alone do it (hold), with the rights of the superuser, who alone sets them.
func archive(t *try, ctx context.Context, s *dfs.FileStatus, target dfs.Path) (outcome, error) {
	if err := t.directoriesAlike(ctx, s.Path.Parent(), target.Parent()); err != nil {
		return outcome{}, err
	}
	target, done, err := t.copyAside(ctx, s, target)
	if err == nil {
		err = t.isOriginal(ctx, s, target)
	}
	if err == nil {
		err = t.leaveLink(ctx, s, target)
	}
	if err == nil {
		return done, nil
	}
	if now, gone := t.c.Stat(ctx, s.Path); gone == nil && now.Moved() && now.Symlink() == string(target) { // another try was faster, and this one has undone its mark
		return done, t.c.SetXattr(ctx, target, dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, now.ID), client.XattrAny)
	}
	return done, unlessStale(err)
}

// leaveLink puts a link to target in the place of s.
func (t *try) leaveLink(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	// The name has the content's version: what is left of a try for an older one is never taken for this one's.
	link := s.Path.Parent().Join(fmt.Sprintf(".forebay-link-%d-%d", s.ID, s.Version))
	err := t.prepareLink(ctx, s, link, target)
	if err == nil {
		err = t.c.Replace(ctx, link, s.Path, s.File())
	}
	if err != nil {
		_ = t.c.Remove(ctx, link, client.RemoveOptions{FileOnly: true}) // the next round makes it anew
	}
	return err
}

// copyAside has a copy of s at target, or beside it if something else lies there (INV-6): a file that had this path before, whose link has
// another name by now, as when logs are rotated. The copy says whose it is before it has a byte.
func (t *try) copyAside(ctx context.Context, s *dfs.FileStatus, target dfs.Path) (dfs.Path, outcome, error) {
	have, err := t.begunFor(ctx, s, target)
	if dfs.IsKind(err, dfs.Conflict) {
		target = beside(target, s.ID)
		have, err = t.begunFor(ctx, s, target)
	}
	if err != nil || have != nil && have.CopyOf(s) {
		return target, outcome{}, err
	}
	var how []client.Option
	if have != nil {
		how = append(how, client.WithOverwrite())
	}
	w, err := t.createCopy(ctx, s, target, how...)
	if dfs.IsKind(err, dfs.AlreadyExists) {
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "somebody has just made %s: another name is chosen", target)
	}
	if err != nil {
		return target, outcome{}, err
	}
	if err := t.c.SetXattr(ctx, target, dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, 0), client.XattrAny); err != nil {
		return target, outcome{}, w.CloseWithError(err)
	}
	done, err := t.fillCopy(ctx, s, w)
	return target, done, err
}

// begunFor is what an earlier try for s has made at p; nil: nothing is there. Conflict: something else is.
// When a try's answer was lost the store has the copy, and the namespace has dropped the marks with the write: then it is known by its bytes, and by its
// time, which is the file's or, in stores that set their own, of this round.
func (t *try) begunFor(ctx context.Context, s *dfs.FileStatus, p dfs.Path) (*dfs.FileStatus, error) {
	have, err := t.c.Stat(ctx, p, fresh)
	if dfs.IsKind(err, dfs.NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	file, _ := have.ArchivedFor()
	own := file == s.ID
	timely := have.ModTime.Equal(s.ModTime) || have.ModTime.Unix() >= time.Unix(0, t.job.Created).Unix()
	if len(have.Xattr) == 0 && !have.IsDir() && have.Links <= 1 && have.Persist == dfs.Persisted && timely {
		own, err = t.sameBytes(ctx, s, p)
	}
	if err == nil && !own {
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "another file is at %s: rename it", p)
	}
	return have, err
}

// beside is a name for one file alone: "app.log.~17~", as cp and mv number their backups.
func beside(target dfs.Path, id dfs.InodeID) dfs.Path {
	name, suffix := target.Name(), fmt.Sprintf(".~%d~", id)
	return target.Parent().Join(strings.ToValidUTF8(name[:min(len(name), dfs.MaxNameBytes-len(suffix))], "") + suffix)
}

// prepareLink makes the link that is to take a file's place, and has the content name it.
func (t *try) prepareLink(ctx context.Context, s *dfs.FileStatus, link, target dfs.Path) error {
	if err := t.c.Symlink(ctx, string(target), link, client.WithWriteType(dfs.WriteMustCache)); err != nil && !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}
	made, err := t.c.Stat(ctx, link)
	if err == nil && made.Symlink() != string(target) { // left by a round before the policy got another target
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "%s leads elsewhere: it is made anew", link)
	}
	if err == nil {
		_, err = t.giveAway(ctx, s, made)
	}
	if err == nil {
		err = t.c.SetXattr(ctx, link, dfs.MovedXattr, nil, client.XattrAny)
	}
	if mark := s.Xattr[dfs.ArchivedXattr]; mark != nil && err == nil { // it is the content of another link, for which this one stands from now on
		err = t.c.SetXattr(ctx, link, dfs.ArchivedXattr, mark, client.XattrAny)
	}
	if err != nil {
		return err
	}
	return t.c.SetXattr(ctx, target, dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, made.ID), client.XattrAny)
}

// dropArchived removes what was kept for a link that is gone (client.Archived), as far as it is still what was seen. The link goes first, since it
// may be renamed at any moment. So no later try would come here again: what stays is told, and so costs room and nothing else.
func (t *try) dropArchived(ctx context.Context, link *dfs.FileStatus, way []*dfs.FileStatus) {
	for _, s := range way {
		err := t.insist(ctx, func() error { return t.c.Remove(ctx, s.Path, client.RemoveOptions{FileOnly: true, Only: s.File()}) })
		if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			t.warn(fmt.Sprintf("%s is gone, and its moved content %s stays: %v", link.Path, s.Path, err))
			return
		}
	}
}

// remove removes an entry, and what was kept for it.
func (t *try) remove(ctx context.Context, s *dfs.FileStatus, way []*dfs.FileStatus, how client.RemoveOptions) error {
	left, err := t.c.Unlink(ctx, s.Path, how)
	if err == nil && left == nil { // else it has other names
		t.dropArchived(ctx, s, way)
	}
	return err
}

// inSource refuses to drop what was kept for a link of a job's target where that is part of the job's source: its turn may be yet to come.
func (t *try) inSource(link *dfs.FileStatus, way []*dfs.FileStatus) error {
	for _, kept := range way {
		if dfs.MustPath(t.job.Spec.Paths[0]).Contains(kept.Path) {
			return dfs.Errorf(dfs.AlreadyExists, "replace", string(link.Path), "it stands for another file of the source, %s: bring that back by `forebay fs cp`", kept.Path)
		}
	}
	return nil
}

// spare refuses to replace or take away what a policy has moved to where it is (INV-6): a link somewhere leads to it, and it is the only copy.
func spare(op string, s *dfs.FileStatus) error {
	if file, _ := s.ArchivedFor(); file == 0 {
		return nil
	}
	return dfs.Errorf(dfs.AlreadyExists, op, string(s.Path), "a policy has moved a file's content here, and its link needs it: `forebay fs rm` removes it if nobody does")
}

// unlessStale passes over a file that has changed meanwhile: it is not that old any more, and the next round looks at it anew.
func unlessStale(err error) error {
	if dfs.IsKind(err, dfs.Stale) {
		return nil
	}
	return err
}

// directoriesAlike makes the directories of a target that are missing, with the rights of those that the file comes from: who may not go
// into them must not find its content elsewhere.
// It is called for each file, and mostly ends with its first question. Directories that exist keep their rights, whoever made them.
func (t *try) directoriesAlike(ctx context.Context, source, target dfs.Path) error {
	if _, err := t.c.Stat(ctx, target); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if source.IsRoot() {
		return t.c.Mkdir(ctx, target, client.WithParents())
	}
	if err := t.directoriesAlike(ctx, source.Parent(), target.Parent()); err != nil {
		return err
	}
	s, err := t.c.Stat(ctx, source)
	if err != nil {
		return err
	}
	return t.copyDirectory(ctx, s, target)
}
