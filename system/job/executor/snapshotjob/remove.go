package snapshotjob

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
)

const (
	// cleanupTimeout bounds work in a store that must not keep a job from ending.
	cleanupTimeout = 20 * time.Second
	// maxCleanupSteps lets a cleanup wait about a day for the other creations in its repository.
	maxCleanupSteps = int(24 * time.Hour / job.LeaseTime)
	// leaseMargin allows for clocks that run at different rates.
	leaseMargin = 500 * time.Millisecond
)

// remove removes a snapshot. It succeeds, with a warning, even if the store cannot be cleaned up.
func (s *Step) remove(ctx context.Context) (err error) {
	op := &proto.RemoveSnapshot{Path: string(s.dir()), Name: s.Spec.Snapshot.Name, Id: s.Spec.Snapshot.Source.GetId()}
	switch s.Phase {
	case starting:
		s.Phase = forgetting
		s.Record, err = jobclient.For(s.Client).RemoveSnapshot(ctx, op)
		return err
	case forgetting:
		return s.forget(ctx, op)
	}

	s.Phase = finished
	err = s.sweep(ctx, s.Record.Source)
	if repository.IsDamage(err) { // Another removal may have swept a manifest that this one was reading.
		err = s.sweep(ctx, s.Record.Source)
	}
	if err != nil {
		s.warnUnswept(err)
	}
	return ctx.Err()
}

// forget waits for the readers' leases, and removes the descriptor and then the record. In that
// order, an interrupted removal can be submitted again.
func (s *Step) forget(ctx context.Context, op *proto.RemoveSnapshot) error {
	if err := s.Host.Sleep(ctx, snapshot.Lease+leaseMargin); err != nil {
		return err
	}

	s.Phase = sweeping
	if s.Record.Source.Imported {
		s.Phase = finished
	} else if err := s.removeDescriptor(ctx); err != nil {
		s.Phase = finished
		s.Warn(fmt.Sprintf("the repository still has the snapshot: the superuser can remove it with "+
			"'forebay snapshot prune %s %s --digest %s' (%v)",
			s.Record.Repository, s.Record.Name, repository.DigestText(s.Record.Source.Root.GetDigest()), err))
	}

	op.Forget = true
	if _, err := jobclient.For(s.Client).RemoveSnapshot(ctx, op); !repository.IsMissing(err) {
		return err
	}
	return nil
}

func (s *Step) removeDescriptor(ctx context.Context) error {
	ctx, cancel := s.Host.WithTimeout(ctx, cleanupTimeout)
	defer cancel()

	repo, err := s.openRepository(ctx, s.Record.Source)
	if err != nil {
		return err
	}
	return repo.RemoveDescriptor(ctx, s.Record)
}

func (s *Step) warnUnswept(err error) {
	s.Warn(fmt.Sprintf("unused chunks and copies may remain: run 'forebay snapshot prune %s' later (%v)",
		s.Record.Repository, err))
}

// cleanUp removes what an interrupted creation has written.
func (s *Step) cleanUp(ctx context.Context) error {
	// The creation's executor stops within this time. It is also the pause between tries.
	if err := s.Host.Sleep(ctx, job.LeaseTime); err != nil {
		return err
	}

	source := s.Spec.Snapshot.Source
	if s.Phase == starting {
		repo, err := s.openRepository(ctx, source)
		if err != nil {
			return err
		}
		if err := s.removeUnpublished(ctx, repo); err != nil {
			return err
		}
		repo.CreationLock(source.Id, &s.Lock).Release(ctx)
	}

	err := s.sweep(ctx, source)
	if dfs.IsKind(err, dfs.Conflict) && s.Steps < maxCleanupSteps {
		s.Phase = sweeping
		return nil
	}

	s.Phase = finished
	return err
}

// removeUnpublished removes the descriptor of the job's snapshot, unless that has a record.
func (s *Step) removeUnpublished(ctx context.Context, repo *repository.Repository) error {
	own := s.newRecord()
	published, err := admin.For(s.Superuser).Snapshot(ctx, s.dir(), own.Name)
	if repository.IsMissing(err) || (err == nil && published.Source.GetId() != own.Source.Id) {
		return repo.RemoveDescriptor(ctx, own)
	}
	return err
}

// prune removes the stored snapshot that the job names, if any, and then sweeps the repository.
func (s *Step) prune(ctx context.Context) error {
	spec := s.Spec.Snapshot
	if s.Phase == starting && spec.Name != "" {
		s.Phase = sweeping
		return s.removeStored(ctx, spec)
	}

	s.Phase = finished
	return s.sweep(ctx, spec.Source)
}

// removeStored removes the descriptors that spec selects, except those of this cluster's snapshots.
// If some are damaged, it removes only those.
func (s *Step) removeStored(ctx context.Context, spec *proto.SnapshotSpec) error {
	repo, err := s.openRepository(ctx, spec.Source)
	if err != nil {
		return err
	}

	found, err := repo.Named(ctx, spec.Name, spec.Digest)
	if err != nil {
		return err
	}

	if slices.ContainsFunc(found, isDamaged) {
		found = slices.DeleteFunc(found, func(stored *proto.StoredSnapshot) bool { return !isDamaged(stored) })
	} else {
		found, err = s.withoutRecords(ctx, found)
		if err != nil {
			return err
		}
	}

	if err := s.checkUnambiguous(found); err != nil {
		return err
	}

	return repository.ForEach(ctx, s.Host, len(found), func(i int) error {
		return repo.RemoveDescriptor(ctx, found[i].Snapshot)
	})
}

// withoutRecords drops the snapshots that this cluster has. It returns Conflict if none remains.
func (s *Step) withoutRecords(ctx context.Context, found []*proto.StoredSnapshot) ([]*proto.StoredSnapshot, error) {
	for record, err := range admin.For(s.Superuser).Snapshots(ctx, dfs.Root, true) {
		if err != nil {
			return nil, err
		}

		found = slices.DeleteFunc(found, func(stored *proto.StoredSnapshot) bool {
			return stored.Snapshot.Source.Id == record.Source.Id
		})
		if len(found) == 0 {
			return nil, s.errorf(dfs.Conflict, snapshot.Root(record),
				"the snapshot is in use: use 'forebay snapshot rm'")
		}
	}
	return found, nil
}

// sweep collects the garbage in the repository of source.
func (s *Step) sweep(ctx context.Context, source *proto.SnapshotSource) error {
	repo, err := s.openRepository(ctx, source)
	if err != nil {
		return err
	}

	removed, err := repo.Sweep(ctx, func(yield func(*proto.ManifestRef, error) bool) {
		for record, err := range admin.For(s.Superuser).Snapshots(ctx, dfs.Root, true) {
			uses := sameRepository(record.GetSource(), source)
			if !uses && record.GetSource().GetImported() { // It may come from another mount of this store.
				_, absent := repo.Chunk(ctx, record.Source.Root)
				uses = !repository.IsMissing(absent)
			}
			if (uses || err != nil) && !yield(record.GetSource().GetRoot(), err) {
				return
			}
		}
	})

	s.Count(&proto.JobCounts{Removed: removed})
	return err
}
