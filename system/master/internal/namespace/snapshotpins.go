package namespace

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// The masters read no manifests. To pin a tree of a dataset snapshot, a client first adds it to the
// snapshot's record, and then sends the cache keys of its files and chunks. Each key gets a pin
// record with the tree's ID, which counts only while the snapshot lists that tree. So unpinning is
// one change, and PurgeSnapshotPins deletes the pin records later.

// Limits on the pins in dataset snapshots.
const (
	maxPinnedTrees     = 64 // of one snapshot, because each grant lists them
	maxPinnedPathBytes = 8 << 10
	maxPinRecords      = 1 << 27 // in the cluster
)

const opPinSnapshot = "change pins in"

// metaPinRecords is the key in TableMeta of the number of snapshots' records in TableSharedPin.
var metaPinRecords = []byte("snapshot-pins")

// treeID identifies a pinned tree of a dataset snapshot.
type treeID uint64

func treeIDOf(s *proto.DatasetSnapshot, tree string) treeID {
	return treeID(snapshot.DeriveKey(s.Source.Id, 0, tree).Inode)
}

const versionKeyBytes = 16

func versionKey(f dfs.FileVersion) []byte {
	return binary.BigEndian.AppendUint64(idKey(uint64(f.Inode)), f.Version)
}

// pinKeys returns the keys of a pin record in TableSharedPin and in TablePinnedTree.
func pinKeys(tree treeID, f dfs.FileVersion) (byFile, byTree []byte) {
	return append(versionKey(f), idKey(uint64(tree))...), append(idKey(uint64(tree)), versionKey(f)...)
}

// HasSharedPin reports whether f is pinned by a file with that shared key, or by a dataset
// snapshot other than the one with the ID except. The version 0 stands for any. Like ListedAmong,
// it does not block Apply.
func (m *StateMachine) HasSharedPin(f dfs.FileVersion, except uint64) (pinned bool, err error) {
	trees := m.DatasetSnapshots().pinnedTrees
	if len(trees) == 0 && f.Inode < snapshot.FirstDerivedID {
		return false, nil
	}

	prefix := versionKey(f)
	if f.Version == 0 {
		prefix = idKey(uint64(f.Inode))
	}

	err = m.store.Records(inodestore.TableSharedPin, prefix, nil, func(key, _ []byte) bool {
		holder := keyID(key[versionKeyBytes:])
		id, listed := trees[treeID(holder)]
		pinned = dfs.InodeID(holder) < snapshot.FirstDerivedID || (listed && id != except)
		return !pinned
	})
	return pinned, err
}

// CheckSnapshotCache returns the snapshot that in names, if r may pin and free its files.
func (e *Evaluator) CheckSnapshotCache(r Request, op string, in *proto.SnapshotFiles) (*proto.DatasetSnapshot, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.checkSnapshotCache(&r, op, in)
}

// checkSnapshotCache requires write permission on the snapshot's directory, with whose files the
// snapshot shares its cached data. Owning the snapshot is not enough, because that outlasts the
// permission.
func (e *Evaluator) checkSnapshotCache(
	r *Request, op string, in *proto.SnapshotFiles,
) (*proto.DatasetSnapshot, error) {
	p, err := dfs.ParsePath(in.GetDirectory())
	if err != nil {
		return nil, err
	}

	s, dir, err := e.findSnapshot(r, op, p, in.Name)
	if err != nil {
		return nil, err
	}
	if s.Removing || s.Source.Id != in.Id {
		return nil, ErrNoSnapshot(op, p, in.Name)
	}
	return s, cmp.Or(CheckSnapshotReader(r, s), checkAccess(r, dir, permWrite, op, snapshot.Root(s)))
}

// PinSnapshot implements proto.PinSnapshot. files has the distinct, verified cache keys of op, and
// is passed to onApplied.
func (e *Evaluator) PinSnapshot(
	ctx context.Context, r Request, op *proto.PinSnapshot, files []dfs.FileVersion, onApplied func([]dfs.FileVersion),
) (*Proposal, error) {
	return e.do(ctx, r, nil, func(t *txn) error {
		s, err := e.checkSnapshotCache(&r, opPinSnapshot, op.In)
		if err != nil {
			return err
		}

		covering := slices.IndexFunc(s.Pinned, func(tree string) bool { return ufs.Inside(tree, op.Tree) })
		switch {
		case op.Unpin:
			return t.unpinTree(s, op.Tree)
		case covering >= 0:
			t.then(func() { onApplied(files) })
			return t.setPinRecords(treeIDOf(s, s.Pinned[covering]), files, true)
		case len(files) > 0:
			return dfs.Errorf(dfs.InvalidArgument, opPinSnapshot, string(snapshot.Root(s)),
				"another request has unpinned the files: pin them again")
		}
		return t.pinTree(s, op.Tree)
	})
}

// pinTree keeps the trees below the new one, whose files would otherwise be evictable for a while.
func (t *txn) pinTree(s *proto.DatasetSnapshot, tree string) error {
	s.Pinned = append(s.Pinned, tree)
	slices.Sort(s.Pinned) // Ancestors come first.
	if tree != "" && (len(s.Pinned) > maxPinnedTrees || len(strings.Join(s.Pinned, "")) > maxPinnedPathBytes) {
		return dfs.Errorf(dfs.NoSpace, opPinSnapshot, string(snapshot.Root(s)),
			"a dataset snapshot can have %d pinned paths, of %d bytes in total: unpin them, and pin their directory",
			maxPinnedTrees, maxPinnedPathBytes)
	}

	t.putSnapshot(s)
	return nil
}

func (t *txn) unpinTree(s *proto.DatasetSnapshot, tree string) error {
	s.Pinned = slices.DeleteFunc(s.Pinned, func(other string) bool { return ufs.Inside(tree, other) })
	for _, other := range s.Pinned {
		if root := string(snapshot.Root(s)); ufs.Inside(other, tree) {
			return dfs.Errorf(dfs.InvalidArgument, opPinSnapshot, root,
				"%s/%s is pinned as a whole: unpin that, and pin the parts that you need", root, other)
		}
	}

	t.putSnapshot(s)
	return nil
}

// setPinRecords adds or deletes the pin records of distinct files.
func (t *txn) setPinRecords(tree treeID, files []dfs.FileVersion, pinned bool) error {
	value, err := t.e.view.Record(inodestore.TableMeta, metaPinRecords)
	if err != nil {
		return err
	}

	count := keyID(value)
	for _, f := range files {
		byFile, byTree := pinKeys(tree, f)
		switch old, err := t.e.view.Record(inodestore.TablePinnedTree, byTree); {
		case err != nil:
			return err
		case pinned && old == nil:
			count++
			t.putRecord(inodestore.TableSharedPin, byFile, []byte{})
			t.putRecord(inodestore.TablePinnedTree, byTree, []byte{})
		case !pinned && old != nil:
			count--
			t.deleteRecord(inodestore.TableSharedPin, byFile)
			t.deleteRecord(inodestore.TablePinnedTree, byTree)
		}
	}

	if count > maxPinRecords {
		return dfs.Errorf(dfs.NoSpace, opPinSnapshot, "",
			"all dataset snapshots together can pin %d files: unpin one", maxPinRecords)
	}
	t.putRecord(inodestore.TableMeta, metaPinRecords, idKey(count))
	return nil
}

// PurgeSnapshotPins deletes the pin records of the trees that are no longer pinned, up to limit at
// a time. It calls afterStep with the files of each applied step, and stops at any error.
func (e *Evaluator) PurgeSnapshotPins(
	ctx context.Context, limit int, afterStep func([]dfs.FileVersion) error,
) (err error) {
	if !e.stalePins.Swap(false) {
		return nil
	}

	for from := idKey(0); from != nil && err == nil; {
		from, err = e.purgePinsFrom(ctx, from, limit, afterStep)
	}
	if err != nil {
		e.stalePins.Store(true)
	}
	return err
}

// purgePinsFrom makes one step at a key of TablePinnedTree. It returns the next key, or nil.
func (e *Evaluator) purgePinsFrom(
	ctx context.Context, from []byte, limit int, afterStep func([]dfs.FileVersion) error,
) ([]byte, error) {
	tree, files, err := e.m.pinRecordsFrom(from, limit)
	if err != nil || len(files) == 0 {
		return nil, err
	}
	if e.m.DatasetSnapshots().pinnedTrees[tree] != 0 {
		return idKey(uint64(tree) + 1), nil
	}

	p, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if e.snapshots.pinnedTrees[tree] != 0 { // It has been pinned again.
			return nil
		}
		return t.setPinRecords(tree, files, false)
	})
	if err == nil {
		err = p.Wait(ctx)
	}
	if err != nil {
		return nil, err
	}

	_, last := pinKeys(tree, files[len(files)-1])
	return last, afterStep(files)
}

// pinRecordsFrom returns up to limit records of one tree, starting at a key of TablePinnedTree.
func (m *StateMachine) pinRecordsFrom(from []byte, limit int) (tree treeID, files []dfs.FileVersion, err error) {
	err = m.store.Records(inodestore.TablePinnedTree, nil, from, func(key, _ []byte) bool {
		if len(files) > 0 && treeID(keyID(key)) != tree {
			return false
		}

		tree = treeID(keyID(key))
		f := dfs.FileVersion{Inode: dfs.InodeID(keyID(key[8:])), Version: keyID(key[16:])}
		files = append(files, f)
		return len(files) < limit
	})
	return tree, files, err
}
