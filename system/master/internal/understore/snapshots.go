package understore

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// maxExamined is the number of known entries whose permissions are examined for a snapshot that
// another cluster has created. With more, only the superuser may read it at first.
const maxExamined = 4 << 20

var errUncertain = errors.New("the permissions of some entries are not known")

// Repository returns the snapshot repository of a directory, or NotFound if that has no store.
func (m *Manager) Repository(ctx context.Context, dir dfs.Path) (*repository.Repository, error) {
	at, err := m.Locate(ctx, dir)
	if err != nil {
		return nil, err
	}
	if at.Store == nil {
		return nil, dfs.Errorf(dfs.NotFound, "open repository", string(dir), "no under store is mounted there")
	}
	return &repository.Repository{Host: m.Host, Store: at.Store, Dir: ufs.Join(at.Rel, ufs.SnapshotRepository)}, nil
}

// SnapshotQuery returns the query that SyncSnapshots answers.
func SnapshotQuery(mount *mounttable.Mount, dir dfs.Path, name string) metasync.Query {
	q := metasync.Query{Path: dir.Join(ufs.SnapshotRepository), Interval: mount.SyncInterval, Snapshots: true}
	if name != "" {
		q.Path = q.Path.Join(name)
	}
	return q
}

// revalidateSnapshots answers a query that SnapshotQuery has returned.
func (m *Manager) revalidateSnapshots(ctx context.Context, q metasync.Query) error {
	if q.Path.Name() == ufs.SnapshotRepository {
		return m.SyncSnapshots(ctx, q.Path.Parent(), "")
	}
	return m.SyncSnapshots(ctx, q.Path.Parent().Parent(), q.Path.Name())
}

// SyncSnapshots makes the records of the dataset snapshots of dir agree with its own repository. If
// name is not empty, it syncs only that snapshot, with one request.
func (m *Manager) SyncSnapshots(ctx context.Context, dir dfs.Path, name string) error {
	mount, _ := m.State.Mounts().Resolve(dir)
	if mount == nil {
		return nil
	}

	if err := m.LoadIfUnknown(ctx, dir); err != nil {
		return err
	}
	if n, _, _, _ := m.State.Peek(dir); n == nil || !n.IsDir() {
		return nil
	}

	// The lock keeps a creation from publishing its record meanwhile, and dir in its place.
	lock, err := m.Evaluator.LockForSync(ctx, dir.Join(snapshot.DirName))
	if err != nil {
		return err
	}
	defer lock.Unlock()

	began := m.Host.Now()
	if err := m.syncSnapshotsLocked(ctx, lock, dir, name); err != nil {
		return dfs.Wrap(err, "look for dataset snapshots in", string(dir))
	}
	m.Syncer.MarkSynced(SnapshotQuery(mount, dir, name).Target(), began)
	return nil
}

func (m *Manager) syncSnapshotsLocked(ctx context.Context, lock *namespace.PathLock, dir dfs.Path, name string) error {
	if err := m.Evaluator.AwaitApplied(ctx); err != nil {
		return err
	}

	repo, err := m.Repository(ctx, dir)
	if err != nil {
		return err
	}

	known := m.State.DatasetSnapshots().Of(dir) // A removal may end while the store is being read.
	stored, err := readDescriptors(ctx, repo, name)
	if err != nil {
		return err
	}

	var gone []*proto.DatasetSnapshot
	taken := map[string]bool{}
	for _, s := range known {
		if (name == "" || s.Name == name) && isGone(s, stored) {
			gone = append(gone, s)
		} else {
			taken[s.Name] = true
		}
	}

	var found []*proto.DatasetSnapshot
	for _, s := range stored {
		if s.Damage == "" && s.Snapshot.Directory == "" && !taken[s.Snapshot.Name] && !m.belongsElsewhere(s.Snapshot) {
			found = append(found, s.Snapshot)
			taken[s.Snapshot.Name] = true
		}
	}

	found = found[:min(len(found), m.State.DatasetSnapshots().RoomIn(dir)+len(gone))]
	if len(gone)+len(found) == 0 {
		return nil
	}

	if _, err := repo.Store.Stat(ctx, ""); err != nil { // Its disk may not be mounted.
		return err
	}
	if err := m.makeRecords(ctx, repo, dir, found); err != nil {
		return err
	}
	return m.Evaluator.SyncSnapshots(ctx, lock, gone, found)
}

// CheckSnapshotAccess revalidates the known dataset snapshots after the credentials of their stores
// have changed. It forgets those whose descriptors are refused. It returns the roots of those with
// a refused file in a sample, whose cached data the caller must free.
func (m *Manager) CheckSnapshotAccess(ctx context.Context) (refused []dfs.Path, _ error) {
	for _, s := range m.State.DatasetSnapshots().All() {
		repo, err := m.Repository(ctx, dfs.Path(s.Repository))
		if err != nil {
			return nil, err
		}

		_, err = repo.Stored(ctx, s.Name)
		if dfs.IsKind(err, dfs.PermissionDenied) {
			err = m.forgetSnapshot(ctx, s)
		} else if err == nil {
			err = m.trySample(ctx, repo, s)
		}

		if dfs.IsKind(err, dfs.PermissionDenied) {
			refused = append(refused, snapshot.Root(s))
		} else if err != nil && !repository.IsDamage(err) {
			return nil, err
		}
	}
	return refused, nil
}

// trySample looks up the objects of some files of s, which in a bucket needs the permission to
// read.
func (m *Manager) trySample(ctx context.Context, repo *repository.Repository, s *proto.DatasetSnapshot) error {
	files, err := repo.Sample(ctx, s.Source)
	if err != nil {
		return err
	}

	data, err := m.Locate(ctx, dfs.Path(s.Directory))
	if err != nil {
		return err
	}

	return repository.ForEach(ctx, m.Host, len(files), func(i int) error {
		store := data.Store
		if files[i].MountId != s.Source.DataMount {
			store = repo.Store
		}
		if _, err := ufs.StatAs(ctx, store, files[i].UfsPath, false); !IsAbsent(err) {
			return err
		}
		return nil
	})
}

func (m *Manager) forgetSnapshot(ctx context.Context, s *proto.DatasetSnapshot) error {
	lock, err := m.Evaluator.LockForSync(ctx, snapshot.Root(s).Parent())
	if err != nil {
		return err
	}
	defer lock.Unlock()
	return m.Evaluator.SyncSnapshots(ctx, lock, []*proto.DatasetSnapshot{s}, nil)
}

// readDescriptors returns the descriptor with a name, or all if that is empty.
func readDescriptors(
	ctx context.Context, repo *repository.Repository, name string,
) (all []*proto.StoredSnapshot, _ error) {
	if name != "" {
		return repo.Stored(ctx, name)
	}

	for s, err := range repo.Descriptors(ctx, "") {
		if err != nil {
			return nil, err
		}
		if len(all) == namespace.MaxSnapshots {
			return nil, dfs.Errorf(dfs.NoSpace, "list", repo.Dir,
				"it has over %d descriptors: remove some in the store", namespace.MaxSnapshots)
		}
		all = append(all, s)
	}
	return all, nil
}

// isGone reports whether another cluster has removed s, given the descriptors in its directory.
func isGone(s *proto.DatasetSnapshot, stored []*proto.StoredSnapshot) bool {
	if s.Removing || !snapshot.InOwnRepository(s) {
		return false
	}

	return !slices.ContainsFunc(stored, func(d *proto.StoredSnapshot) bool {
		return d.Snapshot.Name == s.Name && (d.Damage != "" || snapshot.Same(d.Snapshot, s))
	})
}

// belongsElsewhere reports whether a descriptor of format 0, whose directory is a guess, is known
// to describe another directory.
func (m *Manager) belongsElsewhere(stored *proto.DatasetSnapshot) bool {
	return repository.HasFormat0(stored) && slices.ContainsFunc(m.State.DatasetSnapshots().All(),
		func(s *proto.DatasetSnapshot) bool { return snapshot.Same(s, stored) })
}

// makeRecords turns descriptors from the repository in dir into records. A manifest can name any
// object below dir, so a descriptor's access counts only as far as this cluster can confirm it.
func (m *Manager) makeRecords(
	ctx context.Context, repo *repository.Repository, dir dfs.Path, found []*proto.DatasetSnapshot,
) error {
	mount, rel := m.State.Mounts().Resolve(dir)
	var readers *proto.DatasetSnapshot
	for _, s := range found {
		var err error
		switch {
		case repository.HasFormat0(s): // It does not say who may read it.
			s.Owner, s.Mode = m.superuserName(), 0o400
		case mount.POSIX:
			err = m.limitByAuthor(ctx, repo, s)
		default:
			if readers == nil {
				readers, err = m.readersOf(ctx, mount, dir)
			}
			m.limitToReaders(s, readers)
		}

		if err != nil {
			return err
		}

		s.Directory, s.Repository = string(dir), string(dir)
		s.Source = &proto.SnapshotSource{
			Id: m.Host.Rand().Uint64() | 1, Root: s.Source.Root, Imported: true,
			DataMount: uint64(mount.ID), DataDir: rel, RepositoryMount: uint64(mount.ID), RepositoryDir: repo.Dir,
		}
	}
	return nil
}

// limitByAuthor leaves a snapshot in a file system to the superuser, unless the superuser has
// written its descriptor, as the servers of another cluster do.
func (m *Manager) limitByAuthor(ctx context.Context, repo *repository.Repository, s *proto.DatasetSnapshot) error {
	trusted, err := repo.WrittenBySuperuser(ctx, s, m.Superuser)
	if !trusted {
		s.Owner = m.superuserName()
		s.Mode = 0o400
	}
	return err
}

// limitToReaders gives a snapshot in a bucket to those whom both its creator and readers admit.
func (m *Manager) limitToReaders(s, readers *proto.DatasetSnapshot) {
	public := s.Mode == 0o444
	if public || s.Owner == readers.Owner {
		s.Owner = readers.Owner
	} else {
		s.Owner = m.superuserName()
	}

	if !public && s.Group != readers.Group {
		s.Mode &= 0o400
	}
	s.Group = readers.Group
	s.Mode &= readers.Mode
}

// readersOf returns an owner, a group and a mode that admit only users who may read all files below
// the directory p of a bucket, including those that the namespace has not loaded.
func (m *Manager) readersOf(ctx context.Context, mount *mounttable.Mount, p dfs.Path) (*proto.DatasetSnapshot, error) {
	readers := &proto.DatasetSnapshot{Owner: m.superuserName(), Mode: 0o444}
	narrow := func(n *inodestore.Inode) {
		a := namespace.PlainAttributes(n)
		alone := &proto.DatasetSnapshot{Mode: 0o444}
		snapshot.NarrowAccess(alone, n.IsDir(), a)
		if a.Owner != readers.Owner && alone.Mode != 0o444 {
			readers.Owner = m.superuserName()
		}
		snapshot.NarrowAccess(readers, n.IsDir(), a)
	}

	examined := 0
	err := m.Walk(ctx, p, func(at dfs.Path, n *inodestore.Inode) error {
		examined++
		if examined > maxExamined || n.Expected != "" { // A private object may be there, and not loaded.
			return errUncertain
		}
		if at == p {
			readers.Owner, readers.Group = n.Owner, n.Group
		}

		if n.Type != dfs.TypeSymlink {
			narrow(n)
		}
		if n.IsDir() {
			narrow(namespace.Discovered(mount, n, ufs.Entry{}))
			narrow(namespace.Discovered(mount, n, ufs.Entry{Dir: true}))
		}
		return nil
	})
	if errors.Is(err, errUncertain) {
		return &proto.DatasetSnapshot{Owner: m.superuserName(), Group: readers.Group, Mode: 0o400}, nil
	}
	return readers, err
}

func (m *Manager) superuserName() string { return cmp.Or(m.Superuser, "root") }
