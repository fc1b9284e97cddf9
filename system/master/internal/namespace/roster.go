package namespace

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// metaWorker, followed by a worker's ID, is the key of a RosterEntry in TableMeta. The value is
// LostAt in Unix seconds or 0, followed by the capacity and the address.
const metaWorker = "worker/"

// RosterEntry records that a worker belongs to the cluster, so that a new leader keeps it in the
// placement and notices its absence.
type RosterEntry struct {
	ID            dfs.WorkerID
	Address       string    // in an update, an empty address removes the entry
	LostAt        time.Time // zero while the worker is live
	CapacityBytes int64
}

// Roster returns the applied entries, ordered by ID.
func (m *StateMachine) Roster() (all []RosterEntry, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableMeta, []byte(metaWorker), nil, func(key, value []byte) bool {
			e := RosterEntry{ID: dfs.WorkerID(key[len(metaWorker):]), Address: string(value[min(16, len(value)):])}
			e.CapacityBytes = int64(keyID(value[min(8, len(value)):]))
			if seconds := keyID(value); seconds != 0 {
				e.LostAt = time.Unix(int64(seconds), 0)
			}
			all = append(all, e)
			return true
		})
	})
	return all, err
}

// UpdateRoster sets or removes entries, and returns once the change is applied.
func (e *Evaluator) UpdateRoster(ctx context.Context, updates []RosterEntry) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		for _, u := range updates {
			key := []byte(metaWorker + string(u.ID))
			if u.Address == "" {
				t.deleteRecord(inodestore.TableMeta, key)
			} else {
				value := append(idKey(uint64(max(u.LostAt.Unix(), 0))), idKey(uint64(u.CapacityBytes))...)
				t.putRecord(inodestore.TableMeta, key, append(value, u.Address...))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}
