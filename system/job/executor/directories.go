package executor

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/snapshot"
)

// A file is often protected only by a directory above it. So before a file is copied or moved, each
// directory on its way gets a counterpart that admits no more users. A new counterpart gets the
// permissions of its source. An existing one only loses permissions, because it may protect other
// files, unless the job is to make two trees identical.

const (
	// ownerWrites are the mode bits that let the owner create entries in a directory. Even the
	// superuser's jobs need them, because the servers may lack privileges in the under store.
	ownerWrites = 0o300
	// unfinishedMode is the mode of a new directory until it has its source's permissions. The
	// sticky bit has no effect with it, and tells other attempts that they may finish the work.
	unfinishedMode = modeSticky | 0o700
)

// maxCounterparts is the number of remembered counterparts at which an attempt forgets all.
var maxCounterparts = host.NewLimit("executor.maxCounterparts", 4096, 1)

// counterpart is a directory, and the directory that receives its files.
type counterpart struct{ source, target *dfs.FileStatus }

// sharedCounterpart lets the concurrent files of a directory prepare its counterpart once.
type sharedCounterpart struct {
	lock  *host.Mutex
	ready *counterpart
}

// counterpartOnce returns the counterpart of dir, and calls prepare unless that has succeeded.
func (t *attempt) counterpartOnce(
	ctx context.Context, dir dfs.Path, prepare func() (counterpart, error),
) (counterpart, error) {
	t.mu.Lock()
	if t.counterparts == nil || len(t.counterparts) >= maxCounterparts.On(t.h) {
		t.counterparts = map[dfs.Path]*sharedCounterpart{}
	}
	if t.counterparts[dir] == nil {
		t.counterparts[dir] = &sharedCounterpart{lock: host.NewMutex(t.h)}
	}
	shared := t.counterparts[dir]
	t.mu.Unlock()

	if err := shared.lock.Lock(ctx); err != nil {
		return counterpart{}, err
	}
	defer shared.lock.Unlock()

	if shared.ready == nil {
		prepared, err := prepare()
		if err != nil {
			return counterpart{}, err
		}
		shared.ready = &prepared
	}
	return *shared.ready, nil
}

// errChanged returns the error for an entry that has changed under the attempt, whose next try must
// then prepare its directories again.
func (t *attempt) errChanged(p dfs.Path) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counterparts = nil
	return dfs.Errorf(dfs.Conflict, t.job.Spec.Kind, string(p), "it was replaced or its permissions changed: try again")
}

// checkInPlace returns an error if the entry s, its unfinished copy or their directories have been
// replaced, or if the source's permissions have changed. s and made may be nil.
//
// The leader confirms that each entry is in its directory. Separate lookups would miss a user who
// swaps a directory for another and back.
func (t *attempt) checkInPlace(ctx context.Context, s, made *dfs.FileStatus, dir counterpart) error {
	for _, e := range []struct{ was, parent *dfs.FileStatus }{
		{s, dir.source}, {dir.source, nil}, {made, dir.target}, {dir.target, nil},
	} {
		was := e.was
		if was == nil {
			continue
		}

		now, err := jobclient.For(t.c).StatIn(ctx, expectedParent(e.parent, was.Path), was.Path)
		if err != nil && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.Stale) {
			return err
		}

		// In a dataset snapshot, the ID changes with the permissions.
		isSource := (was == s || was == dir.source) && was.Snapshot == nil
		if err != nil || now.ID != was.ID || (isSource && !now.SamePermissions(was)) {
			return t.errChanged(was.Path)
		}
	}
	return nil
}

// expectedParent returns the ID of dir. It returns 0 if dir is nil or virtual, or is not the parent
// of p.
func expectedParent(dir *dfs.FileStatus, p dfs.Path) dfs.InodeID {
	if dir == nil || dir.ID >= snapshot.FirstDerivedID || dir.Path != p.Parent() {
		return 0
	}
	return dir.ID
}

// prepareParent prepares the directory that receives the entry name of a copy or move. It returns
// the zero value for the job's source itself.
func (t *attempt) prepareParent(ctx context.Context, name dfs.Path) (counterpart, error) {
	if name != dfs.MustPath(t.job.Spec.Paths[0]) {
		return t.copyDirectory(ctx, name.Parent())
	}
	_, err := t.ensureDirectory(ctx, dfs.MustPath(t.job.Spec.Target).Parent())
	return counterpart{}, err
}

// ensureDirectory returns the status of p, which has no source. It creates p if that is missing.
func (t *attempt) ensureDirectory(ctx context.Context, p dfs.Path) (*dfs.FileStatus, error) {
	if s, err := t.c.Stat(ctx, string(p)); !dfs.IsKind(err, dfs.NotFound) {
		return s, err
	}
	if err := t.c.Mkdir(ctx, string(p), client.WithParents()); err != nil {
		return nil, err
	}
	return t.c.Stat(ctx, string(p))
}

// statSource returns the status of a source directory.
func (t *attempt) statSource(ctx context.Context, dir dfs.Path) (*dfs.FileStatus, error) {
	s, err := t.c.Stat(ctx, string(dir), client.WithoutSync())
	if err == nil && !s.IsDir() {
		return nil, t.errChanged(dir)
	}
	return s, err
}

// findCounterpart returns a status of p that the caller may modify. With create, it first makes a
// missing p an unfinished directory.
func (t *attempt) findCounterpart(ctx context.Context, p dfs.Path, create bool) (*dfs.FileStatus, error) {
	s, err := t.c.Stat(ctx, string(p))
	if create && dfs.IsKind(err, dfs.NotFound) {
		err = t.c.Mkdir(ctx, string(p), client.WithMode(unfinishedMode))
		if err == nil || dfs.IsKind(err, dfs.AlreadyExists) {
			s, err = t.c.Stat(ctx, string(p), client.WithoutSync())
		}
		if dfs.IsKind(err, dfs.NotFound) {
			err = t.errChanged(p.Parent())
		}
	}

	if err != nil {
		return nil, err
	}
	return new(*s), nil
}

// isUnfinished reports whether have is a new counterpart of s.
func (t *attempt) isUnfinished(s, have *dfs.FileStatus) bool {
	return have.Mode&0o1077 == modeSticky && (have.Owner == s.Owner || have.Owner == t.c.Identity().User)
}

// fillable returns the directory s with the permissions that its counterpart needs.
func fillable(s *dfs.FileStatus) *dfs.FileStatus {
	open := *s
	open.Mode |= ownerWrites
	return &open
}

// copyDirectory prepares the counterpart of dir, and those of its ancestors, in the job's target.
func (t *attempt) copyDirectory(ctx context.Context, dir dfs.Path) (counterpart, error) {
	return t.counterpartOnce(ctx, dir, func() (c counterpart, err error) {
		if dir.IsRoot() { // A policy's target keeps its own attributes.
			c.target, err = t.ensureDirectory(ctx, dfs.MustPath(t.job.Spec.Target))
			return c, err
		}

		parent, err := t.prepareParent(ctx, dir)
		if err != nil {
			return c, err
		}

		c.source, err = t.statSource(ctx, dir)
		if err != nil {
			return c, err
		}

		c.target, err = t.findCounterpart(ctx, job.TargetOf(t.job.Spec, dir), true)
		if err == nil {
			err = t.checkInPlace(ctx, c.source, c.target, parent)
		}
		if err != nil {
			return c, err
		}

		want, err := t.withAccessOfCopy(ctx, c.source, c.target, c.target.Path)
		if err != nil {
			return c, err
		}
		return c, t.updateCopy(ctx, fillable(want), c.target)
	})
}

// updateCopy gives have, in the job's target, the attributes of the directory s.
func (t *attempt) updateCopy(ctx context.Context, s, have *dfs.FileStatus) error {
	switch {
	case !have.IsDir():
		return errTargetIsFile(have.Path)
	case t.isUnfinished(s, have):
		return t.copyAttributes(ctx, s, have)
	case restores(s, have): // The files return to their own directory.
		return nil
	}

	// Below the target that the job names, a user may have renamed another user's private
	// directory to this name, or to that of its source. It must not change hands.
	identical := t.job.Spec.Delete || t.job.Spec.Kind == job.Migrate
	named := have.Path == dfs.MustPath(t.job.Spec.Target)
	mayGive := have.Owner == s.Owner || (isPublic(have) && t.policyRun == nil) || (named && identical)
	mayShare := t.policyRun == nil && (named || isPublic(s) || t.sharesGroup(s, have))
	switch {
	case (mayGive && identical) || t.protectsNothing(ctx, have):
		return t.copyAttributes(ctx, s, have)
	case mayGive:
		if err := t.giveDirectory(ctx, s, have); err != nil {
			return err
		}
	case have.Owner != t.c.Identity().User && !mayShare:
		return dfs.Errorf(dfs.PermissionDenied, "copy to", string(have.Path),
			"it belongs to %q, and its source to %q: change its owner, or remove it", have.Owner, s.Owner)
	}

	if err := t.narrow(ctx, s, have); err != nil {
		return err
	}
	return t.copySettings(ctx, s, have)
}

// protectsNothing reports whether dir is known to be an empty, public directory of the job's user,
// as one that was made for the job is.
func (t *attempt) protectsNothing(ctx context.Context, dir *dfs.FileStatus) bool {
	if dir.Owner != t.c.Identity().User || !isPublic(dir) || dir.Xattr[dfs.ACLXattr] != nil {
		return false
	}
	for range t.c.List(ctx, string(dir.Path)) { //nolint:errcheck // An error counts as an entry.
		return false
	}
	return true
}

// sharesGroup reports whether two directories belong to one of the job user's groups, and the first
// is open to that group.
func (t *attempt) sharesGroup(s, have *dfs.FileStatus) bool {
	return s.Group == have.Group && s.PlainMode()&0o050 == 0o050 && t.c.Identity().MemberOf(s.Group)
}

// giveDirectory gives have the owner of s, and also its group unless that would gain access.
func (t *attempt) giveDirectory(ctx context.Context, s, have *dfs.FileStatus) error {
	owner := &dfs.FileStatus{Owner: s.Owner, Group: have.Group}
	if permissionsOf(have).commonMode() == have.Mode {
		owner.Group = s.Group
	}
	return t.copyOwner(ctx, owner, have)
}
