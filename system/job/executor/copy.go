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
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// copyOne copies a file or creates a directory, unless the target is up to date. For an archived
// file it copies the content.
func copyOne(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	from, err := jobclient.For(t.c).Content(ctx, s)
	if err != nil {
		return outcome{}, err
	}
	return t.copyVerified(ctx, s.Path, from)
}

// copyVerified copies the file at name, whose content is s. With Verify set it compares checksums:
// an existing copy that differs is replaced, and a new copy that differs is an error.
func (t *attempt) copyVerified(ctx context.Context, name dfs.Path, s *dfs.FileStatus) (outcome, error) {
	target := job.TargetOf(t.job.Spec, name)
	done, err := t.copyChanged(ctx, name, s, false)
	if err != nil || !t.job.Spec.Verify || s.IsDir() || s.Symlink() != "" || (t.job.Spec.DryRun && !done.unchanged) {
		return done, err
	}

	same, err := t.sameBytes(ctx, s, target)
	if err == nil && !same && done.unchanged {
		done, err = t.copyChanged(ctx, name, s, true)
		if err == nil && !t.job.Spec.DryRun {
			same, err = t.sameBytes(ctx, s, target)
		}
	}

	if err == nil && !same && !t.job.Spec.DryRun {
		err = dfs.Errorf(dfs.Corrupted, "verify", string(name),
			"the new copy %s has different content: check the target's under store", target)
	}
	return done, err
}

// copyChanged copies s unless the target is already a copy of it, or always if force is set. It
// never replaces a directory with a file or the reverse.
func (t *attempt) copyChanged(ctx context.Context, name dfs.Path, s *dfs.FileStatus, force bool) (outcome, error) {
	target := job.TargetOf(t.job.Spec, name)
	// No sync is needed, because the job's listing task has already synced the destination
	// directory.
	var look []client.StatOption
	if t.job.Spec.Kind == job.Move {
		// A move removes the source, so sync the target's metadata to be sure that the under store
		// still has the copy.
		look = append(look, fresh)
	}

	have, err := t.c.Stat(ctx, string(target), look...)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return outcome{}, err
	}

	there := err == nil
	switch {
	case s.IsDir() && there && !have.IsDir():
		return outcome{}, dfs.Errorf(dfs.NotDirectory, "copy to", string(target),
			"the target is a file, not a directory: remove it, or choose another target")
	case !s.IsDir() && there && have.IsDir():
		return outcome{}, dfs.Errorf(dfs.IsDirectory, "copy to", string(target),
			"the target is a directory, not a file: remove it, or choose another target")
	case s.IsDir():
		return outcome{}, t.copyDirectory(ctx, s, target)
	case !s.Completed:
		return outcome{}, dfs.Errorf(dfs.Incomplete, "copy", string(name),
			"it is still being written: run the job again when it is complete")
	}

	if err := s.CheckCopyable(); err != nil {
		return outcome{}, err
	}

	if there {
		if same, err := t.isCopy(ctx, name, s, have, look); (same && !force) || err != nil {
			return outcome{unchanged: true}, err
		}
		if err := checkNotArchived("copy to", have); err != nil {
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

// isCopy reports whether have is an up-to-date copy of the file at name, whose content is s. A copy
// is normally recognized by an xattr. If the copy has since been archived, that xattr is gone, so
// isCopy compares length and modification time as rsync does, and for a move also the bytes. The
// symbolic link of an archived file does not count as a copy of its own content.
func (t *attempt) isCopy(
	ctx context.Context, name dfs.Path, s, have *dfs.FileStatus, look []client.StatOption,
) (bool, error) {
	if !have.Moved() {
		// An object that was written again with other properties can have the same fingerprint.
		current := have.CopyOf(s) && (s.ObjectStore == "" || !s.ModTime.After(have.ModTime))
		return (have.ID == s.ID && name != s.Path) ||
			(have.Completed && have.Symlink() == s.Symlink() && (s.Symlink() != "" || current)), nil
	}

	content, err := jobclient.For(t.c).Content(ctx, have, look...)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return false, nil
	case err != nil:
		return false, err
	case content.ID == s.ID || s.Symlink() != "" || !content.Completed || content.Length != s.Length ||
		!content.ModTime.Equal(s.ModTime):
		return false, nil
	case t.job.Spec.Kind == job.Move:
		return t.sameBytes(ctx, s, have.Path)
	}
	return true, nil
}

// copyOverLink copies s over a symbolic link, by writing the copy under a temporary name and
// renaming it. If the link stands for an archived file, copyOverLink then removes the archived
// content. The exception is archived content that is itself the source of the copy, which is kept
// and becomes an ordinary file.
func (t *attempt) copyOverLink(ctx context.Context, name dfs.Path, s, link *dfs.FileStatus) (outcome, error) {
	chain, err := jobclient.For(t.c).Archived(ctx, link)
	if link.Links > 1 { // The link has other hard links, which still need the archived content.
		chain = nil
	}

	source := slices.IndexFunc(chain, func(kept *dfs.FileStatus) bool { return kept.Path == name || kept.ID == s.ID })
	if source >= 0 {
		chain, name = chain[:source], chain[source].Path
	}

	if err = cmp.Or(err, t.checkNotInSource(link, chain)); err != nil {
		return outcome{}, err
	}

	part := link.Path.Parent().Join(fmt.Sprintf(".forebay-copy-%d", link.ID))
	done, err := t.copyContent(ctx, s, part)
	if err == nil {
		err = t.c.Rename(ctx, string(part), string(link.Path), client.WithIfVersion(link.File()))
	}

	if err != nil {
		// The next attempt overwrites any leftover.
		_ = t.c.Remove(ctx, string(part), client.RemoveOptions{FileOnly: true})
		return done, err
	}

	t.dropArchived(ctx, link, chain)
	if source >= 0 {
		return done, t.unmark(ctx, name)
	}
	return done, nil
}

// unmark removes the xattr that identifies p as archived content.
func (t *attempt) unmark(ctx context.Context, p dfs.Path) error {
	return t.withRetries(ctx, func() error { return t.c.RemoveXattr(ctx, string(p), dfs.ArchivedXattr) })
}

// ownerWrites are the mode bits that let the owner create entries in a directory.
const ownerWrites = 0o300

// copyDirectory creates or updates a directory. The copy is always writable by its owner. Even
// the superuser's jobs need that, because the servers may lack privileges in the under store.
func (t *attempt) copyDirectory(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	if t.job.Spec.DryRun {
		return nil
	}

	if s.Mode&ownerWrites != ownerWrites {
		// Add the owner's write and search bits, or nothing could be copied into the directory.
		open := *s
		open.Mode |= ownerWrites
		s = &open
	}

	if err := t.c.Mkdir(ctx, string(target), client.WithParents(), client.WithMode(s.PlainMode())); err != nil {
		return err
	}

	made, err := t.c.Stat(ctx, string(target))
	if err != nil {
		return err
	}
	return t.copyAttributes(ctx, s, made)
}

// copyAttributes copies the owner, ACLs, mode and extended attributes of s. Pinning, TTL and
// replication are copied only by moves.
func (t *attempt) copyAttributes(ctx context.Context, s, made *dfs.FileStatus) error {
	given, err := t.copyOwner(ctx, s, made)
	if err != nil {
		return err
	}

	if err := t.copyACLs(ctx, s, made); err != nil {
		return err
	}

	set := client.Attributes{}
	mode, err := t.modeOfCopy(ctx, s, made)
	if err != nil {
		return err
	}
	if mode != made.Mode || given { // Changing the owner clears the set-ID bits.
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
		if err := t.c.SetAttr(ctx, string(made.Path), set); err != nil {
			return err
		}
	}

	for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
		if name == dfs.CopiedXattr || name == dfs.ArchivedXattr || name == dfs.MovedXattr || name == dfs.ACLXattr ||
			name == dfs.DefaultACLXattr || (name == dfs.PropertiesXattr && !s.IsDir()) ||
			bytes.Equal(made.Xattr[name], s.Xattr[name]) {
			continue
		}
		if err := t.c.SetXattr(ctx, string(made.Path), name, s.Xattr[name], client.XattrAny); err != nil {
			return err
		}
	}
	return nil
}

// modeOfCopy returns the mode of s, without the set-ID bits unless the copy has the same owner and
// group. Otherwise a program written by the source's owner would run as the job's user.
func (t *attempt) modeOfCopy(ctx context.Context, s, made *dfs.FileStatus) (uint32, error) {
	if s.IsDir() || s.Mode&dfs.ModeSetID == 0 {
		return s.Mode, nil
	}
	now, err := t.c.Stat(ctx, string(made.Path))
	if err != nil || now.Owner != s.Owner || now.Group != s.Group {
		return s.Mode &^ dfs.ModeSetID, err
	}
	return s.Mode, nil
}

// copyACLs copies the ACLs of s. It must run before the mode is set: the group bits of the source's
// mode hold the ACL mask, and on a file without an ACL they would grant those permissions to the
// group. As with rsync, the copy keeps its own ACLs if the source has none.
func (t *attempt) copyACLs(ctx context.Context, s, made *dfs.FileStatus) error {
	for _, name := range []string{dfs.ACLXattr, dfs.DefaultACLXattr} {
		a := dfs.ACLIn(s.Xattr, name)
		if name == dfs.ACLXattr {
			a = a.WithMode(s.Mode) // copyDirectory may have widened the mode.
		}
		if a == nil || a.String() == string(made.Xattr[name]) {
			continue
		}
		if err := t.c.SetXattr(ctx, string(made.Path), name, []byte(a.String()), client.XattrAny); err != nil {
			return err
		}
	}
	return nil
}

// copyOwner gives the copy the source's owner and group, and reports whether it changed them. It
// does nothing without the privilege, and only warns if the target's store does not know the owner.
func (t *attempt) copyOwner(ctx context.Context, s, made *dfs.FileStatus) (given bool, err error) {
	if s.Owner == made.Owner && s.Group == made.Group {
		return false, nil
	}

	err = t.c.SetAttr(ctx, string(made.Path), client.Attributes{Owner: &s.Owner, Group: &s.Group})
	switch dfs.KindOf(err) {
	case dfs.PermissionDenied:
		return false, nil
	case dfs.InvalidArgument, dfs.UnsupportedFeature:
		t.warn(fmt.Sprintf("%s could not be given its source's owner %s:%s: %v", made.Path, s.Owner, s.Group, err))
		return false, nil
	}
	return err == nil, err
}

// copyLink recreates a symbolic link at target. It refuses to replace the file that the link points
// to.
func (t *attempt) copyLink(ctx context.Context, s *dfs.FileStatus, target dfs.Path, there bool) error {
	if there {
		if to := s.Symlink(); path.Clean(to) == string(target) ||
			path.Join(string(s.Path.Parent()), to) == string(target) {
			return dfs.Errorf(dfs.InvalidArgument, "copy", string(s.Path),
				"it is a link to %s, which it would replace: remove the link, or choose another target", target)
		}
		if err := t.c.Remove(ctx, string(target), client.RemoveOptions{FileOnly: true}); err != nil &&
			!dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}

	// The link's directory is copied concurrently and may not exist yet.
	if err := t.c.Symlink(ctx, s.Symlink(), string(target), client.WithParents(),
		client.WithWriteType(dfs.WriteThrough)); err != nil {
		return err
	}

	made, err := t.c.Stat(ctx, string(target))
	if err != nil {
		return err
	}
	if s.Persist == dfs.Persisted && made.Persist != dfs.Persisted {
		t.warn(string(target) +
			" is a symbolic link, which its under store cannot hold: it exists only in Forebay's namespace")
	}

	_, err = t.copyOwner(ctx, s, made)
	return err
}

// copyContent copies a file to the target's under store, bypassing the cache. The xattr that marks
// the copy as complete is set last, so an interrupted copy is repeated. After an error, the old
// target is unchanged.
func (t *attempt) copyContent(ctx context.Context, s *dfs.FileStatus, target dfs.Path) (outcome, error) {
	w, err := t.createCopy(ctx, s, target, client.WithOverwrite())
	if err != nil {
		return outcome{}, err
	}
	return t.fillCopy(ctx, s, w)
}

// createCopy creates the target file for copyContent.
func (t *attempt) createCopy(
	ctx context.Context, s *dfs.FileStatus, target dfs.Path, how ...client.CreateOption,
) (*client.Writer, error) {
	if err := t.limiter.take(ctx, 0, 2*requestsFor(s.Length)+1); err != nil {
		// Charge for reading the source and its properties, and writing the copy.
		return nil, err
	}

	properties, err := t.c.Properties(ctx, s, fresh)
	if dfs.IsKind(err, dfs.Stale) {
		_, _ = t.c.Stat(ctx, string(s.Path), fresh) // Let the next try see what the store has now.
	}
	if err != nil {
		return nil, err
	}

	if !properties.IsZero() {
		how = append(how, client.WithProperties(properties))
	}
	return t.c.Create(ctx, string(target),
		append(how, client.WithParents(), client.WithMode(s.PlainMode()&^dfs.ModeSetID),
			client.WithModTime(s.ModTime), client.WithWriteType(dfs.WriteThrough), client.WithBlockSize(s.BlockSize),
			client.WithDurableReplicas(s.ReplicationDurable))...)
}

// fillCopy writes the content and attributes of s to w, and closes w.
func (t *attempt) fillCopy(ctx context.Context, s *dfs.FileStatus, w *client.Writer) (outcome, error) {
	f, err := t.c.OpenStatus(ctx, s, client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		return outcome{}, w.CloseWithError(err)
	}
	defer func() { _ = f.Close() }()

	n, err := f.WriteTo(t.limiter.writer(ctx, w))
	if err == nil && (n != s.Length || f.Status().File() != s.File()) {
		err = dfs.Errorf(dfs.Stale, "copy", string(s.Path), "it changed while it was being copied")
	}

	if err = w.CloseWithError(err); err != nil {
		return outcome{bytes: n}, err
	}

	made := w.Status()
	if err := t.copyAttributes(ctx, s, made); err != nil {
		return outcome{bytes: n}, err
	}

	return outcome{bytes: n}, t.c.SetXattr(ctx, string(made.Path), dfs.CopiedXattr,
		[]byte(dfs.CopyMark(s, made.Version)), client.XattrAny)
}
