package snapshotjob

import (
	"context"
	"fmt"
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

// remove removes a snapshot. It succeeds, with a warning, even if the repository cannot be swept.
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
		s.warnUnswept(s.Record.Repository, err)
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
	var kept error
	if !snapshot.InOwnRepository(s.Record) && s.Record.Source.Imported {
		s.Phase = finished // The repository may be someone else's.
	} else {
		kept = s.removeDescriptor(ctx)
	}

	// A sync brings an imported snapshot back as it was. Any other record has the only copy of the
	// snapshot's access, so it stays.
	if kept != nil && !s.Record.Source.Imported && snapshot.InOwnRepository(s.Record) {
		return s.errorf(dfs.KindOf(kept), snapshot.Root(s.Record), "the store still has it: try again (%v)", kept)
	}

	op.Forget = true
	if _, err := jobclient.For(s.Client).RemoveSnapshot(ctx, op); err != nil && !repository.IsMissing(err) {
		return err
	}
	if kept != nil {
		return s.errorf(dfs.Conflict, snapshot.Root(s.Record),
			"the store still has it: the superuser can run 'forebay snapshot prune %s %s' (%v)",
			s.Record.Repository, s.Record.Name, kept)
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
	err = repo.RemoveDescriptor(ctx, s.Record)
	if dfs.IsKind(err, dfs.Corrupted) {
		return repo.RemoveName(ctx, s.Record.Name)
	}
	return err
}

func (s *Step) warnUnswept(place string, err error) {
	s.Warn(fmt.Sprintf("unused chunks and copies may remain: run 'forebay snapshot prune %s' later (%v)", place, err))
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
	for record, err := range admin.For(s.Superuser).KnownSnapshots(ctx, s.dir(), false) {
		if err != nil || record.Source.Id == own.Source.Id {
			return err
		}
	}
	return repo.RemoveDescriptor(ctx, own)
}

// prune removes the stored snapshot that the job names, if any, and then sweeps the repository.
func (s *Step) prune(ctx context.Context) error {
	spec := s.Spec.Snapshot
	if s.Phase == starting && spec.Name != "" {
		s.Phase = sweeping
		return s.removeStored(ctx, spec)
	}

	s.Phase = finished
	err := s.sweep(ctx, spec.Source)
	if err != nil && spec.Name != "" { // The snapshot is gone, as asked.
		s.warnUnswept(spec.Repository, err)
		return ctx.Err()
	}
	return err
}

// removeStored removes the descriptor with the job's name, unless this cluster has that snapshot.
func (s *Step) removeStored(ctx context.Context, spec *proto.SnapshotSpec) error {
	repo, err := s.openRepository(ctx, spec.Source)
	if err != nil {
		return err
	}

	stored, err := repo.Descriptor(ctx, spec.Name)
	if dfs.IsKind(err, dfs.Corrupted) {
		return repo.RemoveName(ctx, spec.Name)
	} else if err != nil {
		return err
	}

	for record, err := range admin.For(s.Superuser).KnownSnapshots(ctx, dfs.Root, true) {
		if err != nil {
			return err
		}
		if snapshot.Same(stored, record) {
			return s.errorf(dfs.Conflict, snapshot.Root(record), "the snapshot is in use: use 'forebay snapshot rm'")
		}
	}
	return repo.RemoveDescriptor(ctx, stored)
}

// sweep collects the garbage in the repository of source.
func (s *Step) sweep(ctx context.Context, source *proto.SnapshotSource) error {
	repo, err := s.openRepository(ctx, source)
	if err != nil {
		return err
	}

	removed, err := repo.Sweep(ctx)
	s.Count(&proto.JobCounts{Removed: removed})
	return err
}
