package namespace

import (
	"context"
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Bootstrap makes the root if there is none, and announces the leader's address for clients. It is the first entry of
// an epoch, and returns when that is applied: from then on whatever an earlier epoch still has under way is refused
// (INV-2). The address replaces what the member announced before.
// The root is there once and keeps its owner and mode, whoever leads later.
func (e *Evaluator) Bootstrap(ctx context.Context, owner, group, member, address string) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		root, err := e.view.Child(0, "")
		if err != nil {
			return err
		}
		if root == nil {
			root = &inodestore.Inode{ID: dfs.RootID, Type: dfs.TypeDirectory, Mode: 0o755, Owner: owner, Group: group,
				ModTime: e.now(), Persist: dfs.Persisted}
			t.putInode(root)
			t.newSubdirs(root.ID)
			t.putVersion(LatestVersion)
			t.putRecord(inodestore.TableMeta, metaNextID, idKey(e.reserved))
		}
		t.putRecord(inodestore.TableMeta, []byte(metaAddress+member), []byte(address))
		since, err := e.view.record(inodestore.TableAccess, idKey(everything))
		if err == nil && since == nil { // nobody has recorded accesses so far: any file may have been read until now
			t.putRecord(inodestore.TableAccess, idKey(everything), accessValue(e.now()))
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Numbers after a restore. They follow the clock, so that a cluster that is restored twice from one backup does not repeat itself
// either: ids rise by at most idsPerSecond, and a file's versions by versionsPerMinute, as long as no one writes faster.
const (
	idsPerSecond      = 1 << 22 // keeps ids below 2^53, which JSON readers can take, until 2038
	versionsPerMinute = 64
	// versionsPerRestore is the least step of the version base. It keeps the base above the versions
	// in a backup that was taken shortly after an earlier restore, when the clock has hardly moved.
	versionsPerRestore = 1 << 16
)

// versionsSince is the beginning of versions' minutes: 2020.
var versionsSince = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// Renumber lifts what is given out from now on above all that the cluster gave out after the backup that this state comes from.
// Workers and clients still have those numbers, and know contents and sessions by nothing else: an id or a version that came again
// would be read as the old content (contract C4). What was read since the backup is not known, and any file may have been. It returns once the
// entry is applied.
func (e *Evaluator) Renumber(ctx context.Context) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		now := e.now()
		if id := uint64(now.Unix()) * idsPerSecond; id > e.nextID {
			e.nextID, e.reserved = id, id+idReservation
			t.putRecord(inodestore.TableMeta, metaNextID, idKey(e.reserved))
		}
		v := uint64(max(now.Sub(versionsSince), 0)/time.Minute) * versionsPerMinute
		if v = max(v, uint64(e.versions)+versionsPerRestore); v < math.MaxUint32 {
			e.versions = uint32(v)
			t.putRecord(inodestore.TableMeta, metaVersions, idKey(v))
		}
		t.putRecord(inodestore.TableAccess, idKey(everything), accessValue(now))
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// nextVersion is the version behind last that a file's new content gets. e.mu is held.
func (e *Evaluator) nextVersion(last uint32) uint32 { return max(last, e.versions) + 1 }
