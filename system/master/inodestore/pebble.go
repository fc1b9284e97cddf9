package inodestore

import (
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// Every key begins with a Table or one of these prefixes. The values are persistent.
const (
	prefixInode   = 'i' // parent ID, name -> inode
	prefixPrivate = 0   // internal to the driver
)

// The key of the applied index, whose value is 8 bytes, big endian.
var keyApplied = []byte{prefixPrivate, 'a'}

// pebbleStore keeps the state in a Pebble database without a write-ahead log. Each batch includes
// its applied index. Batches are never split across memtables, and memtables are flushed in order.
// After a crash the database therefore holds exactly the entries up to its applied index, and the
// journal replays the rest.
type pebbleStore struct {
	h     host.Host
	fs    fileSystem
	dir   string
	opts  Options
	cache *cache
	block *pebble.Cache

	health diskHealth

	lock    *disk.Lock  // the lock on dir
	applyMu sync.Mutex  // excludes Apply during the final step of Checkpoint
	batch   pebbleBatch // reused by each Apply
	// When Apply last started a flush, flushStarted was its index. ingested counts the bytes of
	// sorted tables since.
	flushStarted, ingested uint64
	applied                atomic.Uint64
	current                atomic.Pointer[generation]

	currentMu    sync.Mutex  // serializes repairCurrent
	currentDirty atomic.Bool // after a failed Replace: CURRENT may name the wrong generation
}

// OpenPebble opens or creates a Pebble store in dir and locks the directory. It returns
// dfs.Unavailable if another process holds the lock, and dfs.Corrupted if the store is unreadable.
func OpenPebble(h host.Host, dir string, opts Options) (Store, error) {
	opts = opts.withDefaults()
	s := &pebbleStore{h: h, fs: fileSystem{disk.Of(h)}, dir: dir, opts: opts, cache: newCache(opts.InodeCacheBytes)}
	if err := s.fs.makeDir(dir); err != nil {
		return nil, diskError(err, "open inode store", dir)
	}

	lock, err := disk.LockDir(s.fs, dir, lockFileName)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "open inode store", dir,
			"another process uses this directory: stop it, or "+
				"give this master a directory of its own; %v", err)
	}

	s.lock = lock

	// Pebble retries a flush or a compaction, and those would soon use up the reserve.
	s.fs = fileSystem{opts.Reserve.FS(lock.FS(), func(name string) bool { return !isTable(name) })}

	// Pebble takes the space for its memtables out of the block cache, and normally holds two: the
	// active one and a spare. Without this allowance, a small cache would hold no blocks at all.
	s.block = pebble.NewCache(opts.BlockCacheBytes + 2*int64(opts.MemTableBytes))
	if err := s.openCurrent(); err != nil {
		s.block.Unref()
		return nil, errors.Join(err, lock.Close())
	}
	return s, nil
}

// readApplied returns the applied index that an iterator with opts sees, or 0 if there is none.
func readApplied(db *pebble.DB, opts *pebble.IterOptions) (uint64, error) {
	it, err := db.NewIter(opts)
	if err != nil {
		return 0, err
	}
	index := uint64(0)
	if it.SeekGE(keyApplied) && string(it.Key()) == string(keyApplied) && len(it.Value()) == 8 {
		index = binary.BigEndian.Uint64(it.Value())
	}
	return index, it.Close()
}

// keyPool holds key buffers for lookups.
var keyPool = sync.Pool{New: func() any { b := make([]byte, 0, 64); return &b }}

// inodeKey appends the database key of a directory entry.
func inodeKey(dst []byte, parent dfs.InodeID, name string) []byte {
	return appendInodeKey(append(dst, prefixInode), parent, name)
}

func recordKey(dst []byte, t Table, key []byte) []byte { return append(append(dst, byte(t)), key...) }

// prefixEnd returns the smallest key that is greater than all keys with prefix. The first byte of
// prefix must not be 0xff.
func prefixEnd(prefix []byte) []byte {
	end := append([]byte{}, prefix...)
	for i := len(end) - 1; ; i-- {
		end[i]++
		if end[i] != 0 {
			return end[:i+1]
		}
	}
}

// Child implements Reader. Errors are not cached.
func (s *pebbleStore) Child(parent dfs.InodeID, name string) (*Inode, error) {
	n, version, hit := s.cache.get(parent, name)
	if hit {
		return n, nil
	}

	name = cloneName(name)
	n, err := s.readChild(parent, name)
	if err != nil {
		return nil, err
	}

	s.cache.fill(version, parent, name, n)
	return n, nil
}

// readChild reads an inode, bypassing the cache. It returns nil, nil if there is none.
func (s *pebbleStore) readChild(parent dfs.InodeID, name string) (*Inode, error) {
	buf := keyPool.Get().(*[]byte)
	defer keyPool.Put(buf)

	*buf = inodeKey((*buf)[:0], parent, name)
	g := s.acquire()
	defer g.release()

	if record, written := g.buffer.get(*buf); record != nil {
		return DecodeInode(parent, name, record)
	} else if written {
		return nil, nil
	}

	record, done, err := g.db.Get(*buf)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, diskError(err, "read inode", s.dir)
	}

	n, err := DecodeInode(parent, name, record)
	return n, errors.Join(err, done.Close())
}

// List implements Reader. It reads a consistent snapshot of the directory, and stops at the first
// record that cannot be decoded. yield may call the store.
func (s *pebbleStore) List(parent dfs.InodeID, after string, yield func(*Inode) bool) error {
	from := inodeKey(nil, parent, after)
	if after != "" {
		from = append(from, 0) // the first name greater than after
	}
	const prefixLen = 1 + 8
	opts := &pebble.IterOptions{LowerBound: from, UpperBound: prefixEnd(from[:prefixLen])}
	return s.scan(opts, "list directory", func(key, record []byte) (bool, error) {
		n, err := DecodeInode(parent, string(key[prefixLen:]), record)
		return err == nil && yield(n), err
	})
}

// Record implements Reader. It returns a copy of the value.
func (s *pebbleStore) Record(t Table, key []byte) ([]byte, error) {
	g := s.acquire()
	defer g.release()

	key = recordKey(nil, t, key)
	if value, written := g.buffer.get(key); written {
		return value, nil
	}

	value, done, err := g.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, diskError(err, "read record", s.dir)
	}

	value = append([]byte{}, value...)
	return value, done.Close()
}

// Records implements Reader. Like List, it reads a consistent snapshot.
func (s *pebbleStore) Records(t Table, prefix, from []byte, yield func(key, value []byte) bool) error {
	lower := recordKey(nil, t, prefix)
	upper := prefixEnd(recordKey(nil, t, prefix))
	if start := recordKey(nil, t, from); string(start) > string(lower) {
		lower = start
	}
	if string(lower) >= string(upper) {
		return nil
	}
	return s.scan(&pebble.IterOptions{LowerBound: lower, UpperBound: upper}, "read records",
		func(key, value []byte) (bool, error) { return yield(key[1:], value), nil })
}

// scan calls the function each for every key within the bounds of opts, until the function returns
// false or an error. The iterator pins sstables, so the function should not block for long.
func (s *pebbleStore) scan(opts *pebble.IterOptions, op string, each func(key, value []byte) (bool, error)) error {
	g := s.acquire()
	defer g.release()

	if err := g.buffer.drainFor(g.db, opts.LowerBound); err != nil {
		return diskError(err, op, s.dir)
	}

	it, err := g.db.NewIter(opts)
	if err != nil {
		return diskError(err, op, s.dir)
	}

	more := true
	for ok := it.First(); ok && more && err == nil; ok = it.Next() {
		more, err = each(it.Key(), it.Value())
	}

	if closeErr := it.Close(); closeErr != nil && err == nil {
		err = diskError(closeErr, op, s.dir)
	}
	return err
}

// pebbleBatch collects the writes of one Apply, and the inodes to update in the cache. It is
// reused, so callers must not retain it.
type pebbleBatch struct {
	writes  writeList
	touched []touchedInode
	tables  [][]byte
	key     []byte
	value   []byte
}

// touchedInode is a directory entry that a batch changed.
type touchedInode struct {
	parent  dfs.InodeID
	name    string
	inode   *Inode // nil for a deletion
	encoded bool   // written as an encoded record, so inode is unset
}

// PutInode implements Batch.
func (b *pebbleBatch) PutInode(n *Inode) {
	b.key = inodeKey(b.key[:0], n.Parent, n.Name)
	b.value = AppendInode(b.value[:0], n)
	b.writes.add(b.key, b.value, false)
	b.touched = append(b.touched, touchedInode{parent: n.Parent, name: n.Name, inode: n})
}

// PutInodeRecord implements Batch.
func (b *pebbleBatch) PutInodeRecord(parent dfs.InodeID, name string, record []byte) {
	b.key = inodeKey(b.key[:0], parent, name)
	b.writes.add(b.key, record, false)
	b.touched = append(b.touched, touchedInode{parent: parent, name: name, encoded: true})
}

// DeleteInode implements Batch.
func (b *pebbleBatch) DeleteInode(parent dfs.InodeID, name string) {
	b.key = inodeKey(b.key[:0], parent, name)
	b.writes.add(b.key, nil, true)
	b.touched = append(b.touched, touchedInode{parent: parent, name: cloneName(name)})
}

// Ingest implements Batch.
func (b *pebbleBatch) Ingest(table []byte) { b.tables = append(b.tables, table) }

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

// maxReplayEntries is the number of journal entries after which Apply starts a flush, which bounds
// the time of a restart.
const maxReplayEntries = 20_000

// Apply implements Store. It blocks if the write buffer is full and Pebble is stalled, which on a
// full disk lasts until space is freed. It updates the inode cache only after the write buffer, so
// that a concurrent reader cannot leave an old inode in the cache.
//
// After an error the applied index is unchanged but the effects may be visible, so the caller must
// not apply further entries.
func (s *pebbleStore) Apply(index uint64, fill func(Batch)) error {
	b := &s.batch
	defer b.reset()
	fill(b)
	b.value = binary.BigEndian.AppendUint64(b.value[:0], index)
	b.writes.add(keyApplied, b.value, false)

	s.applyMu.Lock()
	defer s.applyMu.Unlock()

	g := s.current.Load() // Replace never runs concurrently with Apply.
	for _, table := range b.tables {
		if err := s.ingest(g.db, g.dir, table); err != nil {
			return diskError(err, "ingest into inode store", s.dir)
		}
		s.ingested += uint64(len(table))
	}

	slowReplay := s.ingested >= s.opts.MemTableBytes/2 || index >= s.flushStarted+maxReplayEntries
	waiting, err := g.buffer.add(&b.writes)
	switch {
	case err != nil:
	case slowReplay && s.health.fault() == nil:
		// Neither ingested tables nor small entries fill a memtable soon, but both take long to
		// replay.
		s.ingested = 0
		s.flushStarted = index
		err = g.buffer.drain(g.db)
		if err == nil {
			_, err = g.db.AsyncFlush()
		}
	case waiting >= bufferLimitBytes:
		err = g.buffer.drain(g.db)
	case waiting >= bufferDrainBytes:
		g.drainInBackground()
	}

	if err != nil {
		return diskError(err, "apply to inode store", s.dir)
	}

	for i := range b.touched {
		t := &b.touched[i]
		if t.encoded {
			s.cache.invalidate(t.parent, t.name)
			continue
		}
		s.cache.apply(t.parent, t.name, t.inode)
	}

	s.applied.Store(index)
	return nil
}

// reset prepares the batch for reuse, releasing oversized buffers.
func (b *pebbleBatch) reset() {
	b.writes.reset()
	b.tables = nil
	const keep = 1 << 14
	clear(b.touched)
	b.touched = b.touched[:0]
	if cap(b.touched) > keep {
		b.touched = nil
	}
}

// AppliedIndex implements Store.
func (s *pebbleStore) AppliedIndex() uint64 { return s.applied.Load() }

// FlushedIndex implements Store. It reads the index from the synced sstables, so it is never too
// high.
func (s *pebbleStore) FlushedIndex() uint64 {
	if s.currentDirty.Load() { // After a failed Replace, a restart might open a different database.
		return 0
	}
	g := s.acquire()
	defer g.release()
	index, err := readApplied(g.db, &pebble.IterOptions{OnlyReadGuaranteedDurable: true})
	if err != nil { // Nothing is known to be durable. Returning 0 keeps the journal from being trimmed.
		return 0
	}
	return index
}

// Flush implements Store. Entries applied concurrently may or may not be included.
func (s *pebbleStore) Flush() error {
	if err := s.repairCurrent(s.current.Load().number); err != nil {
		return diskError(err, "flush inode store", s.dir)
	}
	if s.FlushedIndex() == s.AppliedIndex() {
		return nil
	}

	g := s.acquire()
	defer g.release()

	if err := g.buffer.drain(g.db); err != nil {
		return diskError(err, "flush inode store", s.dir)
	}
	return diskError(s.health.flushOrFail(g.db), "flush inode store", s.dir)
}

// Checkpoint implements Store. Without a write-ahead log, a Pebble checkpoint omits the memtables,
// so they must be flushed first. The first flush runs concurrently with Apply. The second, short
// one blocks Apply, so that the checkpoint corresponds to exactly one index.
func (s *pebbleStore) Checkpoint(dir string) (uint64, error) {
	if err := s.Flush(); err != nil {
		return 0, err
	}

	s.applyMu.Lock()
	defer s.applyMu.Unlock()

	if err := s.Flush(); err != nil {
		return 0, err
	}

	g := s.acquire()
	defer g.release()

	index := s.applied.Load()
	if err := g.db.Checkpoint(dir); err != nil {
		return 0, diskError(err, "checkpoint inode store", dir)
	}
	return index, nil
}

// Stats implements Store.
func (s *pebbleStore) Stats() Stats {
	g := s.acquire()
	defer g.release()
	st := Stats{DiskBytes: int64(g.db.Metrics().DiskSpaceUsage())}
	s.cache.stats(&st)
	return st
}

// Close implements Store. It flushes, so that a clean restart replays nothing, and releases the
// directory lock last.
func (s *pebbleStore) Close() error {
	err := s.Flush()
	g := s.current.Load()
	g.release()
	err = errors.Join(err, diskError(<-g.closed, "close inode store", s.dir))
	s.block.Unref()
	return errors.Join(err, s.lock.Close())
}
