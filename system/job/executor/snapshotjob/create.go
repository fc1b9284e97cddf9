package snapshotjob

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// creation is a step of a job that creates a snapshot.
type creation struct {
	*Step
	source  *proto.SnapshotSource
	repo    *repository.Repository
	lock    *repository.Lock
	copying *host.Semaphore // of copyingBytes
}

func (s *Step) create(ctx context.Context) error {
	source := s.Spec.Snapshot.Source
	repo, err := s.openRepository(ctx, source)
	if err != nil {
		return err
	}

	c := &creation{Step: s, source: source, repo: repo, lock: repo.CreationLock(source.Id, &s.Lock)}
	c.copying = host.NewSemaphore(s.Host, copyingBytes)
	err = c.runPhase(ctx)
	switch {
	case err == nil || ctx.Err() != nil || s.Retries(err):
	case s.Lock.Renewed.IsZero(): // Only the lock may have been written.
		c.lock.Release(ctx)
	default:
		c.abandon(ctx)
	}
	return err
}

func (c *creation) runPhase(ctx context.Context) error {
	switch c.Phase {
	case starting:
		return c.start(ctx)
	case syncing:
		return c.syncTree(ctx)
	case locking:
		return c.awaitSweeps(ctx)
	case walking:
		return c.lock.Hold(ctx, func() error { return c.walk(ctx) })
	case rechecking:
		return c.lock.Hold(ctx, func() error { return c.recheck(ctx) })
	case describing:
		return c.describe(ctx)
	case publishing:
		return c.publish(ctx)
	}
	return c.errorf(dfs.UnsupportedFeature, c.dir(), "this worker does not know the phase %q: upgrade it", c.Phase)
}

// start chooses the protection, and proves that the repository is writable.
func (c *creation) start(ctx context.Context) (err error) {
	c.Record = c.newRecord()
	c.Record.Created = c.Host.Now().UnixNano()
	c.Record.Mode = 0o444 // The walk narrows it.
	c.Record.Protection, err = c.chooseProtection(ctx)
	if err != nil {
		return err
	}

	// Writing the descriptor decides, except against descriptors of format 0.
	if _, err := c.repo.Descriptor(ctx, c.Record.Name); err == nil || dfs.IsKind(err, dfs.Conflict) {
		return c.repo.ErrNameTaken(c.Record.Name)
	}

	place := dfs.Path(c.Record.Repository)
	err = c.persistDirectory(ctx, place)
	if err == nil {
		err = c.lock.Renew(ctx)
	}
	if dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.PermissionDenied) {
		return c.errorf(dfs.KindOf(err), place,
			"its under store rejects writes: name another place with --manifest-to or --copy-to (%v)", err)
	}

	c.Phase = syncing
	return err
}

// persistDirectory creates a directory that only the namespace has in the repository's file system.
func (c *creation) persistDirectory(ctx context.Context, dir dfs.Path) error {
	s, err := c.Client.Stat(ctx, string(dir), client.WithoutSync())
	if err != nil || s.Persist == dfs.Persisted || s.UfsPath == "" || !ufs.IsPOSIX(c.repo.Store) {
		return err
	}
	if !s.IsDir() || uint64(s.MountID) != c.source.RepositoryMount {
		return c.errorf(dfs.Conflict, dir, "the directory was replaced: create the snapshot again")
	}

	if err := c.persistDirectory(ctx, dir.Parent()); err != nil {
		return err
	}
	return c.repo.Store.Mkdir(ctx, s.UfsPath, ufs.Attributes{Mode: s.PlainMode(), Owner: s.Owner, Group: s.Group})
}

func (c *creation) chooseProtection(ctx context.Context) (p proto.SnapshotProtection, _ error) {
	if c.Spec.Snapshot.Copy {
		return proto.SnapshotProtection_SNAPSHOT_PROTECTION_COPIES, c.checkNoQuota(ctx)
	}

	store, err := c.store(ctx, c.source.DataMount)
	if err != nil {
		return p, err
	}

	keeps, err := ufs.KeepsVersions(ctx, store)
	if dfs.IsKind(err, dfs.PermissionDenied) {
		c.Warn("object versions are not used: " + err.Error())
		return p, nil
	}
	if keeps {
		p = proto.SnapshotProtection_SNAPSHOT_PROTECTION_VERSIONS
	}
	return p, err
}

// checkNoQuota keeps a user from evading a quota with copies, which the namespace does not count.
func (c *creation) checkNoQuota(ctx context.Context) error {
	if c.Spec.Snapshot.Superuser {
		return nil
	}

	for p := dfs.Path(c.Record.Repository); ; p = p.Parent() {
		usage, err := admin.For(c.Superuser).KnownUsage(ctx, p)
		if usage.GetQuotaBytes() > 0 || usage.GetQuotaInodes() > 0 {
			return c.errorf(dfs.QuotaExceeded, p,
				"its quota cannot count copies: choose another place for --copy-to, or ask the superuser")
		}
		if err != nil || p.IsRoot() {
			return err
		}
	}
}

// syncTree has the leader compare a part of the tree with the under stores.
func (c *creation) syncTree(ctx context.Context) error {
	step, err := admin.For(c.Client).LoadStep(ctx, &proto.Load{
		Path: string(c.dir()), Recursive: true, Cursor: c.Load, MaxRequests: c.Spec.MaxRequests,
	})
	if err != nil {
		return err
	}

	for _, err := range step.Skipped {
		var e *dfs.Error
		leftOut := errors.As(err, &e) &&
			strings.Contains("/"+strings.TrimPrefix(e.Path, string(c.dir()))+"/", "/"+snapshot.DirName+"/")
		if !leftOut && !repository.IsMissing(err) {
			return err
		}
	}

	if step.SkippedCount > int64(len(step.Skipped)) {
		return c.errorf(dfs.Unavailable, c.dir(), "%d directories could not be listed: retry", step.SkippedCount)
	}

	c.Count(&proto.JobCounts{Found: step.Files})
	c.Load = step.Cursor
	if len(c.Load) == 0 {
		c.Phase = locking
	}
	return nil
}

// awaitSweeps waits until the lock excludes sweeps. What was written before must be checked again.
func (c *creation) awaitSweeps(ctx context.Context) error {
	if err := c.lock.Renew(ctx); err != nil {
		return err
	}

	if contended, err := c.lock.Contended(ctx); err != nil {
		return err
	} else if contended {
		return c.Host.Sleep(ctx, stepTime)
	}

	c.Lock.Lost = false
	c.Phase = walking
	if c.Record.Source.Root != nil {
		c.Phase = rechecking
	}
	return nil
}

// recheck verifies a part of the finished manifest and its copies, after a sweep may have run.
func (c *creation) recheck(ctx context.Context) error {
	part, err := c.repo.Verify(ctx, c.Record.Source, c.Recheck, nil)
	if err != nil {
		return err
	}
	if len(part.Damage) > 0 {
		return c.startOver(ctx)
	}

	c.Recheck = part.Next
	if part.Next == "" {
		c.Phase = describing
	}
	return nil
}

func (c *creation) startOver(ctx context.Context) error {
	c.Warn("the job has started over, because the repository was pruned or damaged while it was interrupted")
	c.Phase = locking
	c.Record.Source.Root = nil
	c.Position = position{}
	c.Totals = totals{}
	c.Recheck = ""
	c.checkpoint = nil
	return c.repo.RemoveDescriptor(ctx, c.Record)
}

// describe writes the descriptor. If the lock has held until after that, nothing has been swept,
// and nothing will be.
func (c *creation) describe(ctx context.Context) error {
	c.Record.Mode = *cmp.Or(c.Spec.Snapshot.Mode, &c.Record.Mode)
	c.Phase = locking
	if err := c.lock.Renew(ctx); err != nil || c.Lock.Lost {
		return err
	}
	if err := c.repo.PutDescriptor(ctx, c.Record); err != nil {
		return err
	}
	if err := c.lock.Renew(ctx); err != nil || c.Lock.Lost {
		return err
	}

	c.Phase = publishing
	return nil
}

func (c *creation) publish(ctx context.Context) error {
	// Without this check, a repeated step would bring back a snapshot that was removed meanwhile.
	stored, err := c.repo.Descriptor(ctx, c.Record.Name)
	if err != nil {
		return err
	}
	if !snapshot.Same(stored, c.Record) {
		return c.repo.ErrNameTaken(c.Record.Name)
	}

	if err := jobclient.For(c.Client).AddSnapshot(ctx, c.Record); err != nil {
		return err
	}

	c.lock.Release(ctx)
	c.Phase = finished
	return nil
}

// abandon tries to remove what a failed creation has written. A later sweep removes the rest.
func (c *creation) abandon(ctx context.Context) {
	c.lock.Release(ctx)
	ctx, cancel := c.Host.WithTimeout(ctx, cleanupTimeout)
	defer cancel()

	err := c.removeUnpublished(ctx, c.repo)
	if err == nil {
		err = c.sweep(ctx, c.source)
	}
	if err != nil {
		c.warnUnswept(c.Record.Repository, err)
	}
}
