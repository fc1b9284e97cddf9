package namespace

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on the number of dataset snapshots, whose records every master keeps in memory.
const (
	MaxSnapshots             = 16_384
	maxSnapshotsPerUser      = 2048 // except for those that the superuser adds
	maxSnapshotsPerDirectory = 1024
)

const (
	opAddSnapshot    = "add dataset snapshot"
	opChangeSnapshot = "change dataset snapshot"
	opRemoveSnapshot = "remove dataset snapshot"
)

// rootInode returns an inode with the permissions of s. It is not in the tree.
func rootInode(s *proto.DatasetSnapshot) *inodestore.Inode {
	return &inodestore.Inode{Name: s.Name, Type: dfs.TypeDirectory, Owner: s.Owner, Group: s.Group, Mode: s.Mode}
}

// CheckSnapshotReader returns PermissionDenied unless the mode of s and the scope of r let r read
// all of s. It does not check the directories above s.
func CheckSnapshotReader(r *Request, s *proto.DatasetSnapshot) error {
	const op = "open dataset snapshot"
	root := snapshot.Root(s)
	if scope := r.Identity.Scope; !scope.Contains(root) {
		return scope.Refusal(op, string(root))
	}
	return checkAccess(r, rootInode(s), permRead, op, root)
}

// ErrNoSnapshot returns the error for a dataset snapshot that does not exist.
func ErrNoSnapshot(op string, dir dfs.Path, name string) error {
	return dfs.Errorf(dfs.NotFound, op, string(dir), "it has no dataset snapshot %q: see 'forebay snapshot ls'", name)
}

// Directory returns the directory at p, if r has the permissions perm on it. Call it inside View.
func Directory(t inodestore.Reader, r *Request, p dfs.Path, perm uint32, op string) (*inodestore.Inode, error) {
	return directoryAt(t, r, p, perm, op)
}

func directoryAt(t tree, r *Request, p dfs.Path, perm uint32, op string) (*inodestore.Inode, error) {
	f, err := lookup(t, r, p)
	if err == nil {
		err = f.mustExist(op, p)
	}
	if err != nil {
		return nil, dfs.Wrap(err, op, string(p))
	}

	if !f.inode.IsDir() {
		return nil, errBelowFile(f.inode, p)
	}
	return f.inode, checkAccess(r, f.inode, perm, op, p)
}

// CheckOutsideSnapshots returns ReadOnly if a dataset snapshot forbids changing one of paths. A
// path lock keeps the result valid.
func (e *Evaluator) CheckOutsideSnapshots(op string, paths ...dfs.Path) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.snapshots.checkWritable(e.view, op, paths...)
}

func (t *txn) putSnapshot(s *proto.DatasetSnapshot) {
	value, _ := s.MarshalVT() // It cannot fail.
	t.putRecord(inodestore.TableSnapshot, []byte(directoryKey(s)), value)

	e := t.e
	if old := e.snapshots.Get(dfs.Path(s.Directory), s.Name); len(old.GetPinned()) > len(s.Pinned) {
		t.then(func() { e.stalePins.Store(true) })
	}
}

func (t *txn) deleteSnapshot(s *proto.DatasetSnapshot) {
	t.deleteRecord(inodestore.TableSnapshot, []byte(directoryKey(s)))
	e := t.e
	t.then(func() {
		if len(s.Pinned) > 0 {
			e.stalePins.Store(true)
		}

		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.lastGrants, s.Source.Id)
	})
}

// CheckSnapshot validates the fields of a new record.
func CheckSnapshot(s *proto.DatasetSnapshot) error {
	if s.GetSource().GetId() == 0 || !manifest.ValidRef(s.Source.Root) || s.Removing || len(s.Pinned) > 0 {
		return dfs.Errorf(dfs.InvalidArgument, opAddSnapshot, s.GetDirectory(),
			"a new record needs an ID and a manifest, and cannot be pinned or removed")
	}
	if err := dfs.CheckName(s.Name); err != nil {
		return err
	}

	for _, text := range []string{s.Directory, s.Repository, string(snapshot.Root(s))} {
		if p, err := dfs.ParsePath(text); err != nil || string(p) != text {
			return cmp.Or[error](err, dfs.Errorf(dfs.InvalidArgument, opAddSnapshot, text, "the path is not clean"))
		}
	}
	return checkSnapshotAccess(opAddSnapshot, s)
}

func checkSnapshotAccess(op string, s *proto.DatasetSnapshot) error {
	if s.Mode&^0o444 != 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, string(snapshot.Root(s)),
			"mode %04o: want only read permissions, as in 0440", s.Mode)
	}
	return cmp.Or(
		dfs.CheckSize("the owner's name", len(s.Owner), dfs.MaxUserBytes),
		dfs.CheckSize("the group's name", len(s.Group), dfs.MaxUserBytes))
}

// AddSnapshot implements proto.AddSnapshot for a record that has passed CheckSnapshot. The caller
// must have synced the path of its root.
func (e *Evaluator) AddSnapshot(ctx context.Context, r Request, s *proto.DatasetSnapshot) (*Proposal, error) {
	// These paths conflict with the locks on the two directories, but not on their files.
	paths := []dfs.Path{snapshot.Root(s), dfs.Path(s.Repository).Join(ufs.SnapshotRepository)}
	r.addsSnapshot = true

	return e.do(ctx, r, paths, func(t *txn) error {
		old := e.snapshots.Get(dfs.Path(s.Directory), s.Name)
		if old != nil && old.Source.Id == s.Source.Id && !old.Removing {
			return nil
		}

		t.putSnapshot(s)
		if err := cmp.Or(e.checkSnapshotCreator(&r, s), e.checkSnapshotSource(s)); err != nil {
			return err
		}
		if old != nil && !old.Removing && old.Source.Imported && !s.Source.Imported && snapshot.Same(old, s) {
			return nil // A sync has found the descriptor first.
		}
		return cmp.Or(e.checkSnapshotName(s), e.checkSnapshotCount(&r, s))
	})
}

// SyncSnapshots forgets the snapshots in gone, and adds records for those in found, as far as the
// limits allow. lock is on the virtual directory of all of them.
func (e *Evaluator) SyncSnapshots(ctx context.Context, lock *PathLock, gone, found []*proto.DatasetSnapshot) error {
	var last *Proposal
	for _, s := range slices.Concat(gone, found) {
		p, err := e.do(ctx, *rootRequest(lock), lock.paths, func(t *txn) error {
			old := e.snapshots.Get(dfs.Path(s.Directory), s.Name)
			switch {
			case slices.Contains(found, s):
				if old == nil && CheckSnapshot(s) == nil && e.checkSnapshotCount(rootRequest(lock), s) == nil {
					t.putSnapshot(s)
				}
			case old != nil && old.Source.Id == s.Source.Id && !old.Removing:
				t.deleteSnapshot(old)
			}
			return nil
		})
		if err != nil {
			return err
		}
		last = p
	}
	return last.Wait(ctx)
}

func (e *Evaluator) checkSnapshotCreator(r *Request, s *proto.DatasetSnapshot) error {
	if !r.super() && (s.Source.Imported || s.Owner != r.Identity.User) {
		return dfs.Errorf(dfs.PermissionDenied, opAddSnapshot, s.Directory,
			"only the superuser may import a dataset snapshot, or give it another owner")
	}

	dir, err := directoryAt(e.view, r, dfs.Path(s.Directory), permRead|permExecute, opAddSnapshot)
	if err != nil {
		return err
	}
	if err := CheckMaySnapshot(r, dir, dfs.Path(s.Directory)); err != nil {
		return err
	}

	_, err = directoryAt(e.view, r, dfs.Path(s.Repository), permWrite|permExecute, opAddSnapshot)
	return err
}

// CheckMaySnapshot returns PermissionDenied unless r owns the directory dir at p, or may write to
// it. Reading is not enough, because a snapshot takes a name there, and keeps dir from being moved.
func CheckMaySnapshot(r *Request, dir *inodestore.Inode, p dfs.Path) error {
	if dir.Owner == r.Identity.User || checkAccess(r, dir, permWrite, opAddSnapshot, p) == nil {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, opAddSnapshot, string(p), "user %q neither owns the directory nor may "+
		"write to it: ask its owner %q for a snapshot, or copy the files to a directory of your own",
		r.Identity.User, dir.Owner)
}

// checkSnapshotSource checks that the directories of s are still where its job has found them.
// Mounts change only under path locks, so the applied mount table is current.
func (e *Evaluator) checkSnapshotSource(s *proto.DatasetSnapshot) error {
	data, dataDir := e.m.Mounts().Resolve(dfs.Path(s.Directory))
	repository, parent := e.m.Mounts().Resolve(dfs.Path(s.Repository))
	sameData := data != nil && uint64(data.ID) == s.Source.DataMount && dataDir == s.Source.DataDir
	sameRepository := repository != nil && uint64(repository.ID) == s.Source.RepositoryMount &&
		ufs.Join(parent, ufs.SnapshotRepository) == s.Source.RepositoryDir
	if !sameData || !sameRepository {
		return dfs.Errorf(dfs.InvalidArgument, opAddSnapshot, s.Directory,
			"it or its repository is now in another under store: create the snapshot again")
	}
	return e.snapshots.checkWritable(e.view, opAddSnapshot, dfs.Path(s.Directory), dfs.Path(s.Repository))
}

func (e *Evaluator) checkSnapshotName(s *proto.DatasetSnapshot) error {
	root := string(snapshot.Root(s))
	if e.snapshots.Get(dfs.Path(s.Directory), s.Name) != nil {
		return dfs.Errorf(dfs.AlreadyExists, opAddSnapshot, root,
			"a dataset snapshot has this name: choose another one, or run 'forebay snapshot rm' first")
	}

	hidden, err := hiddenBy(e.view, s)
	if hidden != "" {
		return dfs.Errorf(dfs.AlreadyExists, opAddSnapshot, root, "it would hide the existing %s: rename that first",
			hidden)
	}
	return err
}

// hiddenBy returns the path of a real entry whose place s or its virtual directory takes, or "".
func hiddenBy(t tree, s *proto.DatasetSnapshot) (dfs.Path, error) {
	root := snapshot.Root(s)
	f, err := lookup(t, &Request{Identity: dfs.Identity{User: "root"}}, root)
	switch {
	case dfs.IsKind(err, dfs.NotDirectory):
		return root.Parent(), nil
	case err == nil && f.inode != nil:
		return root, nil
	}
	return "", err
}

// checkSnapshotCount enforces the limits, and that IDs are unique, because a token names only that.
func (e *Evaluator) checkSnapshotCount(r *Request, s *proto.DatasetSnapshot) error {
	owned := 0
	for _, other := range e.snapshots.All() {
		if other.Source.Id == s.Source.Id {
			return dfs.Errorf(dfs.InvalidArgument, opAddSnapshot, s.Directory, "its ID is taken: create it again")
		}
		if other.Owner == s.Owner {
			owned++
		}
	}

	full := func(what string, limit int) error {
		return dfs.Errorf(dfs.NoSpace, opAddSnapshot, s.Directory,
			"a %s can have %d dataset snapshots: remove one with 'forebay snapshot rm'", what, limit)
	}

	switch {
	case len(e.snapshots.Of(dfs.Path(s.Directory))) >= maxSnapshotsPerDirectory:
		return full("directory", maxSnapshotsPerDirectory)
	case owned >= maxSnapshotsPerUser && !r.super():
		return full("user", maxSnapshotsPerUser)
	case len(e.snapshots.All()) >= MaxSnapshots:
		return full("cluster", MaxSnapshots)
	}
	return nil
}

// RoomIn returns how many more snapshots a sync may find in dir. Any writer of a store can add
// descriptors, so those leave half of the records to the cluster's own snapshots.
func (t *SnapshotTable) RoomIn(dir dfs.Path) int {
	return max(min(maxSnapshotsPerDirectory-len(t.Of(dir)), MaxSnapshots/2-len(t.All())), 0)
}

// findSnapshot returns a copy of a record, and the inode of its directory. The caller holds e.mu.
func (e *Evaluator) findSnapshot(
	r *Request, op string, p dfs.Path, name string,
) (*proto.DatasetSnapshot, *inodestore.Inode, error) {
	dir, err := directoryAt(e.view, r, p, permExecute, op)
	if err != nil {
		return nil, nil, err
	}

	s := e.snapshots.Get(p, name)
	if s == nil {
		return nil, nil, ErrNoSnapshot(op, p, name)
	}
	return protobuf.CloneOf(s), dir, nil
}

// SetSnapshotAccess changes a snapshot of the directory p, by the rules of chmod(2) and chown(2).
func (e *Evaluator) SetSnapshotAccess(
	ctx context.Context, r Request, p dfs.Path, op *proto.SetSnapshotAccess,
) (*Proposal, error) {
	return e.do(ctx, r, nil, func(t *txn) error {
		s, _, err := e.findSnapshot(&r, opChangeSnapshot, p, op.Name)
		if err != nil {
			return err
		}

		n := rootInode(s)
		root := snapshot.Root(s)
		change := &proto.SetAttribute{Owner: op.Owner, Group: op.Group, Mode: cmp.Or(op.Mode, &s.Mode)}
		if err := checkChange(&r, n, change, root); err != nil {
			return err
		}

		s.Owner = *cmp.Or(op.Owner, &s.Owner)
		s.Group = *cmp.Or(op.Group, &s.Group)
		s.Mode = *change.Mode
		t.putSnapshot(s)
		return checkSnapshotAccess(opChangeSnapshot, s)
	})
}

// RemoveSnapshot implements proto.RemoveSnapshot for the directory p. It returns Unavailable if it
// is too early to forget the snapshot.
func (e *Evaluator) RemoveSnapshot(
	ctx context.Context, r Request, p dfs.Path, op *proto.RemoveSnapshot,
) (*Proposal, error) {
	return e.do(ctx, r, nil, func(t *txn) error {
		s, dir, err := e.findSnapshot(&r, opRemoveSnapshot, p, op.Name)
		switch {
		case err != nil:
			return err
		case op.Id != 0 && op.Id != s.Source.Id:
			return ErrNoSnapshot(opRemoveSnapshot, p, op.Name)
		case !r.super() && r.Identity.User != s.Owner && r.Identity.User != dir.Owner:
			return dfs.Errorf(dfs.PermissionDenied, opRemoveSnapshot, string(snapshot.Root(s)),
				"user %q owns neither it nor its directory", r.Identity.User)
		case op.Forget:
			return t.forgetSnapshot(s)
		case s.Removing:
			return nil
		}

		s.Removing = true
		s.Pinned = nil
		t.putSnapshot(s)
		t.then(func() { e.noteLastGrant(s) })
		return nil
	})
}

// noteLastGrant records that the masters have stopped granting s by now.
func (e *Evaluator) noteLastGrant(s *proto.DatasetSnapshot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastGrants[s.Source.Id] = e.h.Now()
}

func (t *txn) forgetSnapshot(s *proto.DatasetSnapshot) error {
	e := t.e
	root := string(snapshot.Root(s))
	if !s.Removing {
		return dfs.Errorf(dfs.InvalidArgument, opRemoveSnapshot, root, "it must be marked as removed first")
	}
	if last, stopped := e.lastGrants[s.Source.Id]; !stopped || e.h.Now().Sub(last) < snapshot.Lease {
		return dfs.Errorf(dfs.Unavailable, opRemoveSnapshot, root, "clients may use it for up to %v: retry",
			snapshot.Lease)
	}

	t.deleteSnapshot(s)
	return nil
}

// SnapshotProblems describes up to limit known entries that dataset snapshots hide.
func (m *StateMachine) SnapshotProblems(limit int) (problems []string) {
	for _, s := range m.DatasetSnapshots().All() {
		if hidden, _ := hiddenBy(m.store, s); hidden != "" && len(problems) < limit {
			problems = append(problems, fmt.Sprintf("a dataset snapshot hides the under store's %s: "+
				"rename that in the store, or run 'forebay snapshot rm %s %s'", hidden, s.Directory, s.Name))
		}
	}
	return problems
}
