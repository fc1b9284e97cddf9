package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Bounds on the unmappable entries that one directory's record names. All of them are counted.
const (
	maxUnmappableNames = 1000
	maxUnmappableBytes = 128 << 10
)

// UnmappableList collects the unmappable entries of one listing. The zero value is empty.
type UnmappableList struct {
	list  proto.Unmappable
	bytes int
	last  string
}

// Add counts e and, within the bounds, keeps its name. It ignores an immediate repetition, which a
// retried listing can produce.
func (u *UnmappableList) Add(e ufs.Entry) {
	if u.list.Count > 0 && e.Name == u.last {
		return
	}
	u.list.Count++
	u.last = e.Name
	if u.bytes += len(e.Name) + len(e.Unmappable); len(u.list.Entries) < maxUnmappableNames &&
		u.bytes <= maxUnmappableBytes {
		u.list.Entries = append(u.list.Entries, &proto.UnmappableEntry{Name: []byte(e.Name), Reason: e.Unmappable})
	}
}

// SetUnmappable records what a complete listing of dir could not map, replacing the previous
// record. The caller holds a lock on dir.
func (e *Evaluator) SetUnmappable(ctx context.Context, lock *PathLock, dir dfs.Path, u *UnmappableList) error {
	value, err := u.list.MarshalVT()
	if err != nil {
		return err
	}
	var recorded []byte
	err = e.m.View(func(r inodestore.Reader) error {
		n, _, _, err := e.m.PeekLocked(dir)
		if err == nil && n != nil {
			recorded, err = r.Record(inodestore.TableUnmappable, idKey(uint64(n.ID)))
		}
		return err
	})
	if err != nil || bytes.Equal(recorded, value) {
		return err
	}
	r := Request{Identity: dfs.Identity{User: "root"}, Lock: lock}
	t, err := e.do(ctx, r, []dfs.Path{dir}, func(t *txn) error {
		f, err := lookup(e.view, &r, dir)
		if err != nil {
			return err
		}
		n := f.inode
		if n == nil {
			n = t.syncParents(f, dir)
		}
		if len(value) == 0 {
			t.deleteRecord(inodestore.TableUnmappable, idKey(uint64(n.ID)))
		} else {
			t.putRecord(inodestore.TableUnmappable, idKey(uint64(n.ID)), value)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// UnmappableIn returns what the last listing of the directory could not map, or nil.
func UnmappableIn(r inodestore.Reader, dir dfs.InodeID) (*proto.Unmappable, error) {
	value, err := r.Record(inodestore.TableUnmappable, idKey(uint64(dir)))
	if err != nil || value == nil {
		return nil, err
	}
	u := new(proto.Unmappable)
	if err := u.UnmarshalVT(value); err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "decode unmappable entries", "", "directory %d: %v", dir, err)
	}
	return u, nil
}

// EachUnmappable calls visit for every directory that has unmappable entries.
func (m *StateMachine) EachUnmappable(visit func(dfs.Path, *proto.Unmappable)) error {
	const page = 256
	for from := dfs.InodeID(0); ; {
		dirs, err := m.filesOf(inodestore.TableUnmappable, from, page)
		for i := 0; i < len(dirs) && err == nil; i++ {
			var u *proto.Unmappable
			err = m.View(func(r inodestore.Reader) (err error) {
				u, err = UnmappableIn(r, dirs[i].Inode.ID)
				return err
			})
			if from = dirs[i].Inode.ID + 1; u != nil {
				visit(dirs[i].Path, u)
			}
		}
		if err != nil || len(dirs) < page {
			return err
		}
	}
}
