package snapshotjob

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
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

	found, err := repo.Named(ctx, spec.Name, spec.Digest)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(found, isDamaged); i >= 0 {
		return s.errorf(dfs.Corrupted, "", "%s", found[i].Damage)
	}
	if err := s.checkUnambiguous(found); err != nil {
		return err
	}

	stored := found[0].Snapshot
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

func isDamaged(s *proto.StoredSnapshot) bool { return s.Damage != "" }

// checkUnambiguous returns Conflict unless the snapshots have one manifest.
func (s *Step) checkUnambiguous(found []*proto.StoredSnapshot) error {
	var digests []string
	for _, stored := range found {
		digests = append(digests, repository.DigestText(stored.Snapshot.Source.Root.GetDigest()))
	}
	slices.Sort(digests)
	digests = slices.Compact(digests)
	if len(digests) == 1 {
		return nil
	}

	const shown = 3 // More do not fit into a job's reason.
	return s.errorf(dfs.Conflict, "",
		"%d stored snapshots have this name: choose with --digest, from 'forebay snapshot ls --stored': %s",
		len(digests), strings.Join(digests[:min(len(digests), shown)], ", "))
}
