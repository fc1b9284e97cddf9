package blockmanager

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// maxBuckets limits the size of the report filter.
const maxBuckets = 4096

// reportFilter maintains the proto.ReportFilter. Workers cannot rely on a reader to say that a file
// is pinned or has replication bounds, because the reader's status may be out of date. A false
// match costs a report, which the leader discards.
type reportFilter struct {
	shrinkable atomic.Bool // a file has lost its pin or its bounds since the last rebuild

	mu        sync.Mutex
	current   idSet
	next      *idSet // nil except during rebuild
	version   uint64
	published *proto.ReportFilter // nil if current has changed since
}

// idSet keeps the hashed IDs of dataset snapshots apart. A few thousand of them would widen the
// buckets until one has all inodes.
type idSet struct{ inodes, derived bucketSet }

// partFor returns the set in which id belongs.
func (s *idSet) partFor(id dfs.InodeID) *bucketSet {
	if id >= snapshot.FirstDerivedID {
		return &s.derived
	}
	return &s.inodes
}

// bucketSet is a superset of the IDs that were added. It is exact up to maxBuckets IDs, and then
// widens its buckets. That loses little, because the files of a data set have adjacent IDs.
type bucketSet struct {
	shift   uint32
	buckets []uint64 // ascending
}

func (s *bucketSet) equal(other bucketSet) bool {
	return s.shift == other.shift && slices.Equal(s.buckets, other.buckets)
}

func (s *bucketSet) message() *proto.ReportFilter {
	return &proto.ReportFilter{Shift: s.shift, Buckets: slices.Clone(s.buckets)}
}

// add reports whether the set has changed.
func (s *bucketSet) add(id dfs.InodeID) bool {
	bucket := uint64(id) >> s.shift
	at, found := slices.BinarySearch(s.buckets, bucket)
	if found {
		return false
	}

	s.buckets = slices.Insert(s.buckets, at, bucket)
	for len(s.buckets) > maxBuckets {
		s.shift++
		for i := range s.buckets {
			s.buckets[i] >>= 1
		}
		s.buckets = slices.Compact(s.buckets)
	}
	return true
}

// add makes the filter match a file. The change that requires it must have been applied.
func (f *reportFilter) add(id dfs.InodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.current.partFor(id).add(id) {
		f.published = nil
	}
	if f.next != nil {
		f.next.partFor(id).add(id)
	}
}

// seekFunc is namespace.StateMachine.NextListed.
type seekFunc func(table inodestore.Table, from dfs.InodeID) (dfs.InodeID, error)

// rebuild computes the filter from the namespace. After an error the filter is unchanged. It must
// not be called concurrently with itself.
func (f *reportFilter) rebuild(seek seekFunc) error {
	next := &idSet{}
	f.mu.Lock()
	f.next = next
	f.mu.Unlock()

	err := f.scan(seek, inodestore.TablePin)
	if err == nil {
		err = f.scan(seek, inodestore.TableReplicas)
	}
	if err == nil {
		err = f.scan(seek, inodestore.TableSharedPin)
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.next = nil
	if err == nil && (!next.inodes.equal(f.current.inodes) || !next.derived.equal(f.current.derived)) {
		f.current = *next
		f.published = nil
	}
	return err
}

// scan adds the keys of table to f.next. It reads one key per bucket, so its cost is logarithmic in
// the size of a large table.
func (f *reportFilter) scan(seek seekFunc, table inodestore.Table) error {
	for from := dfs.RootID; from != 0; {
		id, err := seek(table, from)
		if err != nil || id == 0 {
			return err
		}

		f.mu.Lock()
		part := f.next.partFor(id)
		part.add(id)
		from = (id>>part.shift + 1) << part.shift
		f.mu.Unlock()
	}
	return nil
}

// Filter returns the filter for workers, which the caller must not modify.
func (m *Manager) Filter() *proto.ReportFilter {
	f := &m.filter
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.published == nil {
		f.version++
		f.published = f.current.inodes.message()
		f.published.Version = f.version
		f.published.Derived = f.current.derived.message()
	}
	return f.published
}

// ShrinkFilter removes the files that are no longer pinned or replicated from the filter. The
// leader calls it periodically.
func (m *Manager) ShrinkFilter() {
	if !m.filter.shrinkable.Swap(false) {
		return
	}
	if err := m.filter.rebuild(m.State.NextListed); err != nil {
		m.filter.shrinkable.Store(true)
		m.Log.Warn("cannot rebuild the report filter; workers keep the previous one", "error", err)
	}
}
