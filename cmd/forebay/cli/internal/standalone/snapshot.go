package standalone

import (
	"bytes"
	"context"
	"strings"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// The dataset snapshots of a store have a cache directory of their own, with this namespace.
const (
	dataDir       dfs.Path = "/data"
	repositoryDir dfs.Path = "/repository" // only if another store has the repository
)

const opFind = "find dataset snapshot"

// storedSnapshot is the dataset snapshot that a FUSE mount shows.
type storedSnapshot struct {
	repository *drivers.UserStore
	separate   bool // repository is not the store with the data

	// These fields are not set when resuming.
	access drivers.Access // to repository, if that is separate
	record *proto.DatasetSnapshot
}

// findSnapshot finds cfg.Snapshot, whose files are in data.
func findSnapshot(ctx context.Context, h host.Host, cfg Config, data *drivers.UserStore) (*storedSnapshot, error) {
	s, err := findRepository(ctx, cfg, data)
	if err != nil || cfg.Resuming {
		return s, err
	}

	if s.separate {
		s.access, err = check(ctx, h, cfg, s.repository, false)
		if err != nil {
			return nil, err
		}
	}

	ctx, cancel := h.WithTimeout(ctx, checkTimeout)
	defer cancel()

	store, err := drivers.Open(ctx, h, s.repository.URI, s.repository.Options)
	if err != nil {
		return nil, err
	}
	defer func() { _ = store.Close() }() // Nothing was written.

	find := findByName
	if strings.HasPrefix(cfg.Snapshot, "sha256:") {
		find = findByDigest
	}

	s.record, err = find(ctx, &repository.Repository{Host: h, Store: store, Dir: ufs.SnapshotRepository}, cfg.Snapshot)
	if dfs.IsKind(err, dfs.NotFound) {
		err = dfs.Errorf(dfs.NotFound, opFind, cfg.Snapshot, "%s/%s does not have it: STORE must be the snapshot's "+
			"own directory, and --manifest-from the one that got its manifest",
			s.repository.URI, ufs.SnapshotRepository)
	}
	return s, err
}

// findRepository finds the store with the repository. It gets the options of the data's store if
// both are of one kind.
func findRepository(ctx context.Context, cfg Config, data *drivers.UserStore) (*storedSnapshot, error) {
	if cfg.RepositoryURI == "" {
		return &storedSnapshot{repository: data}, nil
	}

	_, options := splitOptions(cfg.Options)
	dataScheme, _, _ := ufs.SplitURI(data.URI)
	if scheme, _, _ := ufs.SplitURI(cfg.RepositoryURI); scheme != dataScheme {
		clear(options)
	}

	found, err := drivers.FindUserStore(ctx, cfg.RepositoryURI, options)
	if err != nil || found.URI == data.URI {
		return &storedSnapshot{repository: data}, err
	}
	return &storedSnapshot{repository: found, separate: true}, nil
}

func findByName(ctx context.Context, repo *repository.Repository, name string) (*proto.DatasetSnapshot, error) {
	if err := dfs.CheckName(name); err != nil {
		return nil, err
	}

	found, err := repo.Named(ctx, name, nil)
	if err != nil {
		return nil, err
	}

	first := found[0].Snapshot
	for _, s := range found {
		if s.Damage != "" {
			return nil, dfs.Errorf(dfs.Corrupted, opFind, name, "%s", s.Damage)
		}
		if !bytes.Equal(digestOf(s.Snapshot), digestOf(first)) {
			return nil, dfs.Errorf(dfs.Conflict, opFind, name,
				"several have this name: give a digest, such as %s or %s",
				repository.DigestText(digestOf(first)), repository.DigestText(digestOf(s.Snapshot)))
		}
	}
	return first, nil
}

func findByDigest(ctx context.Context, repo *repository.Repository, text string) (*proto.DatasetSnapshot, error) {
	digest, err := repository.ParseDigest(text)
	if err != nil {
		return nil, err
	}

	for s, err := range repo.Descriptors(ctx, "") {
		if err != nil || bytes.Equal(digestOf(s.Snapshot), digest) {
			return s.GetSnapshot(), err
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, opFind, text, "no descriptor has this digest")
}

func digestOf(s *proto.DatasetSnapshot) []byte { return s.GetSource().GetRoot().GetDigest() }

// attachSnapshot mounts the data's store m and the repository, and imports the dataset snapshot.
func (s *Store) attachSnapshot(ctx context.Context, m admin.Mount) error {
	m.Path = dataDir
	m.ReadOnly = true
	if err := s.attach(ctx, m, s.Dir.Record.POSIX); err != nil {
		return err
	}

	wanted := s.snapshot.record
	o := admin.SnapshotOptions{Digest: digestOf(wanted), Owner: m.Options[ufs.OptionOwner]}
	if s.cfg.AllowOther && !s.Dir.Record.POSIX { // Admit the users who could read the live files.
		modes, _ := ufs.ParseModes(m.Options) // The master has accepted them.
		o.Mode = new(0o444 & modes.File & modes.Dir & (modes.Dir << 2))
	}

	if s.snapshot.separate {
		o.Repository = repositoryDir
		m.Path = repositoryDir
		m.URI = s.snapshot.repository.URI
		m.Options, _ = splitOptions(nil)
		if err := s.attach(ctx, m, s.snapshot.access.POSIX); err != nil {
			return err
		}
	}

	s.Dir.Record.Snapshot = dataDir.Join(snapshot.DirName).Join(wanted.Name)
	s.Dir.Record.Digest = repository.DigestText(o.Digest)
	return s.importSnapshot(ctx, wanted.Name, o)
}

// importSnapshot imports a dataset snapshot, unless an earlier run has. It replaces another one
// with the same name, which takes snapshot.Lease.
func (s *Store) importSnapshot(ctx context.Context, name string, o admin.SnapshotOptions) error {
	ctx, cancel := s.h.WithTimeout(ctx, checkTimeout+snapshot.Lease)
	defer cancel()

	a := admin.For(s.client)
	old, err := a.Snapshot(ctx, dataDir, name)
	if err == nil {
		if !old.Removing && bytes.Equal(digestOf(old), o.Digest) {
			return nil
		}

		s.cfg.Log.Warn("the name of the dataset snapshot had another digest at the last mount",
			"name", name, "was", repository.DigestText(digestOf(old)))
		_, err = a.RemoveSnapshot(ctx, dataDir, name)
	}

	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	_, err = a.ImportSnapshot(ctx, dataDir, name, o)
	return err
}
