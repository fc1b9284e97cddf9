package snapshotjob

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot/repository"
)

// importStored finds a stored snapshot in one step, and publishes it in the next.
func (s *Step) importStored(ctx context.Context) error {
	if s.Phase == publishing {
		s.Phase = finished
		return jobclient.For(s.Client).AddSnapshot(ctx, s.Record)
	}

	spec := s.Spec.Snapshot
	repo, err := s.openRepository(ctx, spec.Source)
	if err != nil {
		return err
	}

	stored, err := repo.Descriptor(ctx, spec.Name)
	if err != nil {
		return err
	}

	if _, err := repo.Chunk(ctx, stored.Source.Root); repository.IsMissing(err) {
		return s.errorf(dfs.Corrupted, s.dir(), "the manifest is missing: restore the repository (%v)", err)
	} else if err != nil {
		return err
	}

	s.Record = s.newRecord()
	s.Record.Source.Root = stored.Source.Root
	s.Record.Source.Imported = true
	s.Record.Created = stored.Created
	s.Record.Protection = stored.Protection
	s.Record.Mode = *cmp.Or(spec.Mode, new(uint32(0o400)))
	s.Phase = publishing
	return nil
}
