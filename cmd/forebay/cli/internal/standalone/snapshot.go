package standalone

import (
	"cmp"
	"context"
	"iter"
	"os"
	"path"
	"strings"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cachedir"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// A FUSE mount of a dataset snapshot uses the cache of the live files, and has its root in
// .snapshot. Only if another store has the repository does it get a cache of its own, with this
// namespace.
const (
	dataDir       dfs.Path = "/data"
	repositoryDir dfs.Path = "/repository"
)

const opFind = "find dataset snapshot"

// Snapshot selects a dataset snapshot of a store.
type Snapshot struct {
	Name          string // or a digest; empty for the live files
	Below         string // the directory in the snapshot to serve; empty for all
	RepositoryURI string // the directory that has the repository, if not the store

	dir string // the snapshot's directory, below the root of the store
}

// SplitSnapshotURI splits STORE/.snapshot/NAME/DIR. It returns any other URI whole, and so a local
// path that exists, such as one in an NFS server's own snapshot.
func SplitSnapshotURI(uri string) (store string, s Snapshot, _ error) {
	store, rest, found := strings.Cut(uri+"/", "/"+snapshot.DirName+"/")
	if !found {
		return uri, s, nil
	}
	if _, err := os.Stat(strings.TrimPrefix(uri, "file://")); err == nil {
		return uri, s, nil
	}

	s.Name, s.Below, _ = strings.Cut(rest, "/")
	if s.Name == "" {
		return "", s, dfs.Errorf(dfs.InvalidArgument, "mount", uri, "add a name from 'forebay snapshot ls'")
	}
	return store, s, nil
}

// inOuterStore returns cfg for the store above the snapshot's directory whose cache it should use.
// It reports false if there is none.
func inOuterStore(ctx context.Context, cfg Config) (Config, bool) {
	_, driverOptions := splitOptions(cfg.Options)
	own, err := drivers.FindUserStore(ctx, cfg.URI, driverOptions)
	if err != nil || cfg.Snapshot.Name == "" || cfg.Snapshot.RepositoryURI != "" {
		return cfg, false
	}

	uri := cachedir.Covering(requestFor(cfg, own))
	if uri == "" || uri == own.URI {
		return cfg, false
	}

	outer, err := drivers.FindUserStore(ctx, uri, driverOptions)
	cfg.URI = uri
	cfg.Snapshot.dir = strings.TrimPrefix(own.URI, uri)
	return cfg, err == nil && cachedir.Exists(requestFor(cfg, outer))
}

// findRepository returns the store that has the snapshot's repository, or nil if that is data.
func findRepository(ctx context.Context, cfg Config, data *drivers.UserStore) (*drivers.UserStore, error) {
	uri := cfg.Snapshot.RepositoryURI
	if uri == "" {
		return nil, nil
	}

	_, options := splitOptions(optionsFor(uri, data.URI, cfg.Options))
	found, err := drivers.FindUserStore(ctx, uri, options)
	if err != nil || found.URI == data.URI {
		return nil, err
	}
	return found, nil
}

// storePath returns the path at which the store is mounted in the namespace.
func (s *Store) storePath() dfs.Path {
	if s.repository != nil {
		return dataDir
	}
	return dfs.Root
}

// openSnapshot records which directory the FUSE mount must show.
func (s *Store) openSnapshot(ctx context.Context) error {
	record, want := &s.Dir.Record, s.cfg.Snapshot
	record.Source = s.store.URI
	record.Snapshot = ""
	record.Digest = ""
	record.PrivateSnapshot = false
	if want.Name == "" {
		return nil
	}

	ctx, cancel := s.h.WithTimeout(ctx, checkTimeout)
	defer cancel()

	dir := dfs.Path(path.Join(string(s.storePath()), want.dir))
	found, err := s.selectSnapshot(admin.For(s.client).Snapshots(ctx, dir, false))
	switch {
	case found != nil:
		want.Name = found.Name
		record.Digest = digestOf(found)
		record.PrivateSnapshot = s.cfg.AllowOther && found.Mode == 0o400
	case !repository.IsMissing(err):
		return err
	}

	// Without a record, the store may have a real directory there.
	below := path.Join(snapshot.DirName, want.Name, want.Below)
	root, statErr := s.client.Stat(ctx, path.Join(string(dir), below))
	if statErr == nil && !root.IsDir() {
		statErr = dfs.Errorf(dfs.NotDirectory, "mount", below, "name a directory")
	}
	if statErr != nil {
		return cmp.Or(err, statErr)
	}

	record.Snapshot = root.Path
	record.Source += want.dir + "/" + below
	return nil
}

// selectSnapshot returns the snapshot with the configured name or digest.
func (s *Store) selectSnapshot(all iter.Seq2[*proto.DatasetSnapshot, error]) (*proto.DatasetSnapshot, error) {
	want := s.cfg.Snapshot
	for one, err := range all {
		if repository.IsMissing(err) {
			break
		} else if err != nil {
			return nil, err
		}

		if !one.Removing && one.Source != nil && (one.Name == want.Name || digestOf(one) == want.Name) {
			return one, nil
		}
	}

	return nil, dfs.Errorf(dfs.NotFound, opFind, want.Name, "%s does not have it: see 'forebay snapshot ls'; "+
		"one that was created with --manifest-to or --copy-to needs that place as --manifest-from",
		cmp.Or(want.RepositoryURI, s.store.URI+want.dir))
}

func digestOf(s *proto.DatasetSnapshot) string {
	return repository.DigestText(s.GetSource().GetRoot().GetDigest())
}

// attachWithRepository mounts the store m and the repository, and imports the dataset snapshot.
func (s *Store) attachWithRepository(ctx context.Context, m admin.Mount) error {
	access, err := check(ctx, s.h, s.cfg, s.repository, false)
	if err != nil {
		return err
	}
	s.Dir.Record.PublicRepository = access.Public

	if err := s.attach(ctx, m, s.Dir.Record.POSIX); err != nil {
		return err
	}

	o := admin.SnapshotOptions{Repository: repositoryDir, Owner: m.Options[ufs.OptionOwner]}
	if !s.Dir.Record.POSIX { // Admit the users who could read the live files.
		modes, _ := ufs.ParseModes(m.Options) // The master has accepted them.
		o.Mode = new(0o444 & modes.File & modes.Dir & (modes.Dir << 2))
	}

	m.Path = repositoryDir
	m.URI = s.repository.URI
	m.Options, _ = splitOptions(nil)
	if err := s.attach(ctx, m, access.POSIX); err != nil {
		return err
	}
	return s.importSnapshot(ctx, o)
}

// importSnapshot imports the dataset snapshot, unless an earlier run has. It replaces another one
// with the same name, which takes snapshot.Lease.
func (s *Store) importSnapshot(ctx context.Context, o admin.SnapshotOptions) error {
	ctx, cancel := s.h.WithTimeout(ctx, checkTimeout+snapshot.Lease)
	defer cancel()

	a := admin.For(s.client)
	stored, err := s.selectSnapshot(func(yield func(*proto.DatasetSnapshot, error) bool) {
		for one, err := range a.StoredSnapshots(ctx, repositoryDir) {
			if !yield(one.GetSnapshot(), err) {
				return
			}
		}
	})
	if err != nil {
		return err
	}

	old, err := a.Snapshot(ctx, dataDir, stored.Name)
	if err == nil && !old.Removing && digestOf(old) == digestOf(stored) {
		return nil
	} else if err == nil {
		_, err = a.RemoveSnapshot(ctx, dataDir, stored.Name)
	}
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	_, err = a.ImportSnapshot(ctx, dataDir, stored.Name, o)
	return err
}
