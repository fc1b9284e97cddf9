package snapshots

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the steps in which another cluster changes the repository in dataDir.

var (
	probeForeignCreated = host.NewProbe("another cluster's dataset snapshot appears")
	probeForeignRemoved = host.NewProbe("a dataset snapshot that another cluster has removed disappears")
)

func (t *trial) repository() *repository.Repository {
	dir := ufs.Join(dataDir, ufs.SnapshotRepository)
	return &repository.Repository{Host: t.Node, Store: t.store.On(t.Node), Dir: dir}
}

// createAsForeigner stores the manifest of from under an unused name. This cluster must find it.
func (t *trial) createAsForeigner(ctx context.Context, from *slot) error {
	free := slices.IndexFunc(t.slots[:], func(s slot) bool { return s.phase == unused })
	if from.elsewhere || free < 0 {
		return nil
	}

	repo := t.repository()
	d, err := repo.Descriptor(ctx, from.name)
	if err != nil {
		return err
	}

	s := &t.slots[free]
	t.Seq++
	d.Name = s.name
	d.Source.Id = uint64(t.Seq)
	d.Created += int64(t.Seq)
	if err := repo.PutDescriptor(ctx, d); err != nil {
		t.renew(s)
		return err
	}

	// During an outage, a name that the cluster has not seen may be missing.
	if _, err := t.Client.Stat(ctx, t.root(s)); err != nil {
		if t.Run.FaultFree() {
			from.Report("another cluster's snapshot %s does not appear: %v", s.name, err)
		}
		t.renew(s)
		return err
	}

	*s = *from
	s.name = d.Name
	probeForeignCreated.Reached(t.Node)
	return nil
}

// removeAsForeigner removes the descriptor of s. This cluster must forget s when it next looks.
func (t *trial) removeAsForeigner(ctx context.Context, s *slot) error {
	if s.elsewhere {
		return nil
	}

	err := t.repository().RemoveName(ctx, s.name)
	if err == nil {
		_, err = t.api.Snapshot(ctx, t.dir, s.name)
		if err == nil && t.Run.FaultFree() {
			s.Report("it is listed after another cluster has removed it")
		}
	}

	if !dfs.IsKind(err, dfs.NotFound) {
		t.renew(s)
		return err
	}

	s.phase = removed
	probeForeignRemoved.Reached(t.Node)
	return t.Node.Sleep(ctx, snapshot.Lease)
}
