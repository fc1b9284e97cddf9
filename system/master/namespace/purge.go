package namespace

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// maxPurgeBytes limits the effects of one Purge step, which shares its entry with other requests.
const maxPurgeBytes = 1 << 20

// Purge deletes up to limit entries of removed directories in one journal entry, and waits until
// that is applied. It returns a positive count if it made progress, and 0 if the purge queue is
// empty. It calls onRemoved for each deleted file.
//
// Subdirectories join the queue, so a deep tree needs no recursion and a new leader can continue.
// Purge must not be called concurrently.
func (e *Evaluator) Purge(ctx context.Context, limit int, onRemoved Removed) (int, error) {
	removed := 0
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		dir, found := e.nextToPurge()
		if !found {
			return nil
		}
		more, size, sized := false, 0, 0
		full := func() bool { // Files with many hard links can make the entry large.
			for ; sized < len(t.effects); sized++ {
				size += t.effects[sized].size()
			}
			more = removed == limit || size > maxPurgeBytes
			return more
		}
		names, err := e.linksOf(dir) // The queue also holds removed files with secondary links.
		for i := 0; i < len(names) && err == nil && !full(); i++ {
			err = t.purgeLink(dir, names[i])
			removed++
		}
		if err != nil || more {
			return err
		}
		var fault error
		err = e.m.store.List(dir, "", func(applied *inodestore.Inode) bool {
			if full() {
				return false
			}
			// Use the proposed inode. A writer can still change a file in a removed directory, and
			// add records that must be deleted with it.
			var n *inodestore.Inode
			if n, fault = e.view.Child(dir, applied.Name); n == nil {
				return fault == nil
			}
			removed++
			t.drop(n)
			if !n.IsDir() {
				t.then(func() { onRemoved(n) })
			}
			return true
		})
		if err == nil {
			err = fault
		}
		if err == nil && !more {
			t.deleteRecord(inodestore.TablePurgeQueue, idKey(uint64(dir)))
			removed++
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return removed, t.Wait(ctx)
}

// nextToPurge returns the first ID in the purge queue that has no pending proposal.
func (e *Evaluator) nextToPurge() (dfs.InodeID, bool) {
	var dir dfs.InodeID
	err := e.m.store.Records(inodestore.TablePurgeQueue, nil, nil, func(key, _ []byte) bool {
		if _, pending := e.view.records[recordKey{inodestore.TablePurgeQueue, string(key)}]; pending {
			return true
		}
		dir = dfs.InodeID(keyID(key))
		return false
	})
	return dir, err == nil && dir != 0
}
