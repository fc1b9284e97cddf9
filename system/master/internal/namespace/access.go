package namespace

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Access times are kept in TableAccess rather than in inodes, so that reading a file invalidates no
// cached status. They have a resolution of one hour. A read is logged only if the file's known
// access time is older than access.RecordAfter.
//
// The table also has a record per under-store mount, and one for all files. A file's access time is
// never earlier than these records. They are set to the current time whenever individual reads are
// unknown: when the cluster is created or restored, when a store is mounted, and when reports were
// dropped.

// allFiles is the key in TableAccess of the record that covers all files.
const allFiles = 0

// accessValue encodes a value of TableAccess.
func accessValue(at time.Time) []byte {
	return binary.AppendUvarint(nil, uint64(max(at.Unix(), 0)/3600))
}

// accessRecord returns the time recorded for id, or the zero time if there is no valid record.
func accessRecord(record recordReader, id uint64) (time.Time, error) {
	value, err := record(inodestore.TableAccess, idKey(id))
	hours, n := binary.Uvarint(value)
	if err != nil || n <= 0 {
		return time.Time{}, err
	}
	return time.Unix(int64(hours)*3600, 0), nil
}

// lastAccess returns a file's access time. mount is the file's under-store mount, or 0 if it has
// none. The file's last read happened at most access.Slack after the returned time.
func lastAccess(record recordReader, n *inodestore.Inode, mount dfs.MountID) (time.Time, error) {
	last := n.ModTime
	if found := time.Unix(int64(n.DiscoveredHour)*3600, 0); n.DiscoveredHour != 0 && found.After(last) {
		last = found
	}

	for _, id := range []uint64{uint64(n.ID), uint64(mount), allFiles} {
		at, err := accessRecord(record, id)
		if err != nil {
			return time.Time{}, err
		}
		if at.After(last) {
			last = at
		}
	}
	return last, nil
}

// LastAccess returns the access time of a file in the applied state. Call it inside View.
func LastAccess(r inodestore.Reader, n *inodestore.Inode, mount dfs.MountID) (time.Time, error) {
	return lastAccess(r.Record, n, mount)
}

// NoteAccess logs the current time as the access time of the given files. lost lists the
// under-store mounts whose access reports were dropped; all of their files get the current time
// too. NoteAccess skips files that are gone or whose time is recent enough. It looks up every file
// under the evaluator's lock, so callers should pass few at a time.
func (e *Evaluator) NoteAccess(ctx context.Context, files []*proto.FileAccess, lost []uint64) (*Proposal, error) {
	return e.do(ctx, Request{fromRead: true}, nil, func(t *txn) error {
		now := e.now()
		for _, id := range lost {
			if id == allFiles || e.m.Mounts().ByID(dfs.MountID(id)) != nil {
				t.putRecord(inodestore.TableAccess, idKey(id), accessValue(now))
			}
		}

		for _, f := range files {
			n, err := e.accessed(f)
			if err != nil {
				return err
			}
			if n == nil || n.IsDir() {
				continue
			}

			last, err := lastAccess(e.view.Record, n, dfs.MountID(f.MountId))
			if err != nil {
				return err
			}
			if now.Sub(last) > access.RecordAfter {
				t.putRecord(inodestore.TableAccess, idKey(uint64(n.ID)), accessValue(now))
			}
		}
		return nil
	})
}

// accessed returns the inode that f refers to, or nil if it was removed or renamed. The caller
// holds e.mu.
func (e *Evaluator) accessed(f *proto.FileAccess) (*inodestore.Inode, error) {
	if mount := e.m.Mounts().ByID(dfs.MountID(f.MountId)); mount != nil {
		if p, err := dfs.ParsePath(string(mount.Path) + "/" + f.UfsPath); err == nil {
			found, err := lookup(e.view, &Request{Identity: dfs.Identity{User: "root"}}, p)
			if err != nil && !dfs.IsKind(err, dfs.NotDirectory) {
				return nil, err
			}
			if err == nil && found.inode != nil && uint64(CacheKey(found.inode).Inode) == f.Inode {
				return found.inode, nil
			}
		}
	}
	return inodeByID(e.view, e.view.Record, dfs.InodeID(f.Inode))
}

// keepAccessTime records the given time as n's access time if n's modification time is much older,
// as it is after unpacking an archive. Without a record, the access time defaults to the
// modification time, and the file would look unused.
func (t *txn) keepAccessTime(n *inodestore.Inode, at time.Time) error {
	if n.IsDir() || at.Sub(n.ModTime) <= access.RecordAfter {
		return nil
	}
	known, err := accessRecord(t.e.view.Record, uint64(n.ID))
	if err == nil && at.After(known.Add(time.Hour)) {
		t.putRecord(inodestore.TableAccess, idKey(uint64(n.ID)), accessValue(at))
	}
	return err
}
