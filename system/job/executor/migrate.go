package executor

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// A migration copies the files of one under-store mount to another, and then has the two exchange
// their paths. It never changes the old store.
//
// No write is lost, because the leader switches the mounts only if the old one has been frozen
// since before the final pass. No mount stays frozen, because the leader thaws it once its job has
// stopped.
const (
	// passCopy copies and verifies all files, while applications keep writing.
	passCopy = proto.MigrationPass_MIGRATION_PASS_COPY
	// passCatchUp copies what has changed during that long pass. Its final step freezes the mount.
	passCatchUp = proto.MigrationPass_MIGRATION_PASS_CATCH_UP
	// passFinal copies the last changes. Its final step makes the trees equal, and switches them.
	passFinal = proto.MigrationPass_MIGRATION_PASS_FINAL
	// passCache walks the old tree, and caches the copy of each cached file in its place.
	passCache = proto.MigrationPass_MIGRATION_PASS_CACHE
)

// migrateOne is the action of a migration.
func migrateOne(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if t.job.Pass == passCache {
		return t.replaceCached(ctx, s), nil
	}

	done, err := t.migrateEntry(ctx, s)
	if err != nil && t.job.Pass != passFinal && t.isChanging(ctx, s, err) { // The next pass copies it.
		return outcome{bytes: done.bytes}, nil
	}
	if err == nil && t.job.Pass == passFinal { // The writer's later data would miss the new store.
		err = t.checkNoWriter(ctx, s)
	}
	return done, err
}

// isChanging reports whether an application's change of s explains the error of its copy.
func (t *attempt) isChanging(ctx context.Context, s *dfs.FileStatus, err error) bool {
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.Conflict) {
		return true
	}

	now, err := t.c.Stat(ctx, string(s.Path), noSync())
	if err != nil {
		return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
	}
	return now.File() != s.File()
}

// migrateEntry copies s, and gives the copy of a file the same attributes.
func (t *attempt) migrateEntry(ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if !s.Completed { // Its writer either completes it before the mount is frozen, or gets an error.
		return outcome{unchanged: true}, nil
	}

	done, err := copyOne(t, ctx, s)
	if dfs.IsKind(err, dfs.NotDirectory) || dfs.IsKind(err, dfs.IsDirectory) {
		if err = t.removeOtherType(ctx, s.Path); err == nil {
			done, err = copyOne(t, ctx, s)
		}
	}
	if err != nil || s.IsDir() {
		return done, err
	}

	copied, err := t.c.Stat(ctx, string(job.TargetOf(t.job.Spec, s.Path)), noSync())
	if err != nil {
		return done, err
	}
	return done, changeBetween(s, copied).apply(ctx, t.c)
}

// removeOtherType removes the copy of name or of an ancestor, if a file has become a directory
// since it was copied, or the reverse.
func (t *attempt) removeOtherType(ctx context.Context, name dfs.Path) error {
	for p := name; p != dfs.MustPath(t.job.Spec.Paths[0]); p = p.Parent() {
		original, err := t.c.Stat(ctx, string(p), noSync())
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			return t.errChanged(p)
		} else if err != nil {
			return err
		}

		// After an error, the caller's next copy reports it.
		copied, err := t.c.Stat(ctx, string(job.TargetOf(t.job.Spec, p)), noSync())
		if err == nil && copied.IsDir() != original.IsDir() {
			return t.removeCopy(ctx, copied)
		}
	}
	return nil
}

// removeCopy removes an entry of the new store. After the switch its path would lead to the old
// store, which is read-only.
func (t *attempt) removeCopy(ctx context.Context, copied *dfs.FileStatus) error {
	how := client.RemoveOptions{Recursive: true, Force: true}
	if err := t.c.Remove(ctx, string(copied.Path), how); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	return nil
}

// finishPass takes the final step of a pass.
func (t *attempt) finishPass(ctx context.Context) error {
	switch t.job.Pass {
	case passCatchUp:
		return t.freeze(ctx)
	case passFinal:
		return t.switchStores(ctx)
	}
	return nil
}

// freeze makes the old mount read-only. It fails if the switch would have to wait for a file that
// cannot be persisted, or for a lock.
func (t *attempt) freeze(ctx context.Context) error {
	source := dfs.MustPath(t.job.Spec.Paths[0])
	for f, err := range admin.For(t.c).PersistStatus(ctx, source) {
		if err != nil {
			return err
		}
		if f.State != proto.PendingFile_WAITING {
			return dfs.Errorf(dfs.UnderStore, "migrate", f.Path,
				"it cannot be written to the old store: 'forebay fs persist --status' shows why")
		}
	}
	return jobclient.For(t.c).ChangeMount(ctx, &proto.ChangeMount{Path: t.job.Spec.Paths[0], Migration: t.job.Id})
}

// How long one attempt waits for pending writes to reach the old store and for locks to end, and
// how often it asks.
const (
	drainTimeout = 30 * time.Second
	drainPoll    = 100 * time.Millisecond
)

// switchStores makes the new tree equal to the frozen one, and exchanges their paths.
func (t *attempt) switchStores(ctx context.Context) error {
	spec := t.job.Spec
	root, err := t.c.Stat(ctx, spec.Paths[0], noSync())
	if err != nil {
		return err
	}

	if uint64(root.MountID) != spec.Migration.SourceMount {
		old, err := t.c.Stat(ctx, spec.Target, noSync())
		if err == nil && uint64(old.MountID) != spec.Migration.SourceMount {
			err = dfs.Errorf(dfs.InvalidArgument, "migrate", spec.Paths[0], "it was unmounted during its migration")
		}
		return err // If it is nil, an earlier attempt has switched them.
	}

	if err := t.equalize(ctx, root, host.NewSemaphore(t.h, int64(t.files))); err != nil {
		return err
	}
	if err := t.copyLimits(ctx, root.Path); err != nil {
		return err
	}

	op := &proto.ChangeMount{
		Path: spec.Target, Swap: spec.Paths[0], ReadOnly: spec.Migration.ReadOnly, Migration: t.job.Id,
	}
	for until := t.h.Now().Add(drainTimeout); ; {
		err := jobclient.For(t.c).ChangeMount(ctx, op)
		if !dfs.IsKind(err, dfs.Conflict) || t.h.Now().After(until) {
			return err
		}
		if err := t.h.Sleep(ctx, drainPoll); err != nil {
			return err
		}
	}
}

// equalize makes the copy of the directory dir equal to it. The passes have left little to do but
// to remove the entries that were deleted, and to set the attributes of directories. Those come
// last, because changing an entry needs write permission and changes the directory's time.
//
// An entry gets its own goroutine if it can take one of slots.
func (t *attempt) equalize(ctx context.Context, dir *dfs.FileStatus, slots *host.Semaphore) error {
	entries := host.NewGroup(t.h, 0)
	err := t.eachPair(ctx, dir.Path, func(original, copied *dfs.FileStatus) error {
		work := func() error { return t.equalizeEntry(ctx, original, copied, slots) }
		if isEqualFile(original, copied) {
			return nil
		}
		if !slots.TryAcquire(1) {
			return work()
		}

		return entries.Go(ctx, "equalize", func() error {
			defer slots.Release(1)
			return work()
		})
	})

	if err = cmp.Or(entries.Wait(context.WithoutCancel(ctx)), err); err != nil {
		return err
	}

	copied, err := t.c.Stat(ctx, string(job.TargetOf(t.job.Spec, dir.Path)), noSync())
	if err != nil {
		return err
	}
	return changeBetween(dir, copied).apply(ctx, t.c)
}

// isEqualFile reports whether copied is a current copy of the file original, with its attributes.
func isEqualFile(original, copied *dfs.FileStatus) bool {
	return original != nil && copied != nil && !original.IsDir() && copied.CopyOf(original) &&
		changeBetween(original, copied).isEmpty()
}

// equalizeEntry makes copied equal to original. One of them may be nil.
func (t *attempt) equalizeEntry(ctx context.Context, original, copied *dfs.FileStatus, slots *host.Semaphore) error {
	if original == nil || !original.Completed {
		if copied == nil {
			return nil
		}
		return t.withRetries(ctx, func() error { return t.removeCopy(ctx, copied) })
	}

	if !original.IsDir() || copied == nil || !copied.IsDir() {
		err := t.withRetries(ctx, func() error {
			done, err := t.migrateEntry(ctx, original)
			t.addBytes(done.bytes)
			return err
		})
		if err != nil || !original.IsDir() {
			return err
		}
	}
	return t.equalize(ctx, original, slots)
}

// eachPair calls visit for each name in the directory dir or in its copy. The argument for a side
// that lacks the name is nil. The final pass has synced both.
func (t *attempt) eachPair(
	ctx context.Context, dir dfs.Path, visit func(original, copied *dfs.FileStatus) error,
) error {
	nextCopy, stop := iter.Pull2(t.c.List(ctx, string(job.TargetOf(t.job.Spec, dir)), noSync()))
	defer stop()

	copied, copyErr, _ := nextCopy()
	takeCopy := func() *dfs.FileStatus {
		taken := copied
		copied, copyErr, _ = nextCopy()
		return taken
	}

	for original, err := range t.c.List(ctx, string(dir), noSync()) {
		for err == nil && copyErr == nil && copied != nil && copied.Name < original.Name {
			err = visit(nil, takeCopy())
		}
		if err = cmp.Or(err, copyErr); err != nil {
			return err
		}

		var same *dfs.FileStatus
		if copied != nil && copied.Name == original.Name {
			same = takeCopy()
		}
		if err := visit(original, same); err != nil {
			return err
		}
	}

	for copyErr == nil && copied != nil {
		if err := visit(nil, takeCopy()); err != nil {
			return err
		}
	}
	return copyErr
}

// copyLimits copies the quotas and the cache shares of the tree at root.
func (t *attempt) copyLimits(ctx context.Context, root dfs.Path) error {
	api := admin.For(t.c)
	for u, err := range api.Quotas(ctx) {
		if err == nil && root.Contains(dfs.Path(u.Path)) {
			err = api.SetQuota(ctx, job.TargetOf(t.job.Spec, dfs.Path(u.Path)), &u.QuotaInodes, &u.QuotaBytes)
		}
		if err != nil {
			return err
		}
	}

	shares, err := api.Shares(ctx)
	for _, s := range shares {
		if p := dfs.Path(s.Path); err == nil && p != "" && root.Contains(p) {
			err = api.CopyShare(ctx, p, job.TargetOf(t.job.Spec, p), s.GuaranteedPercent, s.MaxPercent)
		}
	}
	return err
}
