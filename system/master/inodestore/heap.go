package inodestore

import (
	"bytes"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// heapStore keeps decoded inodes in an in-memory B-tree, like Alluxio's heap metastore. It is used
// for comparison and by the simulator, where Pebble's goroutines would cost too much. Flush and
// Checkpoint write the whole state to one file.
type heapStore struct {
	fs     fileSystem
	dir    string
	shared *Heaps // if not nil, deduplicates inodes across stores

	mu      sync.RWMutex // guards state; never held during disk I/O or callbacks
	state   heapState
	flushMu sync.Mutex // serializes writes of the file

	applied atomic.Uint64
	flushed atomic.Uint64
}

// heapState is the content of a heapStore. Its inodes are immutable, because readers and
// checkpoints share them.
type heapState struct {
	inodes  *btree.BTreeG[*Inode]
	records *btree.BTreeG[heapRecord]
}

// heapRecord is a record of any table. key begins with the table's byte.
type heapRecord struct {
	key   string
	value []byte
}

// newHeapState returns empty B-trees that do no locking of their own.
func newHeapState() heapState {
	options := btree.Options{NoLocks: true}
	return heapState{
		inodes: btree.NewBTreeGOptions(func(a, b *Inode) bool {
			if a.Parent != b.Parent {
				return a.Parent < b.Parent
			}
			return a.Name < b.Name
		}, options),
		records: btree.NewBTreeGOptions(func(a, b heapRecord) bool { return a.key < b.key }, options),
	}
}

// OpenHeap opens or creates a heap store in dir. If dir is "", the store is not persistent and
// FlushedIndex stays 0.
func OpenHeap(h host.Host, dir string) (Store, error) { return openHeap(h, dir, nil) }

// openHeap implements OpenHeap and Heaps.Open.
func openHeap(h host.Host, dir string, shared *Heaps) (Store, error) {
	s := &heapStore{shared: shared, fs: fileSystem{disk.Of(h)}, dir: dir, state: newHeapState()}
	if dir == "" {
		return s, nil
	}
	if err := s.fs.makeDir(dir); err != nil {
		return nil, diskError(err, "open inode store", dir)
	}
	if err := s.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// searchKeys pools the inodes used as B-tree search keys, so that lookups do not allocate.
var searchKeys = sync.Pool{New: func() any { return new(Inode) }}

// Child implements Reader. It never fails.
func (s *heapStore) Child(parent dfs.InodeID, name string) (*Inode, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	probe := searchKeys.Get().(*Inode)
	defer searchKeys.Put(probe)
	probe.Parent, probe.Name = parent, name
	n, _ := s.state.inodes.Get(probe)
	return n, nil
}

// scanChunk is the number of entries that a scan copies per lock acquisition, so that it does not
// block Apply for long.
const scanChunk = 256

// List implements Reader. It releases the lock between chunks, so it may see part of a concurrent
// Apply, but never yields a name twice or out of order. yield runs without the lock and may call
// the store.
func (s *heapStore) List(parent dfs.InodeID, after string, yield func(*Inode) bool) error {
	from, skip := Inode{Parent: parent, Name: after}, after != ""
	for {
		chunk := make([]*Inode, 0, scanChunk)
		s.mu.RLock()
		s.state.inodes.Ascend(&from, func(n *Inode) bool {
			if n.Parent != parent || len(chunk) == scanChunk {
				return false
			}
			if !skip || n.Name > from.Name {
				chunk = append(chunk, n)
			}
			return true
		})
		s.mu.RUnlock()

		for _, n := range chunk {
			if !yield(n) {
				return nil
			}
		}

		if len(chunk) < scanChunk {
			return nil
		}
		from.Name, skip = chunk[len(chunk)-1].Name, true
	}
}

// Record implements Reader.
func (s *heapStore) Record(t Table, key []byte) ([]byte, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.state.records.Get(heapRecord{key: string(recordKey(nil, t, key))})
	if !ok {
		return nil, nil
	}
	return append([]byte{}, r.value...), nil
}

// Records implements Reader, with the same guarantees as List.
func (s *heapStore) Records(t Table, prefix, from []byte, yield func(key, value []byte) bool) error {
	want := string(recordKey(nil, t, prefix))
	start := max(want, string(recordKey(nil, t, from)))
	for {
		chunk := make([]heapRecord, 0, scanChunk)
		s.mu.RLock()
		s.state.records.Ascend(heapRecord{key: start}, func(r heapRecord) bool {
			if !strings.HasPrefix(r.key, want) || len(chunk) == scanChunk {
				return false
			}
			chunk = append(chunk, r)
			return true
		})
		s.mu.RUnlock()

		for _, r := range chunk {
			if !yield([]byte(r.key[1:]), r.value) {
				return nil
			}
		}

		if len(chunk) < scanChunk {
			return nil
		}
		start = chunk[len(chunk)-1].key + "\x00"
	}
}

// AppliedIndex implements Store.
func (s *heapStore) AppliedIndex() uint64 { return s.applied.Load() }

// FlushedIndex implements Store.
func (s *heapStore) FlushedIndex() uint64 { return s.flushed.Load() }

// Stats implements Store. DiskBytes is the size of the last written file, and the cache statistics
// are 0.
func (s *heapStore) Stats() Stats {
	s.mu.RLock()
	st := Stats{Inodes: int64(s.state.inodes.Len())}
	s.mu.RUnlock()
	if s.dir != "" {
		if info, err := s.fs.Stat(s.file(s.dir)); err == nil {
			st.DiskBytes = info.Size()
		}
	}
	return st
}

// Close implements Store.
func (s *heapStore) Close() error { return s.Flush() }

// heapBatch collects the effects of one Apply, so that they become visible together.
type heapBatch struct {
	effects []heapEffect
	err     error // from reading a sorted table
}

// heapEffect sets or deletes an inode if inode is not nil, and otherwise a record.
type heapEffect struct {
	inode  *Inode
	record heapRecord
	remove bool
}

// PutInode implements Batch.
func (b *heapBatch) PutInode(n *Inode) { b.effects = append(b.effects, heapEffect{inode: n}) }

// PutInodeRecord implements Batch.
func (b *heapBatch) PutInodeRecord(parent dfs.InodeID, name string, record []byte) {
	n, err := DecodeInode(parent, name, record)
	if err != nil {
		panic(err) // The caller must have called CheckInode.
	}
	b.PutInode(n)
}

// Ingest implements Batch.
func (b *heapBatch) Ingest(table []byte) {
	if err := readTable(table, b.PutInode); err != nil {
		b.err = err
	}
}

// DeleteInode implements Batch.
func (b *heapBatch) DeleteInode(parent dfs.InodeID, name string) {
	b.effects = append(b.effects, heapEffect{inode: &Inode{Parent: parent, Name: name}, remove: true})
}

// PutRecord implements Batch.
func (b *heapBatch) PutRecord(t Table, key, value []byte) {
	r := heapRecord{key: string(recordKey(nil, t, key)), value: bytes.Clone(value)}
	b.effects = append(b.effects, heapEffect{record: r})
}

// DeleteRecord implements Batch.
func (b *heapBatch) DeleteRecord(t Table, key []byte) {
	r := heapRecord{key: string(recordKey(nil, t, key))}
	b.effects = append(b.effects, heapEffect{record: r, remove: true})
}

// Apply implements Store. It fails only for a malformed sorted table. fill runs without the lock.
func (s *heapStore) Apply(index uint64, fill func(Batch)) error {
	var b heapBatch
	fill(&b)
	if b.err != nil {
		return b.err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for i := range b.effects {
		e := &b.effects[i]
		if s.shared != nil && e.inode != nil && !e.remove {
			e.inode = s.shared.share(e.inode)
		}
		s.state.apply(e)
	}

	s.applied.Store(index)
	return nil
}

// apply applies one effect. heapStore.mu must be held for writing.
func (st *heapState) apply(e *heapEffect) {
	switch {
	case e.inode != nil && e.remove:
		st.inodes.Delete(e.inode)
	case e.inode != nil:
		st.inodes.Set(e.inode)
	case e.remove:
		st.records.Delete(e.record)
	default:
		st.records.Set(e.record)
	}
}

// Heaps deduplicates inodes among heap stores in one process that apply the same journal, such as
// simulated masters. Only equal inodes are shared, so divergence between members stays visible. The
// zero value is ready to use, and is safe for concurrent use.
type Heaps struct {
	mu     sync.Mutex
	recent map[dfs.InodeID]*Inode
}

// maxRecent is the size at which Heaps.recent is cleared. A store that lags behind the others by
// more inodes than this keeps its own copies.
const maxRecent = 1 << 17

// Open is like OpenHeap, but the store shares inodes with the others opened from g.
func (g *Heaps) Open(h host.Host, dir string) (Store, error) { return openHeap(h, dir, g) }

// share returns a recently stored inode that equals n, or else n.
func (g *Heaps) share(n *Inode) *Inode {
	g.mu.Lock()
	defer g.mu.Unlock()
	if other := g.recent[n.ID]; reflect.DeepEqual(other, n) {
		return other
	}
	if g.recent == nil || len(g.recent) >= maxRecent {
		g.recent = map[dfs.InodeID]*Inode{}
	}
	g.recent[n.ID] = n
	return n
}
