package inodestore

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
)

// pebbleBatch collects the effects of one Apply, and the inodes that the cache has to hear of. A store has one:
// nothing of it may be kept after Apply.
type pebbleBatch struct {
	writes  writeList
	touched []touchedInode
	key     []byte
	value   []byte
}

// Inodes are shared with the cache from Apply on: the caller does not change them any more.
type touchedInode struct {
	parent dfs.InodeID
	name   string
	inode  *Inode // nil: deleted
	unread bool   // set, to what is for its next reader to decode
}

// PutInode implements Batch.
func (b *pebbleBatch) PutInode(n *Inode) {
	b.key = inodeKey(b.key[:0], n.Parent, n.Name)
	b.value = appendInode(b.value[:0], n)
	b.writes.add(b.key, b.value, false)
	b.touched = append(b.touched, touchedInode{parent: n.Parent, name: n.Name, inode: n})
}

// PutInodeRecord implements Batch.
func (b *pebbleBatch) PutInodeRecord(parent dfs.InodeID, name string, record []byte) {
	b.key = inodeKey(b.key[:0], parent, name)
	b.writes.add(b.key, record, false)
	b.touched = append(b.touched, touchedInode{parent: parent, name: name, unread: true})
}

// DeleteInode implements Batch.
func (b *pebbleBatch) DeleteInode(parent dfs.InodeID, name string) {
	b.key = inodeKey(b.key[:0], parent, name)
	b.writes.add(b.key, nil, true)
	b.touched = append(b.touched, touchedInode{parent: parent, name: cloneName(name)})
}

// PutRecord implements Batch.
func (b *pebbleBatch) PutRecord(t Table, key, value []byte) {
	b.key = recordKey(b.key[:0], t, key)
	b.writes.add(b.key, value, false)
}

// DeleteRecord implements Batch.
func (b *pebbleBatch) DeleteRecord(t Table, key []byte) {
	b.key = recordKey(b.key[:0], t, key)
	b.writes.add(b.key, nil, true)
}

// Apply implements Store. It waits when the write buffer is full and Pebble has to flush first: that is its back-pressure, and on a full
// disk it lasts until there is space.
// The cache hears of the effects after the write buffer has them and under applyMu, which is what INV-1 of cache rests on.
// With an error the applied index has not moved; whether the effects can be read is not known, so the caller must
// not go on with another index (namespace stops the process).
func (s *pebbleStore) Apply(index uint64, fill func(Batch)) error {
	b := &s.batch
	defer b.reset()
	fill(b)
	b.value = binary.BigEndian.AppendUint64(b.value[:0], index)
	b.writes.add(keyApplied, b.value, false)

	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	g := s.current.Load() // Replace does not run meanwhile
	waiting, err := g.buffer.add(&b.writes)
	switch {
	case err != nil:
	case waiting >= bufferLimitBytes:
		err = g.buffer.drain(g.db)
	case waiting >= bufferDrainBytes:
		g.drainAside()
	}
	if err != nil {
		return diskError(err, "apply to inode store", s.dir)
	}
	for i := range b.touched {
		t := &b.touched[i]
		if t.unread {
			s.cache.forget(t.parent, t.name)
			continue
		}
		s.cache.apply(t.parent, t.name, t.inode)
	}
	s.applied.Store(index)
	return nil
}

// reset readies a batch for the next Apply. A list that one large entry has grown is let go.
func (b *pebbleBatch) reset() {
	b.writes.reset()
	const keep = 1 << 14
	clear(b.touched)
	if b.touched = b.touched[:0]; cap(b.touched) > keep {
		b.touched = nil
	}
}
