package namespace

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
)

// SyncTime describes the last complete listing of a directory in its under store. It is logged so
// that the next leader need not repeat the listing. The times have a resolution of one second.
type SyncTime struct {
	Dir                   dfs.InodeID
	Mount                 *mounttable.Mount // any change of the mount voids the record
	Began, UnchangedSince time.Time
}

func (s *SyncTime) encode() []byte {
	b := binary.AppendUvarint(nil, xxhash.Sum64(s.Mount.Encode()))
	b = binary.AppendUvarint(b, uint64(s.Began.Unix()))
	return binary.AppendUvarint(b, uint64(s.UnchangedSince.Unix()))
}

// PutSyncTimes proposes the given times, except for directories that are gone. It does not wait for
// the commit. It looks up every directory under the evaluator's lock, so callers should pass few.
func (e *Evaluator) PutSyncTimes(ctx context.Context, times []SyncTime) error {
	values := make([][]byte, len(times))
	for i := range times {
		values[i] = times[i].encode()
	}

	_, err := e.do(ctx, Request{fromRead: true}, nil, func(t *txn) error {
		for i, s := range times {
			dir, err := inodeByID(e.view, e.view.Record, s.Dir)
			if err != nil {
				return err
			}
			if dir != nil {
				t.putRecord(inodestore.TableSyncTime, idKey(uint64(s.Dir)), values[i])
			}
		}
		return nil
	})
	return err
}

// SyncTimeOf returns the logged time of a directory in mount, or false if it has no valid one.
func (m *StateMachine) SyncTimeOf(dir dfs.InodeID, mount *mounttable.Mount) (SyncTime, bool) {
	value, err := m.store.Record(inodestore.TableSyncTime, idKey(uint64(dir)))
	if err != nil || value == nil {
		return SyncTime{}, false
	}

	d := decoder{b: value}
	digest := d.uvarint()
	s := SyncTime{Dir: dir, Mount: mount}
	s.Began = time.Unix(int64(d.uvarint()), 0)
	s.UnchangedSince = time.Unix(int64(d.uvarint()), 0)
	return s, d.err == nil && digest == xxhash.Sum64(mount.Encode())
}
