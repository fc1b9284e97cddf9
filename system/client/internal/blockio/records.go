package blockio

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits of a recordCache.
const (
	maxRecords  = 1 << 21 // at about 60 bytes each
	maxSegments = 1 << 16
	// segmentValidity is how long a segment is read without a lookup after the worker has last
	// returned a record in it. It stops reads from a tier that the worker no longer uses.
	segmentValidity = 10 * time.Second
)

// recordCache holds the locations of packed files, so that later epochs read them without an RPC.
// A record verifies its own identity, so an outdated location can only fail. A recordCache is not
// safe for concurrent use.
type recordCache struct {
	records  flow.RecentMap[dfs.FileVersion, recordLocation]
	segments flow.RecentMap[segmentName, *segment]
}

type segmentName struct {
	address string // of the worker
	path    string
}

// segment is what the records of one segment have in common.
type segment struct {
	segmentName
	confirmed time.Time
}

type recordLocation struct {
	segment *segment
	offset  uint32
	pinned  bool // whether the file was, at the time of the lookup
}

func newRecordCache() recordCache {
	var c recordCache
	c.records.Limit = maxRecords
	c.segments.Limit = maxSegments
	return c
}

// put stores a packed extent, which the worker at address has returned at time now.
func (c *recordCache) put(file *dfs.FileStatus, address string, e *pb.LocalExtent, now time.Time) {
	name := segmentName{address, e.Path}
	s := c.segments.Get(name)
	if s == nil {
		s = &segment{segmentName: name}
	}

	s.confirmed = now
	c.segments.Put(name, s)
	c.records.Put(file.File(), recordLocation{s, uint32(e.RecordOffset), file.Pinned})
}

// get returns the location of a version, and reports whether it may be read without a lookup.
func (c *recordCache) get(version dfs.FileVersion, now time.Time) (recordLocation, bool) {
	r := c.records.Get(version)
	return r, r.segment != nil && now.Sub(r.segment.confirmed).Abs() < segmentValidity
}

func (c *recordCache) has(version dfs.FileVersion) bool { return c.records.Get(version).segment != nil }

func (c *recordCache) remove(version dfs.FileVersion) { c.records.Delete(version) }
