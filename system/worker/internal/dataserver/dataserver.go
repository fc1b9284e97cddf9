// Package dataserver implements a worker's Data service, which clients and other workers call. It
// limits concurrent streams and orders the steps of a write. It reads through package fetch and
// writes to package blockstore, and makes no decisions about placement, eviction or metadata.
package dataserver

import (
	"context"
	"log/slog"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/broadcast"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/internal/dataserver/plan"
	"github.com/forebay/forebay/system/worker/missratio"
	"github.com/forebay/forebay/system/worker/prepared"
)

// buggifyReadFails lets the simulator check that clients fail over to another worker.
var buggifyReadFails = host.NewBuggify("a worker breaks off a read")

// Config configures a Server. Zero fields take their defaults.
type Config struct {
	// The caller owns Store, Fetcher and the under stores returned by Mount, and closes them after
	// the last stream has ended.
	Store   *blockstore.Store
	Fetcher *fetch.Fetcher
	Mount   func(ctx context.Context, id dfs.MountID) (ufs.Store, error)
	// RefreshMounts brings the stores that Mount returns up to date with the leader's mount table.
	RefreshMounts func()
	// PeerAddress, if not nil, returns the address of another live worker, and otherwise "".
	PeerAddress func(context.Context, dfs.WorkerID) string
	// Loaded, if not nil, is called when a load or a repair has cached a part of a block.
	Loaded func(dfs.BlockID)
	// Root finds the hot blocks. By default, the server knows no relays for them.
	Root *broadcast.Root
	// FDServer passes file descriptors to local clients that lack permission to open the store's
	// files. If it is nil, those clients use Read.
	FDServer host.FDServer
	// OneMount is set if a FUSE mount is the only regular reader; see doublecaching.go.
	OneMount bool
	// MissRatio, if not nil, receives every read except NO_CACHE reads.
	MissRatio *missratio.Estimator
	// MaxReads and MaxWrites limit the concurrent streams of one user in one under store; further
	// streams wait. All users together have four times as many. The defaults are 4096 and 512.
	// A read buffers a few pages; a write buffers two pages plus the buffer of its
	// under-store writer.
	MaxReads, MaxWrites int64
	Logger              *slog.Logger
}

// Server implements proto.DataServer. It is safe for concurrent use.
type Server struct {
	proto.UnimplementedDataServer
	h        host.Host
	c        Config
	reads    *overload.NestedBulkhead[dfs.MountID]
	writes   *overload.NestedBulkhead[dfs.MountID]
	ahead    *overload.NestedBulkhead[dfs.MountID] // Prefetch calls, which must not keep reads waiting
	accesses access.Tracker
	planner  *plan.Planner
	traces   traces
	traffic  traffic
	staged   stagedVersions

	// Gate admits the reads and writes.
	Gate *overload.Gate
	// Prepared holds the writes that wait for the leader's commit.
	Prepared *prepared.Table
	// Counters may be read at any time.
	Counters Counters

	decommissioning atomic.Bool
	draining        atomic.Bool
	stuckWrites     atomic.Int64 // writes that have failed, but still wait for a stalled tier
}

// Accesses returns the queue of file accesses, including short-circuit reads. Only the heartbeat
// loop should consume it.
func (s *Server) Accesses() *access.Tracker { return &s.accesses }

// New returns a server. Register it with proto.RegisterDataServer.
func New(h host.Host, c Config) *Server {
	if c.MaxReads == 0 {
		c.MaxReads = 4096
	}
	if c.MaxWrites == 0 {
		c.MaxWrites = 512
	}
	if c.Root == nil {
		c.Root = broadcast.New(h, broadcast.Config{Ring: func(context.Context) *placement.Ring { return nil }})
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	return &Server{
		h: h, c: c, Gate: overload.NewGate(h),
		reads:   overload.NewNestedBulkhead[dfs.MountID](h, c.MaxReads),
		ahead:   overload.NewNestedBulkhead[dfs.MountID](h, c.MaxReads),
		writes:  overload.NewNestedBulkhead[dfs.MountID](h, c.MaxWrites),
		planner: plan.New(h, c.Store, c.Fetcher), traffic: traffic{taken: h.Now()},
		Prepared: prepared.NewTable(h),
	}
}

// Close stops prefetching for plans, and discards the prepared writes. Call it before closing the
// fetcher.
func (s *Server) Close() {
	s.planner.Close()
	s.Prepared.Close()
}

// noteRead records that a client reads a file at an offset.
func (s *Server) noteRead(file *proto.FileRef, offset int64) {
	s.accesses.Add(s.h.Now(), file)
	s.planner.Read(file, offset)
}

// maxRanges limits the ranges in one Read request, so that one request cannot count against
// Config.MaxReads indefinitely.
const maxRanges = 10_000

// Read implements proto.DataServer.
func (s *Server) Read(q *proto.ReadRequest, stream grpc.ServerStreamingServer[proto.ReadResponse]) error {
	return rpc.ToStatus(s.read(q, stream))
}

// read sends the requested ranges in order. Data is
// sent from the page buffer without copying. A client that stops receiving still counts against
// MaxReads and holds one page; the fetcher reclaims the stream's other buffers if other readers
// need the memory.
func (s *Server) read(q *proto.ReadRequest, stream grpc.ServerStream) error {
	ctx := stream.Context()
	switch {
	case q.File == nil:
		return dfs.Errorf(dfs.InvalidArgument, "read", "", "the request names no file")
	case len(q.ExtraRanges) > maxRanges:
		return dfs.Errorf(dfs.InvalidArgument, "read", q.File.UfsPath,
			"%d ranges in one request, the limit is %d: send several", len(q.ExtraRanges), maxRanges)
	}

	turn, err := s.admit(ctx, s.reads, q.File.MountId, 1)
	if err != nil {
		return dfs.Wrap(err, "read", q.File.UfsPath)
	}
	defer turn.release()

	s.noteRead(q.File, q.Offset)
	sender := s.newSender(stream)

	// Index -1 is the request's first range, which precedes ExtraRanges.
	for i := -1; i < len(q.ExtraRanges); i++ {
		r := fetch.Request{
			File: q.File, Offset: q.Offset, Length: q.Length, ReadType: dfs.ReadType(q.ReadType),
			CachedOnly: q.CachedOnly, NoFooter: q.NoFooter, FromKernel: q.FromKernel,
		}
		if i >= 0 {
			r.Offset, r.Length = q.ExtraRanges[i].Offset, q.ExtraRanges[i].Length
		}
		if q.PlaceFiles || q.PlaceRecords {
			r.BeforeLookup = func(offset int64) error { return s.sendPlace(q, offset, sender) }
		}
		if q.Relayed {
			r.Role = fetch.AsRelay
		}

		if err := s.serveOrRefer(ctx, r, q.Reader, sender); err == errReferred || err == errPlaced {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// sender sends the responses of one read.
type sender struct {
	h      host.Host
	stream grpc.ServerStream
	page   *rpc.ReadPage // can be reused, because SendMsg does not retain it
}

func (s *Server) newSender(stream grpc.ServerStream) *sender {
	return &sender{h: s.h, stream: stream, page: rpc.NewReadPage()}
}

// send sends a piece. relay may be nil.
func (s *sender) send(p fetch.Piece, relay *proto.Relay) error {
	if buggifyReadFails.Taken(s.h) {
		return dfs.Errorf(dfs.Unavailable, "read", "", "injected fault: the worker aborted the read")
	}

	s.page.Reset()
	s.page.Offset = p.Offset
	s.page.Cached = p.Cached || p.CachedByPeer
	s.page.Crc32C = p.CRC32C
	s.page.Relay = relay
	s.page.Data = p.Data
	s.page.Buffer = p.Buffer
	return s.stream.SendMsg(s.page)
}

// refer tells the client to read from offset on at a relay, and returns errReferred.
func (s *sender) refer(offset int64, relay *proto.Relay) error {
	if err := s.send(fetch.Piece{Offset: offset}, relay); err != nil {
		return err
	}
	return errReferred
}

// Check implements proto.DataServer. It does not count against Config.MaxReads.
func (s *Server) Check(ctx context.Context, q *proto.CheckRequest) (*proto.CheckResponse, error) {
	if q.File == nil {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "check", "", "the request names no file"))
	}

	r, err := s.c.Store.Check(ctx, dfs.FileVersion{Inode: dfs.InodeID(q.File.Inode), Version: q.File.Version})
	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	response := &proto.CheckResponse{Pages: r.Pages, BadPages: r.BadPages, Bytes: r.Bytes, Tiers: s.c.Store.Tiers()}
	if !q.Compare {
		return response, nil
	}

	c, err := s.c.Fetcher.Compare(ctx, q.File)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	response.ComparedBytes, response.DifferentPages = c.Bytes, c.Different
	if q.Drop && c.Different > 0 {
		// Compare has just read this version from the under store, so the cached copy is not the
		// only one and can be dropped.
		s.c.Store.Free(dfs.InodeID(q.File.Inode), q.File.Version)
	}
	return response, nil
}
