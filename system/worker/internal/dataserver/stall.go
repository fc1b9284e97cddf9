package dataserver

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// stuckWriteInterval is how long a write must have been busy with one message, while a tier is
// stalled, to count as stuck on that tier.
const stuckWriteInterval = 2 * time.Second

var probeStuckWrite = host.NewProbe("a write is stuck on a stalled tier")

// watchedStream counts the starts and the ends of its receives, so the count is even while the
// handler works on a message.
type watchedStream struct {
	grpc.ServerStream
	steps atomic.Uint64
}

// RecvMsg implements grpc.ServerStream.
func (w *watchedStream) RecvMsg(m any) error {
	w.steps.Add(1)
	defer w.steps.Add(1)
	return w.ServerStream.RecvMsg(m)
}

// writeUnlessStuck calls write, but returns Unavailable without waiting for it once it is stuck on
// a stalled tier. A disk operation cannot be canceled, and the client would otherwise wait for
// minutes. When the disk responds, the write finds its stream ended, and aborts.
func (s *Server) writeUnlessStuck(stream grpc.ServerStream) (*proto.WriteResponse, error) {
	var response *proto.WriteResponse
	var err error
	watched := &watchedStream{ServerStream: stream}
	done := s.h.NewEvent()
	s.h.Go("write", func() {
		defer done.Set()
		host.GrowStack()
		response, err = s.write(watched)
	})

	for {
		before := watched.steps.Load()
		ctx, cancel := s.h.WithTimeout(context.Background(), stuckWriteInterval)
		_ = done.Wait(ctx) // The event says whether the wait has timed out.
		cancel()
		if done.IsSet() {
			return response, err
		}

		if stall := s.c.Store.Stalled(); stall != nil && before%2 == 0 && before == watched.steps.Load() {
			probeStuckWrite.Reached(s.h)
			s.stuckWrites.Add(1)
			s.h.Go("await-stuck-write", func() {
				_ = done.Wait(context.Background())
				s.stuckWrites.Add(-1)
			})
			return nil, dfs.Wrap(stall, "write", "")
		}
	}
}

// openStoreTimeout is how long CheckStore waits for a store to be opened.
const openStoreTimeout = 2 * time.Second

// CheckStore implements proto.DataServer. The caller needs no token, so it is not told the cause,
// which may name another user's file.
func (s *Server) CheckStore(ctx context.Context, q *proto.CheckStoreRequest) (*proto.CheckStoreResponse, error) {
	opening, cancel := s.h.WithTimeout(ctx, openStoreTimeout)
	defer cancel()

	store, err := s.c.Mount(opening, dfs.MountID(q.MountId))
	if err != nil {
		failing := dfs.IsKind(err, dfs.StoreUnavailable)
		return &proto.CheckStoreResponse{Failing: failing, Silent: opening.Err() != nil}, nil
	}

	failing, silent := ufs.CheckAvailable(ctx, store)
	return &proto.CheckStoreResponse{Failing: failing, Silent: silent}, nil
}
