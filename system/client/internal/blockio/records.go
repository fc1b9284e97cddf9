package blockio

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/packed"
)

// Limits of a recordCache.
const (
	// recordShareBytes is the part of Config.MetadataCacheBytes for which one location is kept. A
	// location itself takes about 30 bytes.
	recordShareBytes = 128
	maxSegments      = 1 << 16
	// segmentValidity is how long a segment is read without a call after the worker has last
	// returned a record in it. It stops reads from a tier that the worker no longer uses.
	segmentValidity = 10 * time.Second

	// All records of a segment are located at once after minLocated have been located one by one.
	// That is repeated for a growing segment after one more for each recordsPerCall that it had,
	// because so many cost about as much as a call.
	minLocated     = 8
	recordsPerCall = 128
)

// recordCache holds the locations of packed files, so that later epochs read them without a call.
// A record verifies its own identity, so a wrong location can only fail. That also lets the cache
// identify files by a hash. It is safe for concurrent use.
type recordCache struct {
	disk host.SharedDisk

	mu       sync.Mutex
	records  flow.RecentMap[uint64, storedLocation] // holds no pointers, to spare the collector
	segments flow.RecentMap[uint32, *segment]
	numbers  flow.RecentMap[cachePath, uint32]
	lastID   uint32
}

type storedLocation struct {
	segment uint32
	offset  uint32
}

// segment is what the records of one segment have in common.
type segment struct {
	cachePath
	disk   host.SharedDisk
	id     uint32
	worker *Worker
	proven atomic.Bool // a read from it has succeeded

	// recordCache.mu guards these fields.
	confirmed time.Time
	credit    int // calls for single records; see minLocated
}

// ReadAt implements io.ReaderAt. It opens the segment each time, because an idle descriptor would
// keep the space of a deleted segment allocated.
func (s *segment) ReadAt(p []byte, offset int64) (int, error) {
	return s.disk.ReadFileAt(s.path, p, offset)
}

type recordLocation struct {
	segment *segment
	offset  int64
}

func (c *recordCache) init(disk host.SharedDisk, metadataBytes int64) {
	c.disk = disk
	c.records.Limit = int(metadataBytes / recordShareBytes)
	c.segments.Limit = maxSegments
	c.numbers.Limit = maxSegments
}

// put stores the location of a file, which a worker has returned at time now. It reports whether
// the caller should locate the segment's other records.
func (c *recordCache) put(
	file *dfs.FileStatus, w *Worker, path string, offset int64, now time.Time,
) (_ *segment, wantsNeighbors bool) {
	name := cachePath{w.Address, path}

	c.mu.Lock()
	defer c.mu.Unlock()

	s := c.segments.Get(c.numbers.Get(name))
	if s == nil {
		c.lastID++
		s = &segment{cachePath: name, disk: c.disk, id: c.lastID, worker: w}
	}

	s.confirmed = now
	c.numbers.Put(s.cachePath, s.id)
	c.segments.Put(s.id, s)

	key := packed.Key(file.File(), file.Pinned)
	stored := storedLocation{s.id, uint32(offset)}
	if c.records.Get(key) != stored {
		c.records.Put(key, stored)
		s.credit++
		wantsNeighbors = s.credit == minLocated
	}
	return s, wantsNeighbors
}

// putNeighbors stores the locations of a segment's records.
func (c *recordCache) putNeighbors(s *segment, keys []uint64, offsets []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()

	s.credit = -len(keys) / recordsPerCall
	for i, key := range keys[:min(len(keys), len(offsets))] {
		c.records.Put(key, storedLocation{s.id, offsets[i]})
	}
}

// get returns the location of a file, if it may be read without a call.
func (c *recordCache) get(file *dfs.FileStatus, now time.Time) (_ recordLocation, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	stored := c.records.Get(packed.Key(file.File(), file.Pinned))
	s := c.segments.Get(stored.segment)
	return recordLocation{s, int64(stored.offset)}, s != nil && now.Sub(s.confirmed).Abs() < segmentValidity
}

func (c *recordCache) remove(file dfs.FileVersion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records.Delete(packed.Key(file, false))
	c.records.Delete(packed.Key(file, true))
}
