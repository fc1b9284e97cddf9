package dataserver

import (
	"context"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/broadcast"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/internal/peers"
)

var buggifyDamagedPage = host.NewBuggify("a page is damaged on its way to a peer")

// ReadForPeer implements proto.DataServer.
func (s *Server) ReadForPeer(q *proto.ReadForPeerRequest, stream grpc.ServerStreamingServer[proto.ReadResponse]) error {
	return rpc.ToStatus(s.readForPeer(q, stream))
}

func (s *Server) readForPeer(q *proto.ReadForPeerRequest, stream grpc.ServerStream) error {
	const op = "read for peer"
	ctx := stream.Context()
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return err
	}
	if len(q.Ancestors) > peers.MaxAncestors {
		return dfs.Errorf(dfs.InvalidArgument, op, ref.Name, "%d ancestors: send at most %d",
			len(q.Ancestors), peers.MaxAncestors)
	}

	// A ping must not wait behind other reads, or a busy worker would seem dead.
	if isPing := q.CachedOnly && q.Length <= 1; !isPing {
		turn, err := s.admit(ctx, s.reads, q.File.MountId, 1)
		if err != nil {
			return dfs.Wrap(err, op, ref.Name)
		}
		defer turn.release()
	}

	r := fetch.Request{
		File: q.File, Offset: q.Offset, Length: q.Length, CachedOnly: q.CachedOnly, Role: fetch.ForPeer,
		Ancestors: q.Ancestors,
	}
	if q.CachedOnly { // The data is moving away, which is no reason to promote it.
		r.ReadType = dfs.ReadNoCache
	} else { // The root has the plans of readers that have gone to a relay.
		s.planner.Read(q.File, q.Offset)
		defer s.planner.Done(q.File, q.Offset, q.Length, true)
	}

	sender := s.newSender(stream)
	return s.c.Fetcher.Read(ctx, r, func(p fetch.Piece) error {
		if buggifyDamagedPage.Taken(s.h) {
			p.Data, p.Buffer = make([]byte, len(p.Data)), nil
		}
		s.Counters.PeerBytes.Add(int64(len(p.Data)))
		return sender.send(p, nil)
	})
}

// JoinBroadcast implements proto.DataServer.
func (s *Server) JoinBroadcast(
	ctx context.Context, q *proto.JoinBroadcastRequest,
) (*proto.JoinBroadcastResponse, error) {
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if q.Offset < 0 || q.Offset >= ref.Length || q.Address == "" {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "join broadcast", ref.Name,
			"the request needs the caller's address and an offset within the file"))
	}

	ancestors, err := s.c.Root.Join(ctx, ref, q.Offset, q.Address, q.Zone)
	return &proto.JoinBroadcastResponse{Ancestors: ancestors}, rpc.ToStatus(err)
}

const (
	// maxShortReadBytes is the length up to which a read of a hot block is served all the same,
	// because a second request would cost more. The client uses the relay from its next read on.
	maxShortReadBytes = 64 << 10
	// maxFailedRelays is the limit of Reader.failed_relays. A reader with more is not referred.
	maxFailedRelays = 8
)

// errReferred ends a read whose client has been sent to a relay.
var errReferred error = dfs.Errorf(dfs.Canceled, "read", "", "the client was sent to a relay")

// serveOrRefer sends a range. Once its block is hot, even in the middle of the range, it names a
// relay instead and returns errReferred. reader may be nil.
func (s *Server) serveOrRefer(ctx context.Context, r fetch.Request, reader *proto.Reader, sender *sender) error {
	ref, err := fetch.Ref(r.File)
	if err != nil {
		return err
	}

	// The first page counts before it is fetched, because that is when the other readers arrive.
	relay := s.refer(ctx, &r, ref, reader, r.Offset)
	short := r.Length <= maxShortReadBytes
	if relay != nil && !short {
		return sender.refer(r.Offset, relay)
	}

	return s.serve(ctx, r, func(p fetch.Piece) error {
		if start, _ := ref.PageSpan(p.Offset); !short && p.Offset == start && p.Offset > r.Offset {
			if relay := s.refer(ctx, &r, ref, reader, p.Offset); relay != nil {
				return sender.refer(p.Offset, relay)
			}
		}
		return sender.send(p, relay)
	})
}

// refer counts the part of r from offset to the end of that page as demand, and returns the relay
// that should serve it, or nil.
func (s *Server) refer(
	ctx context.Context, r *fetch.Request, ref *blockstore.Ref, reader *proto.Reader, offset int64,
) *proto.Relay {
	eligible := reader != nil && len(reader.FailedRelays) <= maxFailedRelays && r.Role == fetch.AsRoot &&
		r.ReadType != dfs.ReadNoCache
	if !eligible || offset < 0 || offset >= ref.Length || r.Length <= 0 {
		return nil
	}

	_, end := ref.PageSpan(offset)
	return s.c.Root.Refer(ctx, broadcast.Read{
		Reader: reader, File: ref, Offset: offset, Bytes: min(end-offset, r.Length-(offset-r.Offset)),
		Short: dfs.IsShortRead(r.Offset, r.Length),
	})
}
