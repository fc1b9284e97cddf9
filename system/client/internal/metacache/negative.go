package metacache

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file implements the negative cache. After several lookups of missing names in a directory,
// the next request asks for a Bloom filter of the directory's names. The leader covers the filter
// with a cache lease, as it does a status.
//
// Before a client creates a name, it adds the name to its own copy of the filter and says so in the
// request. The leader then need not invalidate that client's filter.

const (
	maxNegativeDirs  = 64 // directories tracked; the leader grants at most this many filters
	minMissThreshold = 2  // misses before the first filter is requested
	// maxMissThreshold caps the number of misses before a filter is requested. That number doubles
	// after each filter that had too few hits.
	maxMissThreshold = 4096
	usefulHits       = 4 // hits that make a filter worth its cost
)

var probeNegativeHit = host.NewProbe("a negative cache hit")

// negativeDir is the negative-cache state of one directory for one identity. Cache.mu guards it.
type negativeDir struct {
	dirKey
	misses, threshold int
	filter            *filter
}

// filter is a Bloom filter of the names in a directory. It is allocated before the request for it
// is sent, so that creates and invalidations that happen meanwhile apply to it.
type filter struct {
	id    uint64
	names dfs.NameFilter
	span  Span // zero until the lease is granted
	hits  int
}

// negativeDirLocked returns the state of path's directory, or nil, and marks it as recently used.
func (s *Cache) negativeDirLocked(who *rpc.Caller, path dfs.Path) *negativeDir {
	if len(s.negativeDirs) == 0 {
		return nil
	}

	of := dirKey{who, path.Parent()}
	for i, a := range slices.Backward(s.negativeDirs) {
		if a.dirKey == of {
			s.negativeDirs = append(slices.Delete(s.negativeDirs, i, i+1), a)
			return a
		}
	}
	return nil
}

// absentLocked reports whether path is known not to exist.
func (s *Cache) absentLocked(who *rpc.Caller, path dfs.Path, now time.Time) bool {
	a := s.negativeDirLocked(who, path)
	if a == nil || a.filter == nil || !a.filter.span.Holds(now) || !s.leasedLocked(now) ||
		a.filter.names.MayHave(dfs.HashName(path.Name())) {
		return false
	}

	if clean, err := dfs.ParsePath(string(path)); err != nil || clean != path || path == dfs.Root {
		// Leave unclean and invalid paths to the master.
		return false
	}

	a.filter.hits++
	probeNegativeHit.Reached(s.c.Host)
	return true
}

// wantFilterLocked makes q also request the Bloom filter of its directory's names, if enough
// lookups in that directory have returned NotFound.
func (s *Cache) wantFilterLocked(q *request) {
	a := s.negativeDirLocked(q.who, q.path)
	if a == nil || s.streamID == 0 || a.misses < a.threshold ||
		(a.filter != nil && (a.filter.span.Length == 0 || a.filter.span.Holds(q.sent))) {
		return
	}
	a.filter, a.misses = &filter{id: s.c.Host.Rand().Uint64() | 1}, 0
	q.negativeDir, q.filter = a, a.filter
}

// updateNegative updates the negative cache with the response to q. found is false if the response
// was NotFound. result may be nil.
func (s *Cache) updateNegative(q *request, found bool, result *pb.Result) {
	if found && q.filter == nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	names := result.GetNames()
	switch {
	case q.filter == nil:
		s.missedLocked(q)
	case q.negativeDir.filter != q.filter: // The filter was invalidated while the request was in flight.
	case found:
		q.negativeDir.filter, q.negativeDir.misses = nil, q.negativeDir.threshold
	case len(names) != dfs.NameFilterBytes || result.LeaseNs <= 0 || q.streamID != s.streamID:
		q.negativeDir.drop()
	default:
		for i, bits := range names {
			q.filter.names[i] |= bits
		}
		q.filter.span = Span{q.sent, time.Duration(result.LeaseNs)}
	}
}

// missedLocked counts a lookup of a missing name.
func (s *Cache) missedLocked(q *request) {
	a := s.negativeDirLocked(q.who, q.path)
	if a == nil {
		if len(s.negativeDirs) >= maxNegativeDirs {
			s.negativeDirs = slices.Delete(s.negativeDirs, 0, 1)
		}
		a = &negativeDir{dirKey: dirKey{q.who, q.path.Parent()}, threshold: minMissThreshold}
		s.negativeDirs = append(s.negativeDirs, a)
	}
	a.misses = min(a.misses+1, maxMissThreshold)
}

// drop discards the directory's Bloom filter. If the filter had fewer than usefulHits hits, twice
// as many misses are required before the next one is requested.
func (a *negativeDir) drop() {
	if a.filter == nil {
		return
	}
	a.threshold = min(2*a.threshold, maxMissThreshold)
	if a.filter.hits >= usefulHits {
		a.threshold = minMissThreshold
	}
	a.filter, a.misses = nil, 0
}

// dropFiltersLocked drops the filters of the directories that match.
func (s *Cache) dropFiltersLocked(invalidated func(*negativeDir) bool) {
	for _, a := range s.negativeDirs {
		if a.filter != nil && invalidated(a) {
			a.drop()
		}
	}
}

// NameHint adds the name that mutation creates to the cached Bloom filter of its directory. It
// returns a hint to send with the mutation, so that the leader does not invalidate that filter. It
// returns nil if the directory has no filter.
func (s *Cache) NameHint(who *rpc.Caller, mutation *pb.Operation) *pb.NameHint {
	var path dfs.Path
	switch k := mutation.Kind.(type) {
	case *pb.Operation_CreateFile:
		path = dfs.Path(k.CreateFile.Path)
	case *pb.Operation_MakeDirectory:
		path = dfs.Path(k.MakeDirectory.Path)
	case *pb.Operation_Rename:
		path = dfs.Path(k.Rename.Target)
	}

	if path == "" || !s.c.Config.MetadataCache {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	a := s.negativeDirLocked(who, path)
	if a == nil || a.filter == nil {
		return nil
	}

	name := dfs.HashName(path.Name())
	a.filter.names.Add(name)
	return &pb.NameHint{Filter: a.filter.id, Name: uint64(name)}
}
