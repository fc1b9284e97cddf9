package executor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// archive moves a file's content below root, usually a cheaper store, and leaves a symbolic link
// (the stub) at its path. It copies the file, checks that the source is unchanged, creates the stub
// under a hidden name, and atomically replaces the file with it. The replacement is conditional on
// the file's version, so readers always find the file and no write is lost.
//
// A crash can leave the copy and the hidden stub behind. The next policy run reuses both.
func archive(t *attempt, ctx context.Context, s *dfs.FileStatus, root dfs.Path) (outcome, error) {
	dir, err := t.archiveDirectory(ctx, root, s.Path.Parent(), true)
	if err != nil {
		return outcome{}, err
	}

	target, done, err := t.copyAside(ctx, dir, s)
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
		// A concurrent attempt has already archived the file, and this attempt has overwritten the
		// xattr that ties the archived content to its symbolic link. Restore the xattr.
		return done, t.tieToStub(ctx, s, now, target)
	}
	return done, unlessStale(err)
}

// leaveStub replaces the file s with a symbolic link (the stub) to its archived content at target.
func (t *attempt) leaveStub(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	// The temporary name includes the file's version, so a link left over from an older version is
	// never reused.
	link := s.Path.Parent().Join(fmt.Sprintf(".forebay-link-%d-%d", s.ID, s.Version))
	err := t.prepareStub(ctx, s, link, target)
	if err == nil {
		err = t.c.Rename(ctx, string(link), string(s.Path), client.WithIfVersion(s.File()))
	}
	if err != nil {
		// The next policy run creates the link again.
		_ = t.c.Remove(ctx, string(link), client.RemoveOptions{FileOnly: true})
	}
	return err
}

// copyAside copies s into dir and returns the path of the copy. If an unrelated file is already
// there, such as an earlier log that was archived under the same name, the copy gets a unique name
// next to it. Before any data is written, the copy gets an xattr with the source's inode, by
// which later attempts recognize it.
func (t *attempt) copyAside(ctx context.Context, dir counterpart, s *dfs.FileStatus) (dfs.Path, outcome, error) {
	target := dir.target.Path.Join(s.Path.Name())
	have, err := t.earlierCopy(ctx, s, target)
	if dfs.IsKind(err, dfs.Conflict) {
		target = uniqueName(target, s.ID)
		have, err = t.earlierCopy(ctx, s, target)
	}
	if err != nil {
		return target, outcome{}, err
	}
	if have != nil && have.CopyOf(s) { // The attributes may have changed since.
		return target, outcome{}, t.copyAttributes(ctx, s, new(*have))
	}

	var how []client.CreateOption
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
	if err := t.setXattr(ctx, w.Status(), dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, 0)); err != nil {
		return target, outcome{}, w.CloseWithError(err)
	}

	done, err := t.fillCopy(ctx, dir, s, w, t.copyThrough)
	return target, done, err
}

// earlierCopy returns the copy of s that an earlier attempt made at p, or nil if p does not exist.
// It returns Conflict if p is an unrelated file.
//
// A copy is normally recognized by an xattr. If a response was lost, however, the under store can
// hold the copy while the namespace no longer has the copy's xattrs. Such a copy is recognized by
// its content and modification time.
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
	if !own && !have.IsDir() && !have.Completed {
		// An attempt may have died before it could mark its copy, which then ends with its session.
		return nil, dfs.Errorf(dfs.Incomplete, "archive", string(s.Path), "%s is still being written: try again", p)
	}

	timely := have.ModTime.Equal(s.ModTime) || have.ModTime.Unix() >= time.Unix(0, t.job.Created).Unix()
	if len(have.Xattr) == 0 && have.Type == dfs.TypeFile && have.Persist == dfs.Persisted && timely {
		own, err = t.sameBytes(ctx, s, p)
	}

	if err == nil && !own {
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "another file is at %s: rename it", p)
	}
	return have, err
}

// uniqueName returns target with a suffix like ".~17~", in the style of cp's numbered backups.
func uniqueName(target dfs.Path, id dfs.InodeID) dfs.Path {
	name := target.Name()
	suffix := fmt.Sprintf(".~%d~", id)
	return target.Parent().Join(strings.ToValidUTF8(name[:min(len(name), dfs.MaxNameBytes-len(suffix))], "") + suffix)
}

// prepareStub creates a symbolic link (the stub) at the path link that points to the archived
// content at target. It records the link's inode in an xattr of the content.
func (t *attempt) prepareStub(ctx context.Context, s *dfs.FileStatus, link, target dfs.Path) error {
	if err := t.c.Symlink(ctx, string(target), string(link), client.WithWriteType(dfs.WriteMustCache)); err != nil &&
		!dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	made, err := t.c.Stat(ctx, string(link))
	if err == nil && made.Symlink() != string(target) {
		// The link is left over from an earlier run, when the policy had a different target.
		err = dfs.Errorf(dfs.Conflict, "archive", string(s.Path), "%s points elsewhere and will be recreated", link)
	}
	if err == nil {
		err = t.copyOwner(ctx, s, new(*made))
	}
	if err == nil {
		err = t.setXattr(ctx, made, dfs.MovedXattr, nil)
	}

	if mark := s.Xattr[dfs.ArchivedXattr]; mark != nil && err == nil {
		// The file s is being archived a second time: an older symbolic link already points to it.
		// The new link will replace s, so the new link needs the xattr that ties s to the older
		// link.
		err = t.setXattr(ctx, made, dfs.ArchivedXattr, mark)
	}

	if err != nil {
		return err
	}
	return t.tieToStub(ctx, s, made, target)
}

// tieToStub records the stub of s in the copy at target, unless another file has taken its place.
func (t *attempt) tieToStub(ctx context.Context, s, stub *dfs.FileStatus, target dfs.Path) error {
	content, err := t.c.Stat(ctx, string(target), client.WithoutSync())
	if err != nil {
		return err
	}
	if file, _ := content.ArchivedFor(); file != s.ID {
		return t.errChanged(target)
	}
	return t.setXattr(ctx, content, dfs.ArchivedXattr, dfs.ArchiveMark(s.ID, stub.ID))
}

// dropArchived removes the archived content of a symbolic link that has just been removed, unless
// the content has changed. A failure is only reported as a warning, because with the link gone a
// retry could not find the content.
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

// remove removes an entry. If the entry was an archived file's symbolic link, remove also removes
// the archived content.
func (t *attempt) remove(
	ctx context.Context, s *dfs.FileStatus, chain []*dfs.FileStatus, how client.RemoveOptions,
) error {
	err := t.c.Remove(ctx, string(s.Path), how)
	if err == nil {
		t.dropArchived(ctx, s, chain)
	}
	return err
}

// checkNotInSource returns an error if link, an archived file in the job's target, has its content
// inside the job's source. Replacing or removing link would remove that content from the source.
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
	if file, _ := s.ArchivedFor(); file == 0 || s.IsDir() {
		return nil
	}
	return dfs.Errorf(dfs.AlreadyExists, op, string(s.Path),
		"it holds the content of an archived file: remove it with `forebay fs rm` if it is no longer needed")
}

// unlessStale returns nil if err means that the file changed concurrently, and err otherwise. The
// next policy run evaluates such a file again.
func unlessStale(err error) error {
	if dfs.IsKind(err, dfs.Stale) {
		return nil
	}
	return err
}
