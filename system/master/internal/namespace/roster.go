package namespace

import (
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// metaWorker, followed by a worker's ID, is the key of a RosterEntry in TableMeta. The value is
// LostAt in Unix seconds or 0, followed by the capacity, and by the address, machine and zone,
// which are separated by NUL bytes.
const metaWorker = "worker/"

// RosterEntry records that a worker belongs to the cluster, so that a new leader keeps it in the
// placement and notices its absence.
type RosterEntry struct {
	ID            dfs.WorkerID
	Address       string    // in an update, an empty address removes the entry
	LostAt        time.Time // zero while the worker is live
	CapacityBytes int64
	Machine, Zone string
}

// Roster returns the applied entries, ordered by ID.
func (m *StateMachine) Roster() (all []RosterEntry, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableMeta, []byte(metaWorker), nil, func(key, value []byte) bool {
			address, locality, _ := strings.Cut(string(value[min(16, len(value)):]), "\x00")
			e := RosterEntry{ID: dfs.WorkerID(key[len(metaWorker):]), Address: address}
			e.Machine, e.Zone, _ = strings.Cut(locality, "\x00")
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
				t.putRecord(inodestore.TableMeta, key, append(value, u.Address+"\x00"+u.Machine+"\x00"+u.Zone...))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}
