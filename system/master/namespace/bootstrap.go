package namespace

import (
	"context"
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Bootstrap logs the first entry of an epoch and waits until it is applied. From then on, entries
// of earlier epochs are rejected. The entry announces the leader's client address, and creates the
// root directory if there is none.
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
		since, err := e.view.record(inodestore.TableAccess, idKey(allFiles))
		if err == nil && since == nil { // No accesses have been recorded yet, so any file may have been read.
			t.putRecord(inodestore.TableAccess, idKey(allFiles), accessValue(e.now()))
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// IDs and versions after a restore are derived from the clock, so that restoring one backup twice
// does not repeat them. That assumes that they normally grow no faster than these rates.
const (
	idsPerSecond      = 1 << 22 // keeps IDs below 2^53, the limit of many JSON parsers, until 2038
	versionsPerMinute = 64
	// versionsPerRestore is the least step of the version base. It keeps the base above the
	// versions in a backup that was taken shortly after an earlier restore, when the clock has
	// hardly moved.
	versionsPerRestore = 1 << 16
)

// versionsSince is the origin of the clock for versions.
var versionsSince = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// Renumber raises future IDs and versions above all that the cluster may have assigned after its
// backup was taken, and waits until that is applied. Workers still cache data under those numbers,
// so reusing one would serve the wrong content.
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
		t.putRecord(inodestore.TableAccess, idKey(allFiles), accessValue(now))
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// nextVersion returns the version that follows last. The caller holds e.mu.
func (e *Evaluator) nextVersion(last uint32) uint32 { return max(last, e.versions) + 1 }
