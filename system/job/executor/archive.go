package executor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// archive moves a file's content to target, usually in a cheaper store, and leaves a symbolic link
// (the stub) at its path. It copies the file, checks that the source is unchanged, creates the stub
// under a hidden name, and atomically replaces the file with it. The replacement is conditional on
// the file's version, so readers always find the file and no write is lost.
//
// A crash can leave the copy and the hidden stub behind. The next policy run reuses both.
func archive(t *attempt, ctx context.Context, s *dfs.FileStatus, target dfs.Path) (outcome, error) {
	if err := t.copyParents(ctx, s.Path.Parent(), target.Parent()); err != nil {
		return outcome{}, err
	}
	target, done, err := t.copyAside(ctx, s, target)
	if err == nil {
		err = t.checkUnchanged(ctx, s, target)
	}
	if err == nil {
		err = t.leaveStub(ctx, s, target)
	}
	if err == nil {
		return done, nil
	}
	if now, gone := t.c.Stat(ctx, string(s.Path)); gone == nil && now.Moved() && now.Symlink() == string(target) {
		// A concurrent attempt won, and this one has overwritten its mark. Restore the mark.
		return done, t.c.SetXattr(ctx, string(target), dfs.ArchivedXattr,
			dfs.ArchiveMark(s.ID, now.ID), client.XattrAny)
	}
	return done, unlessStale(err)
}

// leaveStub replaces s with a stub that points to target.
func (t *attempt) leaveStub(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	// The name includes the version, so a leftover from an older version is never reused.
	link := s.Path.Parent().Join(fmt.Sprintf(".forebay-link-%d-%d", s.ID, s.Version))
	err := t.prepareStub(ctx, s, link, target)
	if err == nil {
		err = t.c.Rename(ctx, string(link), string(s.Path), client.WithIfVersion(s.File()))
	}
	if err != nil {
		_ = t.c.Remove(ctx, string(link), client.RemoveOptions{FileOnly: true}) // The next run creates it again.
	}
	return err
}

// copyAside copies s to target. If another file is there, such as the content of a rotated log, it
// uses a unique name next to target. The copy is marked with its source before any data is written.
func (t *attempt) copyAside(ctx context.Context, s *dfs.FileStatus, target dfs.Path) (dfs.Path, outcome, error) {
	have, err := t.earlierCopy(ctx, s, target)
	if dfs.IsKind(err, dfs.Conflict) {
		target = uniqueName(target, s.ID)
		have, err = t.earlierCopy(ctx, s, target)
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
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path),
			"%s was created concurrently; the next attempt chooses another name", target)
	}
	if err != nil {
		return target, outcome{}, err
	}
	if err := t.c.SetXattr(ctx, string(target), dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, 0),
		client.XattrAny); err != nil {
		return target, outcome{}, w.CloseWithError(err)
	}
	done, err := t.fillCopy(ctx, s, w)
	return target, done, err
}

// earlierCopy returns the copy of s that an earlier attempt made at p, or nil if p does not exist.
// It returns Conflict if p is another file.
//
// After a lost response, the store can hold a copy whose marks the namespace has dropped. Such a
// copy is recognized by its content and modification time.
func (t *attempt) earlierCopy(ctx context.Context, s *dfs.FileStatus, p dfs.Path) (*dfs.FileStatus, error) {
	have, err := t.c.Stat(ctx, string(p), fresh)
	if dfs.IsKind(err, dfs.NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	file, _ := have.ArchivedFor()
	own := file == s.ID
	timely := have.ModTime.Equal(s.ModTime) || have.ModTime.Unix() >= time.Unix(0, t.job.Created).Unix()
	if len(have.Xattr) == 0 && have.Type == dfs.TypeFile && have.Links <= 1 && have.Persist == dfs.Persisted && timely {
		own, err = t.sameBytes(ctx, s, p)
	}
	if err == nil && !own {
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "another file is at %s: rename it", p)
	}
	return have, err
}

// uniqueName returns target with a suffix like ".~17~", in the style of cp's numbered backups.
func uniqueName(target dfs.Path, id dfs.InodeID) dfs.Path {
	name, suffix := target.Name(), fmt.Sprintf(".~%d~", id)
	return target.Parent().Join(strings.ToValidUTF8(name[:min(len(name), dfs.MaxNameBytes-len(suffix))], "") + suffix)
}

// prepareStub creates the stub at link, and marks the content with the stub's inode.
func (t *attempt) prepareStub(ctx context.Context, s *dfs.FileStatus, link, target dfs.Path) error {
	if err := t.c.Symlink(ctx, string(target), string(link), client.WithWriteType(dfs.WriteMustCache)); err != nil &&
		!dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}
	made, err := t.c.Stat(ctx, string(link))
	if err == nil && made.Symlink() != string(target) {
		// It is left over from before the policy's target changed.
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "%s points elsewhere and will be recreated", link)
	}
	if err == nil {
		_, err = t.copyOwner(ctx, s, made)
	}
	if err == nil {
		err = t.c.SetXattr(ctx, string(link), dfs.MovedXattr, nil, client.XattrAny)
	}
	if mark := s.Xattr[dfs.ArchivedXattr]; mark != nil && err == nil {
		// S is itself the content of another stub, so the new stub inherits the mark.
		err = t.c.SetXattr(ctx, string(link), dfs.ArchivedXattr, mark, client.XattrAny)
	}
	if err != nil {
		return err
	}
	return t.c.SetXattr(ctx, string(target), dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, made.ID), client.XattrAny)
}

// dropArchived removes the unchanged content of a stub that has been removed. No later attempt can
// find that content, so a failure is reported as a warning.
func (t *attempt) dropArchived(ctx context.Context, link *dfs.FileStatus, chain []*dfs.FileStatus) {
	for _, s := range chain {
		err := t.withRetries(ctx, func() error {
			return t.c.Remove(ctx, string(s.Path), client.RemoveOptions{FileOnly: true, Only: s.File()})
		})
		if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			t.warn(fmt.Sprintf("%s was removed, but its archived content %s remains: %v", link.Path, s.Path, err))
			return
		}
	}
}

// remove removes an entry and, if it was the last link to a stub, the archived content.
func (t *attempt) remove(
	ctx context.Context, s *dfs.FileStatus, chain []*dfs.FileStatus, how client.RemoveOptions,
) error {
	left, err := fuseclient.For(t.c).Unlink(ctx, s.Path, how)
	if err == nil && left == nil { // Otherwise it has other hard links.
		t.dropArchived(ctx, s, chain)
	}
	return err
}

// checkNotInSource returns an error if a stub in the job's target points into the job's source,
// which must not be removed.
func (t *attempt) checkNotInSource(link *dfs.FileStatus, chain []*dfs.FileStatus) error {
	for _, kept := range chain {
		if dfs.MustPath(t.job.Spec.Paths[0]).Contains(kept.Path) {
			return dfs.Errorf(dfs.AlreadyExists, "replace", string(link.Path),
				"it is the stub of %s, which is in the source: restore that file with `forebay fs cp`", kept.Path)
		}
	}
	return nil
}

// checkNotArchived returns an error if s is the content of an archived file, which jobs must not
// replace or remove.
func checkNotArchived(op string, s *dfs.FileStatus) error {
	if file, _ := s.ArchivedFor(); file == 0 {
		return nil
	}
	return dfs.Errorf(dfs.AlreadyExists, op, string(s.Path),
		"it holds the content of an archived file: remove it with `forebay fs rm` if it is no longer needed")
}

// unlessStale ignores the error for a file that changed concurrently. The next policy run evaluates
// it again.
func unlessStale(err error) error {
	if dfs.IsKind(err, dfs.Stale) {
		return nil
	}
	return err
}

// copyParents creates the missing directories of target with the permissions of the corresponding
// source directories, so that archiving exposes no content. Existing directories are unchanged.
func (t *attempt) copyParents(ctx context.Context, source, target dfs.Path) error {
	if _, err := t.c.Stat(ctx, string(target)); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if source.IsRoot() {
		return t.c.Mkdir(ctx, string(target), client.WithParents())
	}
	if err := t.copyParents(ctx, source.Parent(), target.Parent()); err != nil {
		return err
	}
	s, err := t.c.Stat(ctx, string(source))
	if err != nil {
		return err
	}
	return t.copyDirectory(ctx, s, target)
}
