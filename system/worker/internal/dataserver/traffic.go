package dataserver

import (
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/internal/hotness"
)

// Counters holds the bytes that a Server has served since it started.
type Counters struct {
	CacheBytes atomic.Int64 // sent from the cache
	StoreBytes atomic.Int64 // sent after a miss
	LocalBytes atomic.Int64 // short-circuit reads, as clients report them
	// PassthroughBytes is the size of the files that were opened for passthrough. Only the kernel
	// knows how much of them was read.
	PassthroughBytes atomic.Int64
	WriteBytes       atomic.Int64
	PeerBytes        atomic.Int64 // sent to other workers
}

// traffic holds what TakeTraffic needs besides the Counters.
type traffic struct {
	files hotness.Sketch

	// The time and the totals of the last call.
	taken               time.Time
	cache, store, write int64
}

// countRead adds bytes that were read from a file to one of s.Counters.
func (s *Server) countRead(counter *atomic.Int64, file *proto.FileRef, bytes int64) {
	if bytes > 0 {
		counter.Add(bytes)
		s.traffic.files.Add(file, bytes)
	}
}

// TakeTraffic returns what was served since the last call, or nil if nothing was. Only the
// heartbeat loop should call it.
func (s *Server) TakeTraffic() *proto.Traffic {
	last, now := &s.traffic, s.h.Now()
	cache := s.Counters.CacheBytes.Load() + s.Counters.LocalBytes.Load() + s.Counters.PassthroughBytes.Load()
	store, write := s.Counters.StoreBytes.Load(), s.Counters.WriteBytes.Load()
	t := &proto.Traffic{
		IntervalNs: int64(now.Sub(last.taken)),
		CacheBytes: cache - last.cache, StoreBytes: store - last.store, WriteBytes: write - last.write,
	}
	last.taken = now
	last.cache = cache
	last.store = store
	last.write = write
	t.Files = last.files.Take()
	if t.CacheBytes+t.StoreBytes+t.WriteBytes == 0 {
		return nil
	}
	return t
}
