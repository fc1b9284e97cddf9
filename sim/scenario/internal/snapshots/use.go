package snapshots

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// This file has the steps that use an existing snapshot.

func (t *trial) list(ctx context.Context, s *slot) error {
	files := map[string]int64{}
	err := t.Client.WalkDir(ctx, t.root(s), func(name string, status *dfs.FileStatus, err error) error {
		if err == nil && !status.IsDir() {
			files[strings.TrimPrefix(name, t.root(s)+"/")] = status.Length
		}
		return err
	})

	s.CheckError("list it", err)
	if err == nil {
		s.CheckListing(files)
	}
	return err
}

// read reads all files, and some of the live files that may share their cached data.
func (t *trial) read(ctx context.Context, s *slot) error {
	for _, name := range slices.Sorted(maps.Keys(s.Files)) {
		if slices.Contains(foreignFiles, name) && t.Rand.IntN(4) == 0 {
			_, _ = t.Client.ReadFile(ctx, string(t.dir)+"/"+name) // Other operations check live files.
		}

		data, err := t.Client.ReadFile(ctx, t.root(s)+"/"+name)
		if err := s.CheckRead(name, data, err); err != nil {
			return err
		}
	}
	return nil
}

// readAsGuest reads as another user, through a client that has the owner's grant and chunks.
func (t *trial) readAsGuest(ctx context.Context, s *slot) error {
	name := t.root(s) + "/" + fixedFile
	data, err := t.guest.ReadFile(ctx, name)
	if !s.private {
		return s.CheckRead(fixedFile, data, err)
	}

	if _, hidden := t.guest.Stat(ctx, name); err == nil || hidden == nil {
		s.Report("it is private, but another user can access %s", fixedFile)
	}

	for _, err := range t.guest.List(ctx, t.root(s)) {
		if err == nil {
			s.Report("it is private, but another user can list it")
		}
	}
	return nil
}

func (t *trial) diff(ctx context.Context, s *slot) error {
	to := &t.slots[t.Rand.IntN(len(t.slots))]
	if to.phase != ready || to.Files == nil {
		return nil
	}

	changes := map[string]string{}
	for c, err := range t.api.DiffSnapshots(ctx, t.dir, s.name, to.name) {
		if err != nil {
			s.CheckError("compare it", err)
			return err
		}
		if !c.Directory && c.Change != "attributes" { // The model has no modification times.
			changes[c.Path] = c.Change
		}
	}

	s.CheckDiff(to.DatasetSnapshot, changes)
	return nil
}

func (t *trial) verify(ctx context.Context, s *slot) error {
	var damaged []string
	for part, err := range t.api.VerifySnapshot(ctx, t.dir, s.name) {
		if err != nil {
			s.CheckError("verify it", err)
			return err
		}
		for _, d := range part.Damage {
			damaged = append(damaged, d.Path)
		}
	}

	s.CheckDamage(damaged, t.stored)
	return nil
}

// free makes later reads depend on the store.
func (t *trial) free(ctx context.Context, s *slot) error {
	_, err := t.api.RunJob(ctx, &proto.JobSpec{Kind: job.Free, Paths: []string{t.root(s)}, Force: true})
	return err
}

func (t *trial) pin(ctx context.Context, s *slot) error {
	return pick(t, t.Client.Pin, t.Client.Unpin)(ctx, t.root(s))
}
