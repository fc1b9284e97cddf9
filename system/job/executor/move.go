package executor

import (
	"context"
	"strconv"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// moveOne moves a file. Within an under-store mount it renames the file. Otherwise it copies the
// file, and removes the source once the copy is persisted and if the source is unchanged. An
// attempt can be interrupted at any point: a finished copy is marked with an xattr, and the next
// attempt repeats any copy that lacks the mark.
func moveOne(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if s.IsDir() || t.job.Spec.DryRun { // Source directories are removed by the final step, removeEmpty.
		return copyOne(t, ctx, s)
	}

	target := job.TargetOf(t.job.Spec, s.Path)
	if err := t.rename(ctx, s, target); !dfs.IsKind(err, dfs.CrossMount) {
		return outcome{}, err
	}

	// removeVersion checks this too, but its refusal leaves an unfinished copy at the target.
	if err := t.checkNoWriter(ctx, s); err != nil {
		return outcome{}, err
	}

	done, err := copyOne(t, ctx, s)
	if err != nil {
		return done, err
	}

	copied, err := t.persistedCopy(ctx, s, target, done.unchanged)
	if err != nil {
		return done, err
	}

	if err = t.checkUnchanged(ctx, s, target); err == nil {
		err = t.removeVersion(ctx, s)
	}
	if dfs.IsKind(err, dfs.Stale) && t.policyRun != nil && !done.unchanged {
		t.dropOutdatedCopy(ctx, s, copied)
	}
	if dfs.IsKind(err, dfs.NotFound) {
		err = nil
	}

	done.unchanged = false
	return done, err
}

// distrustsCache reports whether s is to be removed from a file system, whose fingerprints do not
// prove that the cache, or an earlier copy, has the bytes of the store.
func (t *attempt) distrustsCache(s *dfs.FileStatus) bool {
	return t.job.Spec.Kind == job.Move && s.Persist == dfs.Persisted && s.ObjectStore == ""
}

// openSource opens a file that is to be copied.
func (t *attempt) openSource(ctx context.Context, s *dfs.FileStatus, o ...client.ReadOption) (*client.File, error) {
	if t.distrustsCache(s) {
		return jobclient.For(t.c).OpenStored(ctx, s, o...)
	}
	return t.c.OpenStatus(ctx, s, o...)
}

// rename renames a file, replacing the target if allowed. It returns CrossMount if the file must be
// copied instead.
func (t *attempt) rename(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	source := s.Path
	if err := t.limiter.take(ctx, 0, 1); err != nil {
		return err
	}

	dir, err := t.prepareParent(ctx, source)
	if err == nil {
		err = t.checkInPlace(ctx, nil, nil, dir)
	}
	if err != nil {
		return err
	}

	err = t.renameInto(ctx, dir, source, target, true)
	if !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	if s.Symlink() != "" || t.job.Spec.NoReplace {
		// Return CrossMount so that the caller copies the file instead. The copy code checks what a
		// link would replace, and recognizes an interrupted copy.
		return dfs.Errorf(dfs.CrossMount, "move to", string(target), "the target must be examined")
	}
	return t.renameInto(ctx, dir, source, target, false)
}

// renameInto renames a file, on the condition that it goes from dir.source to dir.target.
func (t *attempt) renameInto(ctx context.Context, dir counterpart, source, target dfs.Path, noReplace bool) error {
	err := jobclient.For(t.c).Rename(ctx, &proto.Rename{
		Source: string(source), Target: string(target), NoReplace: noReplace,
		IfSourceParent: uint64(expectedParent(dir.source, source)),
		IfTargetParent: uint64(expectedParent(dir.target, target)),
	})
	if dfs.IsKind(err, dfs.Stale) {
		return t.errChanged(source)
	}
	return err
}

// persistedCopy returns the status of the copy of s, or an error if the copy is not persisted. If
// former is true, the copy existed before this attempt, and persistedCopy also gives it the
// attributes that only moves preserve: pinning and replication.
func (t *attempt) persistedCopy(
	ctx context.Context, s *dfs.FileStatus, target dfs.Path, former bool,
) (*dfs.FileStatus, error) {
	have, err := t.c.Stat(ctx, string(target))
	switch {
	case err != nil:
	case s.Symlink() != "" && s.Persist == dfs.Persisted && have.Persist != dfs.Persisted:
		err = dfs.Errorf(dfs.UnsupportedFeature, "move", string(s.Path),
			"the target's under store cannot hold a symbolic link, so it was kept: remove it if that does not matter")
	case s.Symlink() != "":
	case have.Persist != dfs.Persisted:
		err = dfs.Errorf(dfs.Unavailable, "move", string(s.Path), "its copy %s is not in the under store yet", target)
	case former:
		err = t.copyAttributes(ctx, s, new(*have))
	}
	return have, err
}

// removeVersion removes the file s. It returns Stale if its path has another file or version,
// and Incomplete if another program is writing it.
func (t *attempt) removeVersion(ctx context.Context, s *dfs.FileStatus) error {
	if err := t.checkNoWriter(ctx, s); err != nil {
		return err
	}
	return t.c.Remove(ctx, string(s.Path), client.RemoveOptions{FileOnly: true, Only: s.File()})
}

// checkUnchanged syncs the metadata of s with the under store, and returns an error if s has
// changed. The error says so if the cause is that source and target are the same file, reached
// through two mounts.
func (t *attempt) checkUnchanged(ctx context.Context, s *dfs.FileStatus, target dfs.Path) error {
	now, err := t.c.Stat(ctx, string(s.Path), fresh)
	if err != nil {
		return err
	}
	if now.File() == s.File() && now.Fingerprint == s.Fingerprint {
		if !now.SamePermissions(s) || now.OwnPin() != s.OwnPin() {
			return t.errChanged(s.Path)
		}
		return nil
	}

	if made, err := t.c.Stat(ctx, string(target), fresh); err == nil && made.Fingerprint == now.Fingerprint {
		return dfs.Errorf(dfs.InvalidArgument, "move", string(s.Path),
			"it and %s are the same file: choose a target in another store", target)
	}
	return dfs.Errorf(dfs.Stale, "move", string(s.Path), "it changed while it was copied")
}

// removeEmpty removes the source's empty directories, bottom up. It never removes files, and
// returns NotEmpty if one has appeared.
func (t *attempt) removeEmpty(ctx context.Context, dir dfs.Path) error {
	s, err := t.c.Stat(ctx, string(dir), t.statOptions()...)
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && !s.IsDir()) {
		return nil
	}
	if err != nil {
		return err
	}

	for s, err := range t.c.List(ctx, string(dir), listOptions(t.statOptions())...) {
		if err != nil {
			return err
		}
		if s.IsDir() {
			if err := t.removeEmpty(ctx, s.Path); err != nil {
				return err
			}
		}
	}

	if t.job.Spec.Kind == job.Move {
		if err := t.moveLimits(ctx, dir); err != nil {
			return err
		}
	}

	err = t.c.Remove(ctx, string(dir), client.RemoveOptions{DirectoryOnly: true})
	switch {
	case dfs.IsKind(err, dfs.NotEmpty) && t.job.Spec.Kind == job.Move && t.looksEmpty(ctx, dir):
		return err // It names the hidden entry, such as a snapshot repository.
	case dfs.IsKind(err, dfs.NotEmpty) && t.job.Spec.Kind == job.Remove:
		return dfs.Errorf(dfs.NotEmpty, "remove", string(dir), "%s was added after the directory was listed: "+
			"review it with 'forebay fs ls -R --sync 0s' and try again, or use --force", t.firstInStore(ctx, s))
	case dfs.IsKind(err, dfs.NotEmpty):
		return dfs.Errorf(dfs.NotEmpty, "move", string(dir),
			"an entry was added while the job ran: run the job again to move it")
	case dfs.IsKind(err, dfs.NotFound):
		return nil
	}
	return err
}

// firstInStore names an entry that the under store has in dir, for an error message. Unlike a sync,
// it does not make the entry known, so a repeated removal still spares it.
func (t *attempt) firstInStore(ctx context.Context, dir *dfs.FileStatus) string {
	for e, err := range jobclient.For(t.c).StoreEntries(ctx, dir) {
		if err == nil {
			return strconv.Quote(string(dir.Path) + "/" + e.Name)
		}
	}
	return "an entry"
}

// limits is the quota and the cache share of a directory.
type limits struct {
	quota                         dfs.Quota
	guaranteedPercent, maxPercent float64
}

func (l limits) hasShare() bool { return l.guaranteedPercent+l.maxPercent > 0 }

// limitsOf returns the limits of a directory, which are zero if the directory does not exist.
func (t *attempt) limitsOf(ctx context.Context, dir dfs.Path) (l limits, err error) {
	u, err := admin.For(t.c).ShallowUsage(ctx, dir)
	if dfs.IsKind(err, dfs.NotFound) {
		return l, nil
	} else if err != nil {
		return l, err
	}

	l.quota = dfs.Quota{Inodes: u.QuotaInodes, Bytes: u.QuotaBytes}
	shares, err := admin.For(t.c).Shares(ctx)
	for _, s := range shares {
		if s.Path == string(dir) {
			l.guaranteedPercent, l.maxPercent = s.GuaranteedPercent, s.MaxPercent
		}
	}
	return l, err
}

// moveLimits gives the quota and the share of dir to its counterpart, unless that has its own.
func (t *attempt) moveLimits(ctx context.Context, dir dfs.Path) error {
	l, err := t.limitsOf(ctx, dir)
	if err != nil || l == (limits{}) {
		return err
	}

	target := job.TargetOf(t.job.Spec, dir)
	own, err := t.limitsOf(ctx, target)
	if err == nil && own.quota == (dfs.Quota{}) && l.quota != own.quota {
		err = admin.For(t.c).SetQuota(ctx, target, &l.quota.Inodes, &l.quota.Bytes)
	}
	if err == nil && l.hasShare() && !own.hasShare() {
		err = admin.For(t.c).CopyShare(ctx, dir, target, l.guaranteedPercent, l.maxPercent)
	}

	if dfs.IsKind(err, dfs.PermissionDenied) {
		return dfs.Errorf(dfs.PermissionDenied, "move", string(dir),
			"its files were moved, but the directory has a quota or a share: ask the superuser to run the job again")
	}
	return err
}

// looksEmpty reports whether a fresh listing of dir succeeds, and has no entries.
func (t *attempt) looksEmpty(ctx context.Context, dir dfs.Path) bool {
	for range t.c.List(ctx, string(dir), fresh) { //nolint:errcheck // An error counts as an entry.
		return false
	}
	return true
}
