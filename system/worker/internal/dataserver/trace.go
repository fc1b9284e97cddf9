package dataserver

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/missratio"
)

// Bounds of TraceReads. Further calls are refused, and reads beyond the buffer are only counted.
const (
	maxTraces        = 4
	maxBufferedReads = 50_000
	traceInterval    = 200 * time.Millisecond // between two responses
)

// traces holds the state of the running TraceReads calls.
type traces struct {
	mu     sync.Mutex
	active []*trace
}

type trace struct {
	started time.Time
	sample  float64
	unsent  *proto.TraceReadsResponse // guarded by traces.mu
}

// serve calls Fetcher.Read, and records the part of the range that was delivered.
func (s *Server) serve(ctx context.Context, r fetch.Request, consume func(fetch.Piece) error) error {
	ref, err := fetch.Ref(r.File)
	if err != nil {
		return err
	}

	var length, cached int64
	err = s.c.Fetcher.Read(ctx, r, func(p fetch.Piece) error {
		err := consume(p)
		if err == errReferred {
			return err
		}

		length += int64(len(p.Data))
		if p.Cached || p.CachedByPeer {
			cached += int64(len(p.Data))
		}
		if p.Cached { // A fetch adds the volume of its own readers.
			s.c.Store.AddReadVolume(ref, p.Offset, int64(len(p.Data)))
		}
		return err
	})
	if err == nil || !r.CachedOnly { // The caller repeats a failed CachedOnly read.
		r.Length = length
		s.countRead(&s.Counters.CacheBytes, r.File, cached)
		s.countRead(&s.Counters.StoreBytes, r.File, length-cached)
		s.c.Store.CountRead(ref, cached, length-cached)
		s.recordRead(r, cached)
		if r.FromKernel {
			s.dropSecondCopy(r.File, &proto.Range{Offset: r.Offset, Length: length})
		}
	}
	return err
}

// recordRead adds a completed read to the plans, the miss-ratio curve and the running traces.
func (s *Server) recordRead(r fetch.Request, cachedBytes int64) {
	s.planner.Done(r.File, r.Offset, r.Length, cachedBytes == r.Length)
	if r.Length == 0 || r.ReadType == dfs.ReadNoCache {
		return
	}
	if s.c.MissRatio != nil {
		s.c.MissRatio.Read(r.File, r.Offset, r.Length, cachedBytes)
	}

	s.traces.mu.Lock()
	defer s.traces.mu.Unlock()

	for _, t := range s.traces.active {
		switch hash := missratio.Hash(dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(r.File.Inode)}}); {
		case float64(hash) > t.sample*(1<<64):
		case len(t.unsent.Reads) == maxBufferedReads:
			t.unsent.Dropped++
		default:
			t.unsent.Reads = append(t.unsent.Reads, &proto.TracedRead{
				TimeNs: int64(max(s.h.Now().Sub(t.started), 0)), Inode: r.File.Inode, Version: r.File.Version,
				Offset: r.Offset, Length: r.Length,
			})
		}
	}
}

// TraceReads implements proto.DataServer. It sends its first response at once. A slow caller never
// delays reads.
func (s *Server) TraceReads(
	q *proto.TraceReadsRequest, stream grpc.ServerStreamingServer[proto.TraceReadsResponse],
) error {
	const op = "trace reads"
	if q.DurationNs <= 0 || !(q.Sample > 0 && q.Sample <= 1) {
		return rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "", "want a positive duration and a sample in (0, 1]"))
	}

	t := &trace{started: s.h.Now(), sample: q.Sample, unsent: &proto.TraceReadsResponse{}}
	if !s.traces.add(t) {
		return rpc.ToStatus(dfs.Errorf(dfs.ResourceExhausted, op, "",
			"%d traces are already running: wait until one ends", maxTraces))
	}
	defer s.traces.remove(t)

	for {
		left := time.Duration(q.DurationNs) - s.h.Now().Sub(t.started)
		if err := stream.Send(s.traces.take(t)); err != nil || left <= 0 {
			return err
		}
		if err := s.h.Sleep(stream.Context(), min(left, traceInterval)); err != nil {
			return rpc.ToStatus(dfs.Wrap(err, op, ""))
		}
	}
}

func (all *traces) add(t *trace) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.active) == maxTraces {
		return false
	}
	all.active = append(all.active, t)
	return true
}

func (all *traces) remove(t *trace) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.active = slices.DeleteFunc(all.active, func(other *trace) bool { return other == t })
}

// take returns the reads that t has buffered, and empties the buffer.
func (all *traces) take(t *trace) *proto.TraceReadsResponse {
	all.mu.Lock()
	defer all.mu.Unlock()
	response := t.unsent
	t.unsent = &proto.TraceReadsResponse{}
	return response
}
