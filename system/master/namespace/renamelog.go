package namespace

import (
	"context"
	"encoding/json"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Rename is a directory rename that has begun in an object store and is not yet in the namespace.
// Unlike an intent, it outlives its client's session, and every new leader continues it. The entry
// that renames the directory removes it.
type Rename struct {
	Directory dfs.InodeID
	From, To  dfs.Path
	NoReplace bool
	Began     time.Time
	// Session and Sequence identify the client's mutation, so that its retry gets the same result.
	Session  dfs.SessionID
	Sequence uint64
}

// BeginRename logs r and waits until it is applied. The caller holds a lock on both paths.
func (e *Evaluator) BeginRename(ctx context.Context, lock *PathLock, r Rename) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return e.logOwn(ctx, lock, func(t *txn) { t.putRecord(inodestore.TableRename, idKey(uint64(r.Directory)), value) })
}

// CancelRename removes the record of a rename that left the store as it was.
func (e *Evaluator) CancelRename(ctx context.Context, lock *PathLock, r Rename) error {
	return e.logOwn(ctx, lock, func(t *txn) { t.deleteRecord(inodestore.TableRename, idKey(uint64(r.Directory))) })
}

// logOwn logs unconditional effects of the leader and waits until they are applied.
func (e *Evaluator) logOwn(ctx context.Context, lock *PathLock, effects func(*txn)) error {
	t, err := e.do(ctx, Request{Lock: lock}, nil, func(t *txn) error {
		effects(t)
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Renames returns the unfinished directory renames. Each holds a slow-operation slot or was
// inherited from a leader where it did, which bounds their number.
func (m *StateMachine) Renames() (all []Rename, err error) {
	var decodeErr error
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableRename, nil, nil, func(_, value []byte) bool {
			var rename Rename
			if decodeErr = json.Unmarshal(value, &rename); decodeErr == nil {
				all = append(all, rename)
			}
			return decodeErr == nil
		})
	})
	if err == nil && decodeErr != nil {
		err = dfs.Errorf(dfs.Corrupted, "decode unfinished rename", "", "%v", decodeErr)
	}
	return all, err
}
