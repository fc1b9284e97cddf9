package namespace

import (
	"bytes"
	"cmp"
	"context"
	"math"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// firstToPurge returns the first key of TablePurgeQueue, or nil if the table is empty. It must not
// be called concurrently.
//
// The table is consumed from the front, and the inode store keeps a tombstone for each deleted
// record until it compacts them. The evaluator remembers a lower bound of the keys, so that the
// tombstones are skipped only once.
func (e *Evaluator) firstToPurge() (first []byte, err error) {
	e.mu.Lock()
	from := e.purgeStart
	e.purgeStart = nil
	e.mu.Unlock()

	if from == nil {
		return nil, nil
	}

	err = e.m.store.Records(inodestore.TablePurgeQueue, nil, from, func(key, _ []byte) bool {
		first = bytes.Clone(key)
		return false
	})
	if err != nil {
		first = from
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if first != nil {
		e.lowerPurgeStart(first)
	}
	return first, err
}

// lowerPurgeStart records that TablePurgeQueue has key. The caller holds e.mu.
func (e *Evaluator) lowerPurgeStart(key []byte) {
	if e.purgeStart == nil || bytes.Compare(key, e.purgeStart) < 0 {
		e.purgeStart = key
	}
}

// purgePosition is the last entry that Purge has deleted from a directory that has more.
type purgePosition struct {
	dir   dfs.InodeID
	after string
}

// purgePage is the next entries of a removed directory.
type purgePage struct {
	dir     dfs.InodeID
	entries []*inodestore.Inode
	last    bool
	// accessed has the IDs of the entries that have a record in TableAccess. It is nil if that is
	// not known.
	accessed map[dfs.InodeID]bool
}

// Purge deletes up to limit entries of removed directories in one journal entry, and waits until
// that is applied. It returns a positive count if it made progress, and 0 if the purge queue is
// empty. It calls onRemoved for each deleted file.
//
// Subdirectories join the queue, so a deep tree needs no recursion and a new leader can continue.
// Purge must not be called concurrently.
func (e *Evaluator) Purge(ctx context.Context, limit int, onRemoved Removed) (int, error) {
	pages, err := e.nextToPurge(limit) // Read the disk without holding e.mu.
	if err != nil || len(pages) == 0 {
		return 0, err
	}

	var p *purge
	proposal, err := e.do(ctx, Request{}, nil, func(t *txn) (err error) {
		p = &purge{t: t, limit: limit, position: e.purged}
		for i := 0; i < len(pages) && err == nil && !p.full(); i++ {
			err = p.page(pages[i])
		}
		t.then(func() {
			for _, n := range p.files {
				onRemoved(n)
			}
		})
		return err
	})
	if err == nil {
		err = proposal.Wait(ctx)
	}
	if err != nil {
		return 0, err
	}

	e.purged = p.position
	e.purgedInodes.Add(int64(p.inodes))
	return max(p.removed, 1), nil
}

// PurgedInodes returns the number of directory entries that Purge has deleted.
func (e *Evaluator) PurgedInodes() int64 { return e.purgedInodes.Load() }

// nextToPurge reads about limit entries of the first directories in the purge queue.
func (e *Evaluator) nextToPurge(limit int) (pages []*purgePage, err error) {
	start, err := e.firstToPurge()
	if err != nil || start == nil {
		return nil, err
	}

	var fault error
	err = e.m.store.Records(inodestore.TablePurgeQueue, nil, start, func(key, value []byte) bool {
		if keyID(value) == e.epoch { // An import is about to attach this directory.
			return true
		}
		page := &purgePage{dir: dfs.InodeID(keyID(key))}
		fault = e.readPurgePage(page, limit)
		pages, limit = append(pages, page), limit-len(page.entries)-1
		return fault == nil && limit > 0
	})
	return pages, cmp.Or(err, fault)
}

// readPurgePage reads up to limit entries of page.dir.
func (e *Evaluator) readPurgePage(page *purgePage, limit int) error {
	after := ""
	low := dfs.InodeID(math.MaxUint64)
	high := dfs.InodeID(0)
	if e.purged.dir == page.dir {
		after = e.purged.after
	}

	page.last = true
	err := e.m.store.List(page.dir, after, func(n *inodestore.Inode) bool {
		page.last = len(page.entries) < limit
		if page.last {
			page.entries = append(page.entries, n)
			low = min(low, n.ID)
			high = max(high, n.ID)
		}
		return page.last
	})
	if err != nil || high-low > dfs.InodeID(2*len(page.entries)) {
		return err
	}

	// The IDs are dense, as they are after a listing, so one short scan finds the access records.
	// That avoids a second tombstone per file.
	page.accessed = map[dfs.InodeID]bool{}
	return e.m.store.Records(inodestore.TableAccess, nil, idKey(uint64(low)), func(key, _ []byte) bool {
		id := dfs.InodeID(keyID(key))
		page.accessed[id] = true
		return id < high
	})
}

// purge is the transaction of one call of Purge.
type purge struct {
	t              *txn
	limit, removed int
	inodes         int // the part of removed that are directory entries
	files          []*inodestore.Inode
	position       purgePosition
}

// full reports whether the transaction must end.
func (p *purge) full() bool {
	return p.removed >= p.limit || p.t.effectBytes() > stepBytes
}

// page deletes the entries of page, and after the last one takes its directory out of the queue.
func (p *purge) page(page *purgePage) error {
	t := p.t
	key := idKey(uint64(page.dir))

	for _, n := range page.entries {
		if p.full() {
			return nil
		}

		p.position = purgePosition{page.dir, n.Name}
		if !n.Writing && !needsLocation(n) && page.accessed != nil && !page.accessed[n.ID] &&
			t.e.locks.files[n.ID] == nil {
			t.deleteInode(n) // The file has no records, and nothing can reach it.
		} else if current, err := p.current(n); err != nil {
			return err
		} else {
			n = current
			if n != nil {
				t.drop(n)
			}
		}

		p.inodes++
		p.removed++
		if n != nil && !n.IsDir() {
			p.files = append(p.files, n)
		}
	}

	if page.last {
		t.deleteRecord(inodestore.TablePurgeQueue, key)
		p.removed++
	}
	return nil
}

// current returns the latest version of n, or nil. Operations by ID still reach files in a removed
// directory. For example, a writer can complete one, which adds records that must be deleted with
// it.
func (p *purge) current(n *inodestore.Inode) (*inodestore.Inode, error) {
	if !n.Writing && !needsLocation(n) {
		return n, nil
	}
	return p.t.e.view.Child(n.Parent, n.Name)
}
