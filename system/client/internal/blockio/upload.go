package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on the data that is buffered for replay after a worker fails. An upload that exceeds them
// continues without a buffer, and can then no longer fail over.
const (
	maxReplayBytes    = 512 << 20
	replayMemoryShare = 8
	minBufferedBytes  = 1 << 10 // the minimum that a chunk counts toward these limits
)

func replayBytes(h host.Host) int64 {
	return min(maxReplayBytes, host.MemoryBytes(h)/replayMemoryShare)
}

// MaxReplayBytesPerUpload is the part of maxReplayBytes that one upload may use.
var MaxReplayBytesPerUpload = host.NewLimit("blockio.MaxReplayBytesPerUpload", 64<<20, 64<<10)

// Limits on failover. After a failure, an upload searches for another worker for up to
// Config.Timeout. It makes at most maxSearches such searches.
const (
	maxSearches = 8
	// maxRefusals limits how often an upload starts again with a new block token.
	maxRefusals = 3

	// prepareStallLimit is the number of stallDetector intervals that preparing an object
	// may take, since it can be slow for large objects. That is two minutes with the default
	// timeout.
	prepareStallLimit = 8
)

// chunk is an immutable piece of a file. It has data, at most a page of it, or a source, or a
// range of a staging file.
type chunk struct {
	offset int64
	page   *rpc.PageBuffer
	crc32c uint32
	source *pb.SourceRange
	// rewrite is set if the data replaces bytes that were sent before.
	rewrite bool
	// staged is the length of the range that the worker reads from the header's staging file.
	staged int64
}

// dataBytes returns the length of the chunk's data.
func (c chunk) dataBytes() int64 {
	if c.page == nil {
		return 0
	}
	return int64(len(c.page.Bytes()))
}

// newChunk returns a chunk with the checksum of page, which must not be modified afterwards.
func newChunk(offset int64, page *rpc.PageBuffer) chunk {
	return chunk{offset: offset, page: page, crc32c: crc32.Checksum(page.Bytes(), castagnoli)}
}

// upload sends a sequence of chunks to one worker. If the worker fails while all chunks are still
// buffered, the upload resends them to another worker. Call send for each chunk, then finish and
// result. close must always be called. An upload is not safe for concurrent use.
type upload struct {
	c      *engine
	user   string // whose stream it counts as
	ctx    context.Context
	path   dfs.Path
	header *pb.WriteHeader
	picker *replicaPicker
	cache  func(chunk) bool // whether the worker should cache a chunk; nil means always
	copied int64            // the length of the sources that were sent
	staged int64            // the length of the ranges of a staging file that were sent
	// issued is when the write token in header was issued. It is zero for a copy of an existing
	// block, which has a read token.
	issued   time.Time
	refused  bool // a worker has refused a token, and the upload has not renewed it yet
	refusals int

	worker        *Worker
	stream        pb.Data_WriteClient
	cancel        context.CancelFunc
	stall         *stallDetector // watches stream
	buffered      []chunk
	bufferedBytes int64
	replayable    bool
	finished      bool // finish was called
	length        int64

	search   *session.Retrier // times the search for another worker; nil before the first failure
	searches int              // the number of searches started
	steady   time.Time        // when the buffered chunks had been resent on the current stream
	// expectsSpace is set if, since the last wait, a full worker has said that it may soon have
	// space.
	expectsSpace bool
}

// send sends a chunk without waiting for an acknowledgment. After an error, only close may be
// called.
func (u *upload) send(piece chunk) error {
	if u.stream == nil {
		if err := u.restart(nil); err != nil {
			return err
		}
	}

	u.buffer(piece)
	if !piece.rewrite {
		u.length += piece.dataBytes() + piece.staged
	}
	u.staged += piece.staged
	u.copied += piece.source.GetLength()
	if err := u.transmit(piece); err != nil {
		return u.restart(err)
	}
	return nil
}

// finish sends the last message.
func (u *upload) finish() error {
	u.finished = true
	if u.stream == nil {
		return u.restart(nil)
	}
	if err := u.transmitLast(); err != nil {
		return u.restart(err)
	}
	return nil
}

// result waits for the worker's response to a finished upload, failing over if necessary.
func (u *upload) result() (*pb.WriteResponse, error) {
	for {
		response, err := u.response()
		if err == nil && response.Length != u.copied+u.length {
			err = dfs.Errorf(dfs.Unknown, "write to worker", u.worker.Address, "it counted %d bytes of %d: see its log",
				response.Length, u.copied+u.length)
		}

		if err == nil {
			u.disconnect()
			if !u.header.ToUfs { // A prepared write can still be lost.
				u.drop()
			}
			return response, nil
		}

		if err := u.restart(err); err != nil {
			return nil, err
		}
	}
}

// response closes the sending side and receives the worker's response.
func (u *upload) response() (response *pb.WriteResponse, err error) {
	if u.header.ToUfs {
		u.stall.limit.Store(u.storeStallLimit())
	}

	err = u.stall.during(func() (err error) {
		response, err = u.stream.CloseAndRecv()
		return err
	})
	if err != nil && u.stall.stalled.Load() {
		return nil, stalledError("write to worker", u.worker.Address, "did not acknowledge the data", u.stall)
	}
	return response, session.AtAddress(rpc.FromStatus(err), u.worker.Address)
}

// storeStallLimit returns the number of stallDetector intervals for which the worker may be busy
// with the under store. It allows one more for each 128 MiB of sources, and for each 8 MiB that the
// worker reads from a staging file and uploads.
func (u *upload) storeStallLimit() int64 { return prepareStallLimit + u.copied>>27 + u.staged>>23 }

// close cancels the stream and frees the replay buffer. It is idempotent.
func (u *upload) close() {
	u.disconnect()
	u.drop()
}

// disconnect cancels the stream. The worker discards what it has not acknowledged.
func (u *upload) disconnect() {
	if u.stream != nil {
		u.cancel()
		u.stream = nil
	}
}

// buffer adds a chunk to the replay buffer. If there is no space, it drops the whole buffer, since
// only a complete prefix can be replayed. It never blocks, because that could deadlock with other
// writers.
func (u *upload) buffer(piece chunk) {
	if !u.replayable {
		return
	}

	size := max(piece.dataBytes(), minBufferedBytes)
	if u.bufferedBytes+size > int64(MaxReplayBytesPerUpload.On(u.c.Conn.Host)) || !u.c.replay.TryAcquire(size) {
		u.drop()
		return
	}

	if piece.page != nil {
		piece.page.Ref()
	}

	u.buffered = append(u.buffered, piece)
	u.bufferedBytes += size
}

// drop frees the replay buffer and disables failover. It is idempotent.
func (u *upload) drop() {
	for _, piece := range u.buffered {
		piece.page.Free()
	}
	u.c.replay.Release(u.bufferedBytes)
	u.buffered = nil
	u.bufferedBytes = 0
	u.replayable = false
	if u.stall != nil {
		u.stall.stays.Store(true)
	}
}

// restart connects to the next worker and replays the buffer. failure is the previous worker's
// error, or nil for the first connection.
func (u *upload) restart(failure error) error {
	if failure != nil {
		failure = u.retryIfRefused(failure)
		if failure == nil {
			return nil
		}
		if err := u.beginSearch(failure); err != nil {
			return err
		}
	}

	for {
		if failure != nil {
			if err := u.failed(failure); err != nil {
				return err
			}
			if u.search.Expired() && !dfs.IsKind(failure, dfs.StoreUnavailable) { // awaitWorkers times that.
				return u.searchFailed(failure)
			}
		}

		for u.worker = u.picker.take(); u.worker == nil; u.worker = u.picker.take() {
			if err := u.awaitWorkers(failure); err != nil {
				return err
			}
		}

		last := failure
		failure = u.retryIfRefused(u.replay(u.worker))
		if failure == nil {
			u.steady = u.c.Host.Now()
			return nil
		}

		if last == nil {
			if err := u.beginSearch(failure); err != nil {
				return err
			}
		}
	}
}

// retryIfRefused replays the upload to the same worker with a new block token, if failure is a
// refusal of the old one. It returns the error that remains.
func (u *upload) retryIfRefused(failure error) error {
	for ; session.TokenRefused(failure) && u.replayable && u.refusals < maxRefusals; u.refusals++ {
		u.disconnect()
		u.refused = true
		failure = u.replay(u.worker)
	}
	return failure
}

// beginSearch restarts the time limit for finding another worker, if the failed stream had worked
// for longer than Config.Timeout and did not stall. Otherwise the running time limit stays in
// force, so that workers that keep failing cannot prolong the write forever.
func (u *upload) beginSearch(failure error) error {
	stalled := u.stall != nil && u.stall.stalled.Load()
	served := !u.steady.IsZero() && u.c.Host.Now().Sub(u.steady) > u.c.Config.Timeout
	if u.search != nil && (stalled || !served) {
		return nil
	}

	u.searches++
	if u.searches > maxSearches {
		return u.searchFailed(failure)
	}

	search := u.c.NewRetrier(u.ctx)
	u.search = &search
	return nil
}

// searchFailed disconnects, and returns the error for a write that no worker has accepted in time.
func (u *upload) searchFailed(failure error) error {
	u.disconnect()
	if dfs.IsKind(failure, dfs.StoreUnavailable) {
		return session.GaveUp(context.DeadlineExceeded, failure)
	}
	return &dfs.Error{Kind: dfs.KindOf(failure), Op: "write", Path: string(u.path), Err: failure,
		Detail: "no worker accepted the data, write the file again when the cluster is healthy; the last failure: " +
			failure.Error()}
}

// awaitWorkers waits for workers to recover or join. failure is nil if none has failed.
func (u *upload) awaitWorkers(failure error) error {
	switch {
	case failure == nil:
		failure = dfs.Errorf(dfs.Unavailable, "write", string(u.path),
			"there are too few live workers for the requested replicas: start more, or lower the durable replication")
		if err := u.beginSearch(failure); err != nil {
			return err
		}
	case !session.Retryable(failure) && !u.expectsSpace:
		return failure
	}

	u.expectsSpace = false
	if ended := u.search.Wait(u.ctx, failure); ended != nil {
		if u.ctx.Err() == nil && u.c.Context.Err() == nil {
			return u.searchFailed(failure)
		}
		return session.GaveUp(ended, failure)
	}
	return u.picker.refresh(u.ctx)
}

// failed handles a worker's error. It returns nil if the error is specific to that worker and the
// data can be replayed to another.
func (u *upload) failed(failure error) error {
	u.disconnect()
	u.picker.fail(u.worker)
	if dfs.IsKind(failure, dfs.NoSpace) && dfs.RetryAfter(failure) > 0 {
		u.expectsSpace = true
	}
	if ended := u.ctx.Err(); ended != nil {
		return dfs.Wrap(ended, "write", string(u.path))
	}

	switch dfs.KindOf(failure) {
	case dfs.Unavailable, dfs.DeadlineExceeded:
		u.c.workers.suspect(u.worker.Address)
	case dfs.ResourceExhausted, dfs.NoSpace, dfs.Corrupted, dfs.Unknown, dfs.Canceled:
	case dfs.StoreUnavailable: // Another worker may reach the store.
		if !u.replayable {
			return session.GaveUp(context.DeadlineExceeded, failure)
		}
	case dfs.UnderStore:
		return u.explainOutage(failure)
	default: // Every worker would fail in the same way.
		return failure
	}

	if !u.replayable {
		return &dfs.Error{Kind: dfs.KindOf(failure), Op: "write", Path: string(u.path), Err: failure,
			Detail: "the worker failed after more data than can be replayed; write the file again: " + failure.Error()}
	}

	u.c.Counters.Failovers.Add(1)
	return nil
}

// explainOutage returns the leader's error for the file's under store, if failure only says that
// the store is away. The worker does not tell a client why.
func (u *upload) explainOutage(failure error) error {
	if !errors.Is(failure, errStoreAway) {
		return failure
	}

	ctx, cancel := u.c.Host.WithTimeout(u.ctx, ufs.OutagePause)
	defer cancel()

	get := &pb.GetStatus{Path: string(u.path), SyncOverride: true}
	op := &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}
	if _, _, err := u.c.Execute(ctx, u.c.OwnCaller, op, session.Unary); dfs.IsKind(err, dfs.UnderStore) {
		return err
	}
	return failure
}

// replay opens a stream to w and sends the header, the buffered chunks and, if finished, the last
// message.
func (u *upload) replay(w *Worker) error {
	stub, err := u.c.DataClient(w.Address, u.user)
	if err != nil {
		return err
	}

	if err := u.renewToken(); err != nil {
		return err
	}

	inner, cancel := u.c.Host.WithCancel(u.ctx)
	stream, err := stub.Write(inner, rpc.PageCodec(), host.BulkData{})
	if err != nil {
		cancel()
		return rpc.FromStatus(err)
	}

	store := storeUser{worker: stub}
	if u.header.ToUfs {
		store.mount = u.header.File.GetMountId()
	}

	u.stream, u.cancel, u.stall = stream, cancel, u.c.newStallDetector(inner, cancel, store)
	if live, err := u.c.workers.get(u.ctx); !u.replayable || err != nil || len(live.Workers()) < 2 {
		u.stall.stays.Store(true)
	}
	if err := u.message(&pb.WriteRequest{Header: u.header}); err != nil {
		return err
	}

	for _, piece := range u.buffered {
		if err := u.transmit(piece); err != nil {
			return err
		}
	}

	if u.finished {
		return u.transmitLast()
	}
	return nil
}

// renewToken replaces the header's block token if it is missing, old or was refused. A write does
// not wait for a refusal as a read does, because it may be unable to send its data again.
func (u *upload) renewToken() error {
	now := u.c.Host.Now()
	isCopy := u.issued.IsZero()
	fresh := len(u.header.File.Token) > 0 && (isCopy || now.Sub(u.issued).Abs() < security.WriteTokenLifetime/4)
	if !u.refused && (fresh || !u.c.TokensRequired()) {
		return nil
	}

	request := &pb.RenewTokens{Reads: []*pb.FileRef{u.header.File}}
	if !isCopy {
		request = &pb.RenewTokens{Write: u.header}
	}

	tokens, err := u.c.RenewTokens(u.ctx, request)
	if err != nil {
		return err
	}

	u.header = protobuf.CloneOf(u.header)
	u.refused = false
	u.header.File.Token = tokens[0]
	if !isCopy {
		u.issued = now
	}
	return nil
}

// renewSource returns source with a new block token, for the same reason.
func (u *upload) renewSource(source *pb.SourceRange) (*pb.SourceRange, error) {
	if source.File == nil || !u.c.TokensRequired() {
		return source, nil
	}
	tokens, err := u.c.RenewTokens(u.ctx, &pb.RenewTokens{Reads: []*pb.FileRef{source.File}})
	if err != nil {
		return nil, err
	}
	source = protobuf.CloneOf(source)
	source.File.Token = tokens[0]
	return source, nil
}

// transmit sends a chunk without copying it. It may block on flow control.
func (u *upload) transmit(piece chunk) error {
	if piece.staged > 0 {
		u.stall.limit.Store(u.storeStallLimit())
		return u.message(&pb.WriteRequest{Offset: piece.offset, Length: piece.staged, Rewrite: piece.rewrite})
	}

	if piece.source != nil {
		source, err := u.renewSource(piece.source)
		if err != nil {
			return err
		}
		u.stall.limit.Store(u.storeStallLimit()) // The worker takes no data while it copies.
		request := &pb.WriteRequest{Offset: piece.offset, Cache: u.cache != nil && u.cache(piece), Source: source}
		return u.message(&rpc.WritePage{WriteRequest: request})
	}

	request := &pb.WriteRequest{
		Offset: piece.offset, Cache: u.cache == nil || u.cache(piece), Crc32C: piece.crc32c, Data: piece.page.Bytes(),
		Rewrite: piece.rewrite,
	}
	return u.message(&rpc.WritePage{WriteRequest: request, Buffer: piece.page})
}

// transmitLast sends the message that ends the write.
func (u *upload) transmitLast() error { return u.message(&pb.WriteRequest{Last: true}) }

// message sends one message. If the send fails, it receives the worker's response, because gRPC
// reports the cause only there.
func (u *upload) message(m any) error {
	if u.stall.during(func() error { return u.stream.SendMsg(m) }) == nil {
		return nil
	}
	if u.stall.stalled.Load() {
		return stalledError("write to worker", u.worker.Address, "took no data", u.stall)
	}

	_, err := u.response()
	if err == nil {
		return dfs.Errorf(dfs.Unknown, "write to worker", u.worker.Address,
			"it responded before the last message: see its log")
	}
	return err
}
